//! Rates in the form of settings and of the admin API.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::units::unit_bytes;

/// Highest number of a rate, so that a token bucket does not overflow.
const AMOUNT_MAX: u64 = 1 << 36;
/// Longest time of a rate, ms.
const PERIOD_MAX: u64 = DAY;
/// Rates of one list, at most.
const RATES_MAX: usize = 8;

const SECOND: u64 = 1_000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
const PERIODS: [(&str, u64); 4] = [("d", DAY), ("h", HOUR), ("m", MINUTE), ("s", SECOND)];
/// Units in which a rate is written. Earlier releases read stored rates, and know no others.
const SIZES: [(&str, u64); 3] = [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];

/// A number in a time: `100/s`, `300/m`, `100/10s` or, for bytes, `1MiB/s`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    /// Messages, bytes, packets or connects.
    pub(super) amount: u64,
    /// Time in which they may come, ms.
    pub(super) period: u64,
    /// Whether the number was written with a unit of bytes.
    in_bytes: bool,
}

/// A text is no rate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RateFault {
    /// It has another form, or a number out of range.
    #[error("`{0}` is not a valid rate; expected a rate such as 100/s, 3000/m, 100/10s or 1MiB/s")]
    Form(String),
    /// A list has too many rates.
    #[error("a list may have at most {RATES_MAX} rates")]
    TooMany,
}

/// A number and its unit.
fn split(text: &str) -> Option<(Option<u64>, &str)> {
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '_').unwrap_or(text.len());
    let digits = text[..end].replace('_', "");
    let number = if digits.is_empty() { None } else { Some(digits.parse().ok()?) };
    Some((number, &text[end..]))
}

fn unit(units: &[(&str, u64)], name: &str) -> Option<u64> {
    units.iter().find(|(unit, _)| *unit == name).map(|(_, value)| *value)
}

impl FromStr for Rate {
    type Err = RateFault;

    fn from_str(text: &str) -> Result<Self, RateFault> {
        let parse = || {
            let (amount, period) = text.trim().split_once('/')?;
            let (number, size) = split(amount)?;
            let in_bytes = !size.is_empty();
            let size = unit_bytes(size)?;
            let (count, time) = split(period)?;
            let amount = number?.checked_mul(size)?;
            let period = count.unwrap_or(1).checked_mul(unit(&PERIODS, time)?)?;
            let in_range = (1..=AMOUNT_MAX).contains(&amount) && (1..=PERIOD_MAX).contains(&period);
            in_range.then_some(Self { amount, period, in_bytes })
        };
        parse().ok_or_else(|| RateFault::Form(text.to_owned()))
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let largest = |units: &[(&'static str, u64)], value: u64| {
            units.iter().copied().find(|(_, unit)| value.is_multiple_of(*unit))
        };
        let size = largest(&SIZES, self.amount).filter(|_| self.in_bytes).unwrap_or(("", 1));
        let time = largest(&PERIODS, self.period).unwrap_or(("s", SECOND));
        write!(f, "{}{}/", self.amount / size.1, size.0)?;
        match self.period / time.1 {
            1 => f.write_str(time.0),
            count => write!(f, "{count}{}", time.0),
        }
    }
}

/// A list of rates, all of which apply. An empty list means no limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(try_from = "Vec<String>", into = "Vec<String>")]
#[schema(as = ClientLimitsRates)]
#[schema(value_type = Vec<String>)]
pub struct Rates(pub(super) Arc<[Rate]>);

impl Rates {
    /// Parses a list.
    ///
    /// # Errors
    /// [`RateFault`]: the setting must be refused.
    pub fn parse<'t>(texts: impl IntoIterator<Item = &'t str>) -> Result<Self, RateFault> {
        let rates = texts.into_iter().map(str::parse).collect::<Result<Vec<_>, _>>()?;
        if rates.len() > RATES_MAX {
            return Err(RateFault::TooMany);
        }
        Ok(Self(rates.into()))
    }

    /// Whether there is no limit.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The rates of both lists.
    pub(super) fn and(&self, other: &Self) -> Self {
        Self(self.0.iter().chain(other.0.iter()).copied().collect())
    }
}

impl TryFrom<Vec<String>> for Rates {
    type Error = RateFault;

    fn try_from(texts: Vec<String>) -> Result<Self, RateFault> {
        Self::parse(texts.iter().map(String::as_str))
    }
}

impl From<Rates> for Vec<String> {
    fn from(rates: Rates) -> Self {
        rates.0.iter().map(ToString::to_string).collect()
    }
}
