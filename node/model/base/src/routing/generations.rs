//! Generations of partitions. A reshape seals the open partitions, and numbers new ones behind them.
//!
//! The logs of a generation all begin with a gap. It has room for all offsets of the earlier generations, so a retained or delayed
//! message that has moved has an offset of its own there, which never changes again.

use std::sync::Mutex;

use holdfast_cluster::shape::ClusterShape;

use super::{Cover, Partition, Routing, intern};
use crate::offsets::RECOVERY_GAP;
use crate::topic::{RoutingRuleError, RoutingRules};

/// One generation of sealed partitions.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Sealed {
    /// The routing while they were open.
    route: Routing,
    ends: Vec<u64>,
    /// For each, the offset in the next generation that stands for its first one.
    moved_to: Vec<u64>,
    /// The first offset of the next generation.
    next_start: u64,
}

impl Routing {
    /// The routing of a cluster with this shape.
    ///
    /// # Errors
    /// [`RoutingRuleError`] if the shape is damaged. The caller must not start the node.
    pub fn of_shape(shape: &ClusterShape) -> Result<Self, RoutingRuleError> {
        let narrow = |number: usize| u16::try_from(number).expect("a cluster has few groups");
        let sealed: usize = shape.sealed.iter().map(|one| one.ends.len()).sum();
        let open = (shape.partitions as usize).saturating_sub(sealed);
        let generations = shape.sealed.iter().map(|one| (one.ends.len(), &one.routing_rules));
        let mut generations = generations.chain([(open, &shape.routing_rules)]);
        let (count, rules) = generations.next().expect("there is an open generation");
        let mut route = Self::new(narrow(count), narrow(shape.session_groups as usize))
            .with_rules(RoutingRules::new(rules.clone())?);
        for (sealed, (count, rules)) in shape.sealed.iter().zip(generations) {
            route = route.seal(&sealed.ends, narrow(count)).with_rules(RoutingRules::new(rules.clone())?);
        }
        Ok(route)
    }

    /// Seals the open partitions at these offsets, and opens `partitions` new ones.
    #[must_use]
    pub fn seal(self, ends: &[u64], partitions: u16) -> Self {
        static KNOWN: Mutex<Vec<&Sealed>> = Mutex::new(Vec::new());
        assert!(partitions > 0, "a generation has a partition");
        let start = self.first_offset();
        let mut next = start;
        let mut moved_to = Vec::with_capacity(ends.len());
        for end in ends {
            moved_to.push(next);
            next += end.saturating_sub(start);
        }
        // Counts of messages leave out multiples of that gap, also where they lack the list of gaps.
        let next_start = (next + 1).next_multiple_of(RECOVERY_GAP);
        let sealed = intern(&KNOWN, Sealed { route: self, ends: ends.to_vec(), moved_to, next_start });
        Self {
            partitions: self.partitions + partitions,
            first_open: self.partitions,
            sealed: Some(sealed),
            ..self
        }
    }

    /// Whether any partition is sealed.
    #[inline]
    pub fn has_sealed(self) -> bool {
        self.first_open > 0
    }

    /// Whether the partition with this number takes no more messages.
    #[inline]
    pub fn is_sealed(self, partition: impl Into<u32>) -> bool {
        partition.into() < self.first_open.into()
    }

    /// Number of the first open partition, which is that of the sealed ones.
    pub fn first_open(self) -> u16 {
        self.first_open
    }

    /// The partitions that take new messages.
    pub fn open_partitions(self) -> impl ExactSizeIterator<Item = Partition> + Clone {
        (self.first_open..self.partitions).map(Partition)
    }

    /// The offset of the first message in each open partition.
    pub fn first_offset(self) -> u64 {
        self.sealed.map_or(0, |sealed| sealed.next_start)
    }

    /// The routing of each generation of partitions, this one first.
    pub fn generations(self) -> impl Iterator<Item = Self> {
        std::iter::successors(Some(self), |route| Some(route.sealed?.route))
    }

    /// The number of partitions before each reshape that has sealed some, oldest first.
    pub fn former_partitions(self) -> Vec<u16> {
        let mut counts: Vec<u16> = self.generations().skip(1).map(Self::partitions).collect();
        counts.reverse();
        counts
    }

    /// The routing under which a partition got its messages.
    #[inline]
    #[must_use]
    pub fn generation_of(self, partition: Partition) -> Self {
        self.sealed_with(partition).map_or(self, |sealed| sealed.route)
    }

