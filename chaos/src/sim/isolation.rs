//! Isolated nodes of a simulated cluster. They reach only each other, until a given time.

use super::minority::MinorityChecks;

/// Isolation of some nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Isolation {
    /// Start and end, in microseconds.
    pub(super) start: u64,
    pub(super) end: u64,
    /// The isolated nodes: one bit each, from the lowest.
    pub(super) nodes: u64,
}

/// Isolations that have begun, and planned ones.
#[derive(Default)]
pub(super) struct Isolations {
    current: Vec<Isolation>,
    planned: Vec<Isolation>,
    pub(super) minorities: MinorityChecks,
}

impl Isolations {
    /// Whether no nodes are isolated now.
    pub(super) fn is_empty(&self) -> bool {
        self.current.is_empty()
    }

    /// Notes that an isolation has begun.
    pub(super) fn begin(&mut self, isolation: Isolation) {
        self.current.push(isolation);
    }

    /// Plans an isolation.
    pub(super) fn plan(&mut self, isolation: Isolation) {
        self.planned.push(isolation);
    }

    /// Returns the planned isolations that begin now, without those that have ended already.
    pub(super) fn take_due(&mut self, now: u64) -> Vec<Isolation> {
        let due = self.planned.extract_if(.., |isolation| isolation.start <= now);
        due.filter(|isolation| isolation.end > now).collect()
    }

    /// Returns the isolations that have ended.
    pub(super) fn take_ended(&mut self, now: u64) -> Vec<Isolation> {
        let ended = self.current.extract_if(.., |isolation| isolation.end <= now);
        ended.inspect(|isolation| self.minorities.end(isolation.nodes)).collect()
    }

    /// Ends all isolations, and drops the planned ones. Returns those that had begun.
    pub(super) fn end_all(&mut self) -> Vec<Isolation> {
        self.planned.clear();
        self.minorities = MinorityChecks::default();
        std::mem::take(&mut self.current)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_planned_isolation_begins_at_its_time_and_is_skipped_if_it_is_over() {
        let isolation = |start, end| Isolation { start, end, nodes: 1 };
        let mut isolations = Isolations::default();
        isolations.plan(isolation(10, 20));
        isolations.plan(isolation(12, 13));
        assert_eq!(isolations.take_due(9), []);
        assert_eq!(isolations.take_due(15), [isolation(10, 20)]);
        isolations.begin(isolation(10, 20));
        assert_eq!(isolations.take_ended(19), []);
        assert_eq!(isolations.take_ended(20), [isolation(10, 20)]);
        assert!(isolations.is_empty());
    }
}
