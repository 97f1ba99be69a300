//! Numbers. Each number of a payload has the type `double`, as the language definition says under "JSON Data Conversion". It keeps
//! its digits all the same, so a copy has its value, and integers of 64 bits compare exactly.

use std::cmp::Ordering;

use super::error::{Evaluated, EvaluationError};
use crate::format::decimal::as_integer;

/// Below this a double holds every integer.
const EXACT_MAX: f64 = (1u64 << 53) as f64;

pub(super) const OUT_OF_RANGE: EvaluationError =
    EvaluationError::Value("a number is out of the range of its type");
const DIVISION_BY_ZERO: EvaluationError = EvaluationError::Value("it divides by zero");

#[derive(Clone, Copy, Debug)]
pub(super) enum Number<'a> {
    Int(i64),
    Uint(u64),
    Double(f64),
    /// A double as its publisher has written it.
    Json(&'a str),
    /// A double that is the exact result of integers.
    Whole {
        is_negative: bool,
        magnitude: u64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Arithmetic {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

impl Arithmetic {
    pub(super) fn sign(self) -> &'static str {
        ["+", "-", "*", "/", "%"][self as usize]
    }

    fn of_integers(self, left: i128, right: i128) -> Evaluated<i128> {
        match self {
            Self::Add => left.checked_add(right).ok_or(OUT_OF_RANGE),
            Self::Subtract => left.checked_sub(right).ok_or(OUT_OF_RANGE),
            Self::Multiply => left.checked_mul(right).ok_or(OUT_OF_RANGE),
            Self::Divide => left.checked_div(right).ok_or(DIVISION_BY_ZERO),
            Self::Remainder => left.checked_rem(right).ok_or(DIVISION_BY_ZERO),
        }
    }

    fn of_doubles(self, left: f64, right: f64) -> Evaluated<f64> {
        Ok(match self {
            Self::Add => left + right,
            Self::Subtract => left - right,
            Self::Multiply => left * right,
            Self::Divide => left / right,
            Self::Remainder if right == 0.0 => return Err(DIVISION_BY_ZERO),
            Self::Remainder => left % right,
        })
    }
}

impl Number<'_> {
    pub(super) fn type_name(self) -> &'static str {
        match self {
            Self::Int(_) => "int",
            Self::Uint(_) => "uint",
            Self::Double(_) | Self::Json(_) | Self::Whole { .. } => "double",
        }
    }

    /// The nearest double.
    pub(super) fn double(self) -> f64 {
        match self {
            Self::Int(number) => number as f64,
            Self::Uint(number) => number as f64,
            Self::Double(number) => number,
            Self::Json(text) => text.parse().unwrap_or(f64::NAN),
            Self::Whole { is_negative: true, magnitude } => -(magnitude as f64),
            Self::Whole { magnitude, .. } => magnitude as f64,
        }
    }

    /// Its value, if it is known to be exactly an integer.
    fn integer(self) -> Option<i128> {
        match self {
            Self::Int(number) => Some(number.into()),
            Self::Uint(number) => Some(number.into()),
            Self::Double(_) => None,
            Self::Json(text) => as_integer(text).parse().ok(),
            Self::Whole { is_negative: true, magnitude } => Some(-i128::from(magnitude)),
            Self::Whole { magnitude, .. } => Some(magnitude.into()),
        }
    }

    /// Its value without the fraction. `None`: it is infinite or not a number.
    pub(super) fn truncated(self) -> Option<i128> {
        self.integer()
            .or_else(|| Some(self.double()).filter(|number| number.is_finite()).map(|number| number as i128))
    }

    fn whole(value: i128) -> Option<Number<'static>> {
        let magnitude = u64::try_from(value.unsigned_abs()).ok()?;
        Some(Number::Whole { is_negative: value < 0, magnitude })
    }

    /// `None`: one of them is not a number.
    pub(super) fn compare(self, other: Number<'_>) -> Option<Ordering> {
        let double = self.double();
        let order = double.partial_cmp(&other.double())?;
        if order.is_ne() || double.abs() < EXACT_MAX {
            return Some(order);
        }
        // Many integers have this double. A literal with a point stands for all of them.
        let Some((left, right)) = self.digits().zip(other.digits()) else { return Some(order) };
        let order = Magnitude::of(&left).cmp(&Magnitude::of(&right));
        Some(if double < 0.0 { order.reverse() } else { order })
    }

    /// Its exact value as a text. `None`: it is only a double.
    fn digits(self) -> Option<String> {
        match self {
            Self::Json(text) => Some(text.to_owned()),
            _ => self.integer().map(|number| number.to_string()),
        }
    }

    /// An integer mixes with a double, but not with the other type of integers.
    pub(super) fn calculate(self, operation: Arithmetic, other: Number<'_>) -> Evaluated<Number<'static>> {
        match (self, other) {
            (Self::Int(left), Number::Int(right)) => {
                let result = operation.of_integers(left.into(), right.into())?;
                result.try_into().map(Number::Int).map_err(|_| OUT_OF_RANGE)
            }
            (Self::Uint(left), Number::Uint(right)) => {
                let result = operation.of_integers(left.into(), right.into())?;
                result.try_into().map(Number::Uint).map_err(|_| OUT_OF_RANGE)
            }
            (Self::Int(_), Number::Uint(_)) | (Self::Uint(_), Number::Int(_)) => {
                Err(EvaluationError::types(operation.sign(), &[self.type_name(), other.type_name()]))
            }
            _ => {
                let double = operation.of_doubles(self.double(), other.double())?;
                // Only a double has a zero with a sign.
                let exact = self.exact_result(operation, other).filter(|exact| *exact != 0 || double != 0.0);
                Ok(exact.and_then(Number::whole).unwrap_or(Number::Double(double)))
            }
        }
    }

    /// The result if both are integers. The quotient of doubles keeps its fraction, so it has none.
    fn exact_result(self, operation: Arithmetic, other: Number<'_>) -> Option<i128> {
        let left = self.integer().filter(|_| operation != Arithmetic::Divide)?;
        operation.of_integers(left, other.integer()?).ok()
    }

    pub(super) fn negated(self) -> Evaluated<Number<'static>> {
        match self {
            Self::Uint(_) => Err(EvaluationError::types("-", &["uint"])),
            _ => self.calculate(Arithmetic::Multiply, Number::Int(-1)),
        }
    }

    /// Rounded to so many places after the point, a half away from zero.
    pub(super) fn rounded(self, places: u8) -> Self {
        // The point is moved in the digits, because 1.005 * 100 is a little less than 100.5.
        let shifted = |number: f64, places: i16| format!("{number}e{places}").parse().unwrap_or(number);
        let scaled: f64 = shifted(self.double(), places.into());
        // Such a number has no digits there.
        if self.integer().is_some() || scaled.abs() >= EXACT_MAX {
            return self;
        }
        // The sum turns -0 into 0.
        Self::Double(shifted(scaled.round() + 0.0, -i16::from(places)))
    }

    /// The result of `string()`.
    pub(super) fn text(self) -> String {
        let double = self.double();
        self.exact_unless_same(double, double.to_string())
    }

    /// As JSON. `None`: it is infinite or not a number.
    pub(super) fn json(self) -> Option<String> {
        let double = self.double();
        // The 21 of a payload is a double, and a device that reads an integer would refuse 21.0.
        let shortest = if double.fract() == 0.0 && double.abs() < EXACT_MAX {
            (double as i64).to_string()
        } else {
            serde_json::Number::from_f64(double)?.to_string()
        };
        Some(self.exact_unless_same(double, shortest))
    }

    /// The `shortest` text of its `double`, unless that has lost digits, or hides that a large number is an integer.
    fn exact_unless_same(self, double: f64, shortest: String) -> String {
        let is_large = double.abs() >= EXACT_MAX;
        match self {
            Self::Double(_) => shortest,
            Self::Json(text) if is_large && !text.contains(['.', 'e', 'E']) => text.to_owned(),
            Self::Json(text)
                if text == shortest || Magnitude::of(text).digits == Magnitude::of(&shortest).digits =>
            {
                shortest
            }
            _ => self.digits().unwrap_or(shortest),
        }
    }
}

/// A decimal number without its sign, as `0.digits` times ten to the power of `point`. Numbers other than zero are in their order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Magnitude {
    point: i64,
    digits: String,
}

impl Magnitude {
    fn of(text: &str) -> Self {
        let unsigned = text.trim_start_matches('-');
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let all = [whole, fraction].concat();
        let significant = all.trim_start_matches('0');
        let point = significant.len() as i64 - fraction.len() as i64;
        Self {
            point: point.saturating_add(exponent.parse().unwrap_or(0)),
            digits: significant.trim_end_matches('0').to_owned(),
        }
    }
}
