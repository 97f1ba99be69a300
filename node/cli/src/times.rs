//! Times in arguments. Each can be written as a length, such as `5m`.

use holdfast_node_base::clock::{Clock, SystemClock};
use holdfast_node_base::units::duration;

/// A number of seconds, or a length with its unit.
pub(crate) fn seconds(text: &str) -> Result<u64, &'static str> {
    text.parse()
        .ok()
        .or_else(|| u64::try_from(duration(text)?.as_millis().div_ceil(1_000)).ok())
        .ok_or("expected a time such as 90s or 5m")
}

/// A length means so long ago. The node checks all other forms.
pub(crate) fn past(text: &str) -> Result<String, &'static str> {
    Ok(if duration(text).is_some() { format!("-{text}") } else { text.to_owned() })
}

/// A length means so long from now, by the date of the cluster. The node checks all other forms.
pub(crate) fn future(text: &str) -> Result<String, &'static str> {
    let length = duration(text).unwrap_or_default();
    let end = u64::try_from(length.as_millis()).ok().and_then(|ms| SystemClock::new().wall().checked_add(ms));
    end.map(|_| text.to_owned()).ok_or("this time is too far away")
}
