//! Values of settings: types, ranges and units.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use holdfast_node_base::limits::Rates;
use holdfast_node_base::units::{duration, number, size};

/// Type and range of a setting. `Display` describes both.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// `IP:PORT`. `localhost` or a port alone is 127.0.0.1, and port 0 a free port.
    Address,
    /// Any number of addresses; `off` is none.
    Addresses,
    /// A text that is not empty.
    Text,
    /// Several texts. Outside of a file, commas separate them.
    List,
    /// Rates such as `100/s` that all apply, as a list.
    Rates,
    /// `true` or `false`.
    Switch,
    /// A whole number.
    Count {
        /// Minimum.
        min: u64,
        /// Maximum.
        max: u64,
    },
    /// A time: a number and `ms`, `s`, `m`, `h` or `d`.
    Time {
        /// Minimum.
        min: Duration,
        /// Maximum.
        max: Duration,
    },
    /// Bytes: a number, and optionally `B`, `KB` to `TB` (powers of ten) or `KiB` to `TiB` (powers of two).
    Size {
        /// Minimum.
        min: u64,
        /// Maximum.
        max: u64,
    },
    /// One of these words.
    Choice(&'static [&'static str]),
    /// Not available in this version.
    Unavailable,
}

/// A valid value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Value {
    Unset,
    Address(SocketAddr),
    Addresses(Vec<SocketAddr>),
    Text(String),
    List(Vec<String>),
    Switch(bool),
    Number(u64),
    Time(Duration),
}

impl Value {
    /// A text that [`read`] parses to this value; `None`: unset.
    pub(crate) fn text(&self, kind: Kind) -> Option<String> {
        Some(match self {
            Self::Unset => return None,
            Self::Address(address) => address.to_string(),
            Self::Addresses(all) if all.is_empty() => "off".to_owned(),
            Self::Addresses(all) => all.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
            Self::Text(text) => text.clone(),
            Self::List(texts) => texts.join(", "),
            Self::Switch(switch) => switch.to_string(),
            Self::Number(bytes) if matches!(kind, Kind::Size { .. }) => SizeText(*bytes).to_string(),
            Self::Number(number) => number.to_string(),
            Self::Time(time) => TimeText(*time).to_string(),
        })
    }
}

/// Parses `text` as a value of `kind`.
///
/// # Errors
/// Description of the expected value, for an operator.
pub(crate) fn read(kind: Kind, text: &str) -> Result<Value, String> {
    let text = text.trim();
    if text.is_empty() {
        return match kind {
            Kind::List | Kind::Rates => Ok(Value::List(Vec::new())),
            Kind::Unavailable => Ok(Value::Unset),
            _ => Err(format!("is empty; expected {kind}")),
        };
    }
    let unfit = || format!("`{text}` is not {kind}");
    match kind {
        Kind::Address => address(text).map(Value::Address).ok_or_else(unfit),
        Kind::Addresses if text == "off" => Ok(Value::Addresses(Vec::new())),
        Kind::Addresses => {
            let addresses = text.split(',').map(|part| address(part.trim())).collect::<Option<_>>();
            addresses.map(Value::Addresses).ok_or_else(unfit)
        }
        Kind::Text => Ok(Value::Text(text.into())),
        Kind::List => Ok(Value::List(text.split(',').map(|part| part.trim().to_owned()).collect())),
        Kind::Rates => {
            let texts: Vec<String> = text.split(',').map(|part| part.trim().to_owned()).collect();
            let parsed = Rates::parse(texts.iter().map(String::as_str));
            parsed.map(|_| Value::List(texts)).map_err(|fault| fault.to_string())
        }
        Kind::Switch => text.parse().map(Value::Switch).map_err(|_| unfit()),
        Kind::Count { min, max } => {
            number(text).and_then(|n| within(n, min, max)).map(Value::Number).ok_or_else(unfit)
        }
        Kind::Size { min, max } => match size(text) {
            Some(bytes) if (min..=max).contains(&bytes) => Ok(Value::Number(bytes)),
            // 1MB is less than 1MiB.
            Some(bytes) if bytes < min => {
                Err(format!("{}; it is {bytes} bytes, and the minimum is {min}", unfit()))
            }
            Some(_) => Err(unfit()),
            None => Err(format!("{}; write a whole number and a unit, such as 10GB or 512MiB", unfit())),
        },
        Kind::Time { min, max } => match duration(text) {
            Some(time) => within(time, min, max).map(Value::Time).ok_or_else(unfit),
            None => Err(format!("{}; write a whole number and one of ms, s, m, h and d", unfit())),
        },
        Kind::Choice(words) if words.contains(&text) => Ok(Value::Text(text.into())),
        Kind::Choice(_) => Err(unfit()),
        Kind::Unavailable => Err("is not available in this version; leave it out".into()),
    }
}

fn within<T: PartialOrd>(value: T, min: T, max: T) -> Option<T> {
    (min <= value && value <= max).then_some(value)
}

/// The address on 127.0.0.1 that a port alone stands for.
pub(crate) fn bare_port(text: &str) -> Option<SocketAddr> {
    let port = text.parse::<u16>().ok().filter(|_| !text.starts_with('+'))?;
    Some((Ipv4Addr::LOCALHOST, port).into())
}

fn address(text: &str) -> Option<SocketAddr> {
    match text.strip_prefix("localhost:") {
        Some(port) => format!("127.0.0.1:{port}").parse().ok(),
        None => bare_port(text).or_else(|| text.parse().ok()),
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Kind::Address => write!(f, "an address such as 127.0.0.1:1883"),
            Kind::Addresses => write!(f, "addresses such as 127.0.0.1:1883, or off"),
            Kind::Text => write!(f, "a string"),
            Kind::List => write!(f, "a list of strings"),
            Kind::Rates => write!(f, "rates such as 100/s, 3000/m"),
            Kind::Switch => write!(f, "true or false"),
            Kind::Count { min, max } => write!(f, "a whole number from {min} to {max}"),
            Kind::Time { min, max } => write!(f, "a time from {} to {}", TimeText(*min), TimeText(*max)),
            Kind::Size { min, max } => write!(f, "a size from {} to {}", SizeText(*min), SizeText(*max)),
            Kind::Choice(words) => write!(f, "{}", words.join(" or ")),
            Kind::Unavailable => write!(f, "available in this version"),
        }
    }
}

struct TimeText(Duration);

impl fmt::Display for TimeText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.0.as_secs();
        match seconds {
            _ if self.0.subsec_millis() > 0 => write!(f, "{}ms", self.0.as_millis()),
            1.. if seconds.is_multiple_of(86_400) => write!(f, "{}d", seconds / 86_400),
            1.. if seconds.is_multiple_of(3_600) => write!(f, "{}h", seconds / 3_600),
            1.. if seconds.is_multiple_of(60) => write!(f, "{}m", seconds / 60),
            _ => write!(f, "{seconds}s"),
        }
    }
}

struct SizeText(u64);

impl fmt::Display for SizeText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = self.0;
        // The largest unit that divides it.
        let units: [(u64, &str); 7] = [
            (1 << 40, "TiB"),
            (1_000_000_000_000, "TB"),
            (1 << 30, "GiB"),
            (1_000_000_000, "GB"),
            (1 << 20, "MiB"),
            (1_000_000, "MB"),
            (1 << 10, "KiB"),
        ];
        match units.iter().find(|(unit_bytes, _)| bytes > 0 && bytes.is_multiple_of(*unit_bytes)) {
            Some((unit_bytes, unit)) => write!(f, "{}{unit}", bytes / unit_bytes),
            None => write!(f, "{bytes}"),
        }
    }
}