    #[inline]
    fn sealed_with(self, partition: Partition) -> Option<&'static Sealed> {
        let mut sealed = self.sealed.filter(|_| self.is_sealed(partition.0))?;
        while sealed.route.is_sealed(partition.0) {
            sealed = sealed.route.sealed?;
        }
        Some(sealed)
    }

    /// The offset behind the last message of a sealed partition. Its log may go on with bundles.
    #[inline]
    pub fn sealed_end(self, partition: Partition) -> Option<u64> {
        let sealed = self.sealed_with(partition)?;
        Some(sealed.ends[usize::from(partition.0 - sealed.route.first_open)])
    }

    /// Whether a reader at this offset has all messages of a sealed partition.
    pub fn is_drained(self, partition: u32, next: u64) -> bool {
        self.numbered(partition).and_then(|one| self.sealed_end(one)).is_some_and(|end| next >= end)
    }

    /// The offset that a retained or delayed message has in the open partition of its topic.
    pub fn moved_offset(self, partition: Partition, offset: u64) -> u64 {
        let Some(sealed) = self.sealed_with(partition) else { return offset };
        let moved_to = sealed.moved_to[usize::from(partition.0 - sealed.route.first_open)];
        // A lower offset has moved before.
        offset.checked_sub(sealed.route.first_offset()).map_or(offset, |within| moved_to + within)
    }

    /// The partition and offset at which a retained or delayed message was published.
    pub fn origin(self, partition: Partition, offset: u64) -> (Partition, u64) {
        let mut origin = (partition, offset);
        let earlier = self.generation_of(partition).generations().map_while(|route| route.sealed);
        if let Some(sealed) = earlier.take_while(|sealed| offset < sealed.next_start).last() {
            let at = sealed.moved_to.partition_point(|moved_to| *moved_to <= offset) - 1;
            origin.0 = Partition(sealed.route.first_open + at as u16);
            origin.1 = sealed.route.first_offset() + (offset - sealed.moved_to[at]);
        }
        origin
    }

    /// The partitions of all generations that may have messages for a filter.
    pub fn stored_cover(self, filter: &str) -> StoredCover<'_> {
        StoredCover { route: self, filter, open: self.covers(filter) }
    }
}

/// The partitions that may have stored messages for a filter, each by the rules of its generation.
#[derive(Clone, Copy, Debug)]
pub struct StoredCover<'a> {
    route: Routing,
    filter: &'a str,
    open: Cover,
}

impl StoredCover<'_> {
    /// Whether the filter reads `partition`.
    #[inline]
    pub fn contains(self, partition: Partition) -> bool {
        match self.route.sealed_with(partition) {
            Some(sealed) => sealed.route.covers(self.filter).contains(partition),
            None => self.open.contains(partition),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn device_rule() -> RoutingRules {
        RoutingRules::new(vec!["device/+".into()]).expect("valid")
    }

    /// Two partitions without rules, three with a rule, and four open ones without.
    fn reshaped_twice() -> Routing {
        let second = Routing::new(2, 1).seal(&[5, 3], 3).with_rules(device_rule());
        let start = second.first_offset();
        second.seal(&[start + 2, start, start + 4], 4).with_rules(RoutingRules::default())
    }

    #[test]
    fn new_messages_go_to_open_partitions_only() {
        let route = reshaped_twice();
        let used: BTreeSet<_> = (0..100).map(|number| route.partition(&format!("t/{number}"))).collect();
        assert!(used.into_iter().eq(route.open_partitions()));
        assert_eq!(
            (route.open_partitions().len(), route.partitions(), route.slot_table().version),
            (4, 9, 3)
        );
    }

    #[test]
    fn a_filter_reads_each_generation_by_its_own_rules() {
        let route = reshaped_twice();
        let cover = route.stored_cover("device/7/#");
        let read: Vec<u16> =
            route.all_partitions().filter(|one| cover.contains(*one)).map(Partition::get).collect();
        let narrow = route.generation_of(Partition(2)).partition("device/7/state").get();
        assert_eq!(read, [0, 1, narrow, 5, 6, 7, 8]);
    }

    #[test]
    fn each_moved_message_has_an_offset_of_its_own_below_the_log_that_leads_back_to_it() {
        let route = reshaped_twice();
        let mut used = BTreeSet::new();
        for partition in route.all_partitions().take(5) {
            let end = route.sealed_end(partition).expect("it is sealed");
            for offset in route.generation_of(partition).first_offset()..end {
                let moved = route.moved_offset(partition, offset);
                assert!(used.insert(moved) && moved < route.first_offset());
                assert_eq!(route.origin(Partition(8), moved), (partition, offset));
            }
        }
        assert_eq!(used.len(), 5 + 3 + 2 + 4);
        assert_eq!(route.moved_offset(Partition(3), 6), 6, "it has moved before");
        let own = (Partition(8), route.first_offset());
        assert_eq!(route.origin(own.0, own.1), own);
    }
}
