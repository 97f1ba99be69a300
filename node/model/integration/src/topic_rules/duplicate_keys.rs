//! Tells whether all readers of a payload would take it for the same JSON value.

use std::collections::HashSet;
use std::fmt;

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};

/// Whether JSON has an object with a key twice. Some parsers take its first value and others its last (RFC 8259, 4).
pub(super) fn has_duplicate_key(json: &[u8]) -> bool {
    // The visitor accepts every type, so it has no other error about data.
    serde_json::from_slice::<UniqueKeys>(json).is_err_and(|error| error.is_data())
}

/// Any JSON value without a duplicate key. It is its own visitor.
struct UniqueKeys;

impl<'de> Deserialize<'de> for UniqueKeys {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self)
    }
}

impl<'de> Visitor<'de> for UniqueKeys {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any JSON value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Self, A::Error> {
        let mut keys = HashSet::new();
        while let Some((key, Self)) = object.next_entry::<String, Self>()? {
            if !keys.insert(key) {
                return Err(Error::custom("duplicate key"));
            }
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duplicate_key_is_found_at_any_depth_and_in_any_spelling() {
        for (payload, expected) in [
            (r#"{"a":[null,true,-1,1,0.5,"\n"],"b":{"a":1},"A":1}"#, false),
            (r#"[{"a":1},{"a":1}]"#, false),
            (r#"{"a":500,"a":50}"#, true),
            (r#"{"a":500,"\u0061":50}"#, true),
            (r#"[{"b":{"a":1,"a":1}}]"#, true),
            ("ON", false),
            ("", false),
            (&"[".repeat(9_000), false),
        ] {
            assert_eq!(has_duplicate_key(payload.as_bytes()), expected, "{payload}");
        }
    }
}
