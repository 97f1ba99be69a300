//! A value as the text that the input function of a column's type reads.

use std::borrow::Cow;

use holdfast_node_base::clock::format_rfc_3339;
use serde_json::value::RawValue;

use crate::format::decimal::as_integer;
use crate::format::device_time::{NOT_A_TIME, parse_time};
use crate::format::values::Value;

/// PostgreSQL's limit for an array.
const DIMENSIONS_MAX: usize = 6;
/// Common abbreviations with one usual offset, unlike IST, CST or BST.
const ZONE_ABBREVIATIONS: [&str; 25] = [
    "WET", "WEST", "CET", "CEST", "EET", "EEST", "JST", "EST", "EDT", "MST", "MDT", "PST", "PDT", "AKST",
    "AKDT", "MSK", "KST", "HKT", "SAST", "AEST", "AEDT", "ACDT", "AWST", "NZST", "NZDT",
];

/// The types of columns whose text is not simply that of the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conversion {
    /// Any other type.
    Text,
    /// `21.0` is 21.
    Integer,
    /// A time becomes UTC, since the server would ignore its zone.
    Time,
    /// The same for `timestamptz`, where the server would assume its own zone.
    ZonedTime,
    /// A text becomes a string, unless it is the payload or a constant.
    Json,
    /// The bytes of the value.
    Bytes,
}

/// The type of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ColumnType {
    /// One value.
    Scalar(Conversion),
    /// An array, with the conversion of its elements.
    Array(Conversion),
}

impl Conversion {
    /// The conversion for a type with this output function. A domain has that of its base type.
    pub fn of(output_function: &str) -> Self {
        match output_function {
            "int2out" | "int4out" | "int8out" => Self::Integer,
            "timestamp_out" | "date_out" => Self::Time,
            "timestamptz_out" => Self::ZonedTime,
            "json_out" | "jsonb_out" => Self::Json,
            "byteaout" => Self::Bytes,
            _ => Self::Text,
        }
    }

    /// The text of a value that is not null. An error is the end of a sentence about the value.
    pub(super) fn scalar(self, value: Value<'_>) -> Result<Cow<'_, str>, &'static str> {
        Ok(match (self, value) {
            (Self::Time | Self::ZonedTime, Value::Number(ms)) => format_rfc_3339(ms).into(),
            (Self::Time | Self::ZonedTime, value) => self.time(value.into_text()).ok_or(NOT_A_TIME)?,
            (Self::Integer, Value::Json(number)) => as_integer(number),
            (Self::Json, Value::Text(text)) => serde_json::Value::from(text).to_string().into(),
            (Self::Bytes, value) => hex(value.into_text().as_bytes()).into(),
            (_, value) => value.into_text(),
        })
    }

    /// The array for a JSON list. Any other text is left to the server, which reads `{1,2}`.
    pub(super) fn array(self, text: Cow<'_, str>) -> Result<Cow<'_, str>, &'static str> {
        let Ok(list) = serde_json::from_str::<Vec<&RawValue>>(&text) else { return Ok(text) };
        Ok(self.array_literal(&list, 1)?.into())
    }

    fn array_literal(self, list: &[&RawValue], dimension: usize) -> Result<String, &'static str> {
        const INVALID: &str = "has an element that is not valid JSON";
        if dimension > DIMENSIONS_MAX {
            return Err("has too many dimensions");
        }
        let elements = list.iter().map(|element| match Value::of_json(element.get()).ok_or(INVALID)? {
            Value::Json("null") => Ok("NULL".to_owned()),
            Value::Json(json) if json.starts_with('[') && self != Self::Json => {
                let inner: Vec<_> = serde_json::from_str(json).map_err(|_| INVALID)?;
                self.array_literal(&inner, dimension + 1)
            }
            value => Ok(format!("\"{}\"", self.scalar(value)?.replace('\\', "\\\\").replace('"', "\\\""))),
        });
        Ok(format!("{{{}}}", elements.collect::<Result<Vec<_>, _>>()?.join(",")))
    }

    fn time(self, text: Cow<'_, str>) -> Option<Cow<'_, str>> {
        if let Some(time) = parse_time(&text) {
            let (hour, minute, second, micros) = time.as_hms_micro();
            return Some(format!("{}T{hour:02}:{minute:02}:{second:02}.{micros:06}Z", time.date()).into());
        }
        let is_exact = matches!(&*text, "infinity" | "-infinity" | "epoch")
            || self == Self::ZonedTime && (text == "now" || has_zone_name(&text));
        is_exact.then_some(text)
    }
}

/// Whether a time ends with a name such as `Europe/Berlin`, whose rules only the server knows.
fn has_zone_name(text: &str) -> bool {
    text.rsplit_once(' ').is_some_and(|(local, zone)| {
        let is_name = zone.contains('/') && !zone.contains(|character: char| character.is_ascii_digit());
        (is_name || ZONE_ABBREVIATIONS.contains(&zone)) && local.contains(':') && parse_time(local).is_some()
    })
}

pub(super) fn hex(bytes: &[u8]) -> String {
    let digits = bytes
        .iter()
        .flat_map(|byte| [byte >> 4, byte & 15])
        .map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)]));
    "\\x".chars().chain(digits).collect()
}
