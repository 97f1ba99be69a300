//! The time from which on QoS 0 messages are delivered to a session or given to a shared subscription.

use holdfast_node_context::environment::Now;

/// Longest time, in milliseconds, for which a record may be under way from its router. Older records are told from
/// newer ones only within it: if the clocks of two nodes disagree, few messages are lost.
const ROUTING_MS_MAX: u64 = 10_000;

/// Start of a session, or of a dispatcher. QoS 0 messages that were routed before `stamp` are not for it: the previous
/// owner got them.
#[derive(Clone, Copy, Debug, Default)]
pub struct DeliveryCutoff {
    /// Group time, ms.
    stamp: u64,
    /// Monotonic time after which no message from before is under way any more, ms.
    expires_at: u64,
}

impl DeliveryCutoff {
    pub(crate) fn now(now: Now) -> Self {
        Self { stamp: now.group, expires_at: now.monotonic.saturating_add(ROUTING_MS_MAX) }
    }

    /// Group time of the start, ms.
    pub(crate) fn stamp(&self) -> u64 {
        self.stamp
    }

    /// Admits all that is routed from now on. The group time of a router may be a millisecond behind, and a CONNECT may take less.
    pub(crate) fn admit_from(&mut self, now: Now) {
        self.stamp = self.stamp.min(now.group.saturating_sub(1));
    }

    /// Whether a message that arrives now, and was routed at `stamp`, is for the previous owner.
    pub(crate) fn excludes(&self, stamp: u64, now: Now) -> bool {
        stamp < self.stamp && now.monotonic < self.expires_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_messages_are_excluded_while_they_may_be_under_way() {
        let start = Now { monotonic: 1_000, group: 50_000 };
        let cutoff = DeliveryCutoff::now(start);
        assert!(cutoff.excludes(49_999, start) && !cutoff.excludes(50_000, start));
        let late = Now { monotonic: start.monotonic + ROUTING_MS_MAX, ..start };
        assert!(!cutoff.excludes(49_999, late), "the clock of its router is behind");
    }

    #[test]
    fn a_connack_within_the_same_millisecond_admits_the_messages_of_a_router_that_is_one_behind() {
        let start = Now { monotonic: 1_000, group: 50_000 };
        let mut cutoff = DeliveryCutoff::now(start);
        cutoff.admit_from(Now { group: 50_001, ..start });
        assert!(cutoff.excludes(49_999, start));
        cutoff.admit_from(start);
        assert!(cutoff.excludes(49_998, start) && !cutoff.excludes(49_999, start));
    }
}
