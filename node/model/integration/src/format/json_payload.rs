//! The JSON in a payload, as devices write it.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

const BYTE_ORDER_MARK: &[u8] = b"\xEF\xBB\xBF";

/// The payload without a byte order mark, which a parser may ignore (RFC 8259, 8.1), and without the NULs with which a string or
/// a buffer of C ends.
pub(crate) fn unframed(payload: &[u8]) -> &[u8] {
    let text = payload.strip_prefix(BYTE_ORDER_MARK).unwrap_or(payload);
    let padding =
        text.iter().rev().take_while(|byte| matches!(byte, 0 | b' ' | b'\t' | b'\r' | b'\n')).count();
    &text[..text.len() - padding]
}

/// The JSON of a payload, if it is JSON. Its numbers and strings are not checked, because it is only passed on.
pub(crate) fn whole(payload: &[u8]) -> Option<&str> {
    serde_json::from_slice::<&RawValue>(unframed(payload)).ok().map(RawValue::get)
}

/// The text from its first value on, if every part of it can be read. An error has the fault and its position, and no content.
pub(crate) fn checked(json: &[u8]) -> Result<&str, String> {
    let text =
        str::from_utf8(json).map_err(|error| format!("invalid UTF-8 at byte {}", error.valid_up_to() + 1))?;
    serde_json::from_str::<AnyValue>(text).map_err(|error| error.to_string())?;
    Ok(text.trim_ascii_start())
}

/// Any JSON value. Unlike `IgnoredAny` it checks depth, numbers and escapes. It is its own visitor.
struct AnyValue;

impl<'de> Deserialize<'de> for AnyValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self)
    }
}

impl<'de> Visitor<'de> for AnyValue {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any JSON value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Self, A::Error> {
        while object.next_entry::<Self, Self>()?.is_some() {}
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Self, A::Error> {
        while array.next_element::<Self>()?.is_some() {}
        Ok(self)
    }

    fn visit_unit<E>(self) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_bool<E>(self, _: bool) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_str<E>(self, _: &str) -> Result<Self, E> {
        Ok(self)
    }
}

/// Up to `count` elements of an array, from the one at `start` on. The others take no memory. `None`: it is no array.
pub(crate) fn elements(json: &str, start: usize, count: usize) -> Option<Vec<&str>> {
    let mut reader = serde_json::Deserializer::from_str(json);
    let found = reader.deserialize_seq(ElementFinder { start, count }).ok()?;
    reader.end().ok().map(|()| found)
}

struct ElementFinder {
    start: usize,
    count: usize,
}

impl<'de> Visitor<'de> for ElementFinder {
    type Value = Vec<&'de str>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Self::Value, A::Error> {
        let mut found = Vec::new();
        let mut at = 0;
        while let Some(element) = array.next_element::<&RawValue>()? {
            if at >= self.start && found.len() < self.count {
                found.push(element.get());
            }
            at += 1;
        }
        Ok(found)
    }
}
