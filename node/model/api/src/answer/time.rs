//! Times in answers. A [`Time`] holds group time, so it can be compared with stamps, and its text is the date of that stamp.

use holdfast_node_base::clock::{format_rfc_3339, parse_rfc_3339};
use holdfast_node_base::cluster_time::{date_of, stamp_of};
use serde::{Deserialize, Serialize, Serializer};
use utoipa::ToSchema;

/// Time in milliseconds since 1970, encoded as RFC 3339 in JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ToSchema)]
#[schema(value_type = String, format = DateTime)]
pub struct Time(pub u64);

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let time = parse_rfc_3339(&String::deserialize(deserializer)?);
        time.map(stamp_of)
            .map(Self)
            .ok_or_else(|| serde::de::Error::custom("expected a time in RFC 3339 format"))
    }
}

impl std::fmt::Display for Time {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&format_rfc_3339(date_of(self.0)))
    }
}

/// A date that no jump of the clock moves, such as the end of a token. Unit and JSON are those of a [`Time`].
#[derive(Debug, Clone, Copy)]
pub struct Date(pub u64);

impl Serialize for Date {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&format_rfc_3339(self.0))
    }
}
