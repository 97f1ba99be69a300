//! JSON forms of fields that history readers of two nodes exchange.

/// A regular expression, as its text.
pub(super) mod pattern {
    use regex::bytes::Regex;
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

    pub(crate) fn serialize<S: Serializer>(pattern: &Option<Regex>, out: S) -> Result<S::Ok, S::Error> {
        pattern.as_ref().map(Regex::as_str).serialize(out)
    }

    pub(crate) fn deserialize<'a, D: Deserializer<'a>>(input: D) -> Result<Option<Regex>, D::Error> {
        Option::<String>::deserialize(input)?.map(|text| Regex::new(&text).map_err(Error::custom)).transpose()
    }
}

/// An encoded record, as base64. A damaged one is refused.
pub(super) mod record {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use bytes::Bytes;
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    use crate::message::Record;

    pub(crate) fn serialize<S: Serializer>(record: &Bytes, out: S) -> Result<S::Ok, S::Error> {
        out.serialize_str(&STANDARD.encode(record))
    }

    pub(crate) fn deserialize<'a, D: Deserializer<'a>>(input: D) -> Result<Bytes, D::Error> {
        let bytes = STANDARD.decode(<&str>::deserialize(input)?).ok();
        let bytes = bytes.filter(|bytes| Record::decode(bytes).is_some());
        bytes.map(Bytes::from).ok_or_else(|| Error::custom("a damaged record"))
    }
}
