//! The topic `$delayed/SECONDS/TOPIC`, whose message is published to `TOPIC` after so many seconds.

use super::reserved::is_reserved;

/// Start of the topic of a delayed message.
pub const PREFIX: &str = "$delayed/";
/// Longest delay, 49 days. Its milliseconds fit 32 bits.
const SECONDS_MAX: u32 = 4_294_967;

/// Why a message cannot be delayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DelayFault {
    /// The second level is no delay.
    #[error("SECONDS of $delayed/SECONDS/TOPIC must be a whole number from 0 to {SECONDS_MAX}")]
    Seconds,
    /// Nothing follows the delay.
    #[error("TOPIC of $delayed/SECONDS/TOPIC is missing")]
    NoTarget,
    /// No client may publish to the target.
    #[error("TOPIC of $delayed/SECONDS/TOPIC is reserved for the broker")]
    Reserved,
    /// The target is delayed itself.
    #[error("TOPIC of $delayed/SECONDS/TOPIC must not begin with $delayed/ again")]
    Nested,
    /// Only an immediate deletion of a retained message may name such a topic.
    #[error("TOPIC of $delayed/SECONDS/TOPIC has a control character")]
    Characters,
}

/// The delay in seconds, and the target, of a topic that begins with [`PREFIX`].
///
/// # Errors
/// [`DelayFault`]: the message must be refused.
pub fn parse(topic: &str) -> Result<(u32, &str), DelayFault> {
    let mut levels = topic.splitn(3, '/').skip(1);
    let seconds = levels.next().and_then(|level| level.parse().ok());
    let seconds = seconds.filter(|seconds| *seconds <= SECONDS_MAX).ok_or(DelayFault::Seconds)?;
    match levels.next() {
        None | Some("") => Err(DelayFault::NoTarget),
        Some(target) if is_reserved(target) => Err(DelayFault::Reserved),
        Some(target) if target.starts_with(PREFIX) => Err(DelayFault::Nested),
        Some(target) => Ok((seconds, target)),
    }
}
