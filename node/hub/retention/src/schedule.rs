//! When a round of log cleaning is worth its cost.

use std::time::Duration;

use holdfast_node_channel::cleaning::CleaningLimits;
use holdfast_node_time::Now;

/// Pause for each claim of the last round. A claim takes a few microseconds, so rounds take about a hundredth of a core.
const PAUSE_PER_CLAIM: Duration = Duration::from_micros(400);
/// When room is short, the pause is divided by this, and has this limit.
const URGENT_DIVISOR: u32 = 4;
const URGENT_PAUSE_MAX: Duration = Duration::from_secs(60);
/// Rate at which rounds may read the logs if they only renew the estimate.
const ESTIMATE_BYTES_PER_SECOND: u64 = 1 << 20;

/// Why a round is wanted, from the weakest reason on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// The operator's figures are old.
    #[default]
    Estimate,
    /// Sessions keep retention from a cut.
    Cut,
    /// A disk is low, or a log is above half of its hard limit.
    Room,
}

/// All that the result of a round depends on, except the expiry of messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoundInputs {
    /// The applied index of each session group.
    pub session_groups: Vec<u64>,
    /// The applied index and the limits of each partition.
    pub partitions: Vec<(u64, CleaningLimits)>,
    /// While room is short: the time in steps. A session is forgotten by time alone, also on a full node that stores nothing.
    pub absence_step: Option<u64>,
}

/// The last round.
#[derive(Debug, Default)]
pub struct LastRound {
    /// Monotonic.
    pub began_at: Duration,
    /// `None`: it has left a partition undone.
    pub inputs: Option<RoundInputs>,
    /// The number of claims that it has read.
    pub claims: u32,
    /// What its estimates have read of the logs.
    pub sample_bytes: u64,
    /// Group time from which on it would find an owed record expired, ms.
    pub outdated_at: Option<u64>,
}

impl LastRound {
    /// Whether the next round begins now.
    pub fn is_next_due(&self, now: Now, inputs: &RoundInputs, urgency: Urgency) -> bool {
        let for_claims = PAUSE_PER_CLAIM * self.claims;
        let pause = match urgency {
            Urgency::Estimate => {
                for_claims + Duration::from_secs(self.sample_bytes / ESTIMATE_BYTES_PER_SECOND)
            }
            Urgency::Cut => for_claims,
            Urgency::Room => (for_claims / URGENT_DIVISOR).min(URGENT_PAUSE_MAX),
        };
        let is_outdated =
            self.inputs.as_ref() != Some(inputs) || self.outdated_at.is_some_and(|time| now.group >= time);
        is_outdated && now.monotonic >= self.began_at + pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_waits_for_a_change_or_an_expiry_and_longer_after_many_claims() {
        let same = RoundInputs::default();
        let changed = RoundInputs { session_groups: vec![1], ..RoundInputs::default() };
        let last = LastRound {
            inputs: Some(same.clone()),
            claims: 100_000,
            sample_bytes: 8 << 20,
            outdated_at: Some(500_000),
            ..LastRound::default()
        };
        let due_at = |inputs, urgency| {
            let now = |second| Now { monotonic: Duration::from_secs(second), group: second * 1_000 };
            (0..1_000).find(|second| last.is_next_due(now(*second), inputs, urgency)).unwrap()
        };
        assert_eq!(
            [Urgency::Room, Urgency::Cut, Urgency::Estimate].map(|urgency| due_at(&changed, urgency)),
            [10, 40, 48]
        );
        assert_eq!(due_at(&same, Urgency::Room), 500);
    }
}
