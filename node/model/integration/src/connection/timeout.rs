//! The setting `timeout` of a target.

use std::time::Duration;

use serde::Deserialize;

/// The longest timeout.
pub const TIMEOUT_MAX: Duration = Duration::from_secs(600);

/// Limit for one request with its answer, and for each step of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Timeout(pub Duration);

impl Default for Timeout {
    fn default() -> Self {
        Self(Duration::from_secs(10))
    }
}

impl TryFrom<String> for Timeout {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let time =
            holdfast_node_base::units::duration(&text).filter(|time| !time.is_zero() && *time <= TIMEOUT_MAX);
        time.map(Self).ok_or("`timeout`: expected a duration from 1ms to 10m, such as 10s")
    }
}
