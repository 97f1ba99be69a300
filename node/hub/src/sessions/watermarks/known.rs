//! The newest delivery watermark of each node that this process knows.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_node_state::session::op::Watermark;

/// Time without a new watermark of a node after which it is read from its home group: the last one may have been lost.
pub(super) const READ_INTERVAL: Duration = Duration::from_secs(3);

/// Watermarks of all nodes.
#[derive(Debug, Default)]
pub(crate) struct KnownWatermarks {
    /// The watermark of each node, and the time at which it came.
    by_node: BTreeMap<u64, (Watermark, Duration)>,
    next_read_at: Duration,
    open_reads: usize,
    is_loaded: bool,
}

impl KnownWatermarks {
    /// Whether the first reads of this process have ended. Until then it would close boots at old positions.
    pub(crate) fn is_loaded(&self) -> bool {
        self.is_loaded
    }

    pub(super) fn get(&self, node: u64) -> Option<&Watermark> {
        self.by_node.get(&node).map(|(watermark, _)| watermark)
    }

    /// The watermarks in the order of their nodes.
    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = &Watermark> {
        self.by_node.values().map(|(watermark, _)| watermark)
    }

    /// Keeps a watermark, unless a newer one is known.
    pub(super) fn insert(&mut self, new: Watermark, now: Duration) {
        if self.get(new.node).is_none_or(|old| old.version() < new.version()) {
            self.by_node.insert(new.node, (new, now));
        }
    }

    /// Those of `nodes` whose watermarks are to be read now. The caller reports the end of each read.
    pub(super) fn start_reads(&mut self, now: Duration, nodes: impl Iterator<Item = u64>) -> Vec<u64> {
        if now < self.next_read_at || self.open_reads > 0 {
            return Vec::new();
        }
        let is_old = |node: &u64| self.by_node.get(node).is_none_or(|(_, at)| now >= *at + READ_INTERVAL / 2);
        let nodes: Vec<u64> = nodes.filter(is_old).collect();
        (self.next_read_at, self.open_reads) = (now + READ_INTERVAL, nodes.len());
        self.is_loaded |= nodes.is_empty();
        nodes
    }

    /// A read was answered, or its time has ended.
    pub(super) fn read_ended(&mut self) {
        self.open_reads -= 1;
        self.is_loaded |= self.open_reads == 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watermarks_are_read_at_the_start_and_when_their_node_sends_no_new_one() {
        let mut known = KnownWatermarks::default();
        assert_eq!(known.start_reads(Duration::ZERO, 1..=2), [1, 2]);
        known.read_ended();
        assert!(!known.is_loaded());
        known.read_ended();
        assert!(known.is_loaded() && known.start_reads(READ_INTERVAL / 2, 1..=2).is_empty());
        let watermark = |node, boot, number| Watermark { node, boot, number, ..Watermark::default() };
        known.insert(watermark(1, 2, 1), Duration::ZERO);
        known.insert(watermark(1, 1, 9), READ_INTERVAL);
        known.insert(watermark(2, 1, 1), READ_INTERVAL);
        assert_eq!(known.get(1), Some(&watermark(1, 2, 1)), "a late frame changes nothing");
        assert_eq!(known.start_reads(READ_INTERVAL, 1..=2), [1]);
    }
}
