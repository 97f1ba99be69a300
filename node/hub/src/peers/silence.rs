//! Notices within about a second that a connected node sends nothing. Only operators act on it: no protocol does.

use std::time::Duration;

/// Longest gap between the frames of a node that sends heartbeats, or answers them.
const HEARTBEAT_GAP_MAX: Duration = Duration::from_millis(500);
/// Silence after which such a node is suspected.
const WITH_HEARTBEATS: Duration = Duration::from_secs(1);
/// The same for a node that shares no group with this one, and sends only its status once a second.
const WITH_STATUS_ONLY: Duration = Duration::from_millis(1_500);

/// When the frames of one node have arrived. Times are monotonic.
#[derive(Clone, Copy, Debug)]
pub(super) struct Silence {
    heard_at: Duration,
    /// No gap has been longer than [`HEARTBEAT_GAP_MAX`] since this time.
    steady_since: Duration,
}

impl Silence {
    pub(super) fn new(connected_at: Duration) -> Self {
        Self { heard_at: connected_at, steady_since: connected_at }
    }

    pub(super) fn frame_arrived(&mut self, now: Duration) {
        if now > self.heard_at + HEARTBEAT_GAP_MAX {
            self.steady_since = now;
        }
        self.heard_at = now;
    }

    pub(super) fn is_too_long(&self, now: Duration) -> bool {
        let has_heartbeats = self.heard_at > self.steady_since + HEARTBEAT_GAP_MAX;
        now >= self.heard_at + if has_heartbeats { WITH_HEARTBEATS } else { WITH_STATUS_ONLY }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_without_heartbeats_is_too_long_and_a_late_status_is_not() {
        for (interval, limit) in [(100, 1_000), (1_100, 1_500)] {
            let mut silence = Silence::new(Duration::ZERO);
            (1..=20).for_each(|number| silence.frame_arrived(Duration::from_millis(number * interval)));
            assert!(!silence.is_too_long(Duration::from_millis(20 * interval + limit - 1)));
            assert!(silence.is_too_long(Duration::from_millis(20 * interval + limit)));
        }
    }
}
