//! Routing of names: from a topic name to its slot and partition, and from a client id to its session group.
//!
//! The hash is part of the disk format: it decides which partition holds a topic, so it never changes.
//! Invariant: every slot is owned by exactly one partition, and two nodes of a cluster agree on the table.

mod generations;

use std::sync::{Mutex, PoisonError};

use holdfast_log::GroupId;

use crate::share_shard::split_shard;
use crate::topic::{RoutingRules, SHARED_DEAD_LETTERS, bridge_state, is_reserved, sparkplug};

use generations::Sealed;

pub use generations::StoredCover;

/// Number of hash slots. Slots, not partitions, are what a topic hashes to, so that a partition can later
/// be split or moved without rehashing.
pub const SLOTS: u16 = 4096;

/// Group number of the meta group.
pub const META: GroupId = GroupId::new(0);

/// The reserved topics that are in the log: lifecycle events, dead letters, and dead letters that are sent again.
pub(crate) const LOGGED_PREFIXES: [&str; 3] = ["$events/", "$dead_letter/", "$integration/"];

const SESSION_BASE: u32 = 1;
const PARTITION_BASE: u32 = 1_000;

/// A partition of the topic space, counted from 0.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, serde::Serialize, serde::Deserialize)]
pub struct Partition(u16);

impl Partition {
    /// The partition with this number, counted from 0.
    pub const fn new(number: u16) -> Self {
        Self(number)
    }

    /// The number, counted from 0.
    pub const fn get(self) -> u16 {
        self.0
    }

    /// As an index into tables of one row per partition.
    pub const fn index(self) -> usize {
        self.0 as usize
    }

    /// The Raft group that keeps this partition.
    pub const fn group(self) -> GroupId {
        GroupId::new(PARTITION_BASE + self.0 as u32)
    }

    /// The partition that `group` keeps, if it keeps one.
    pub fn of_group(group: GroupId) -> Option<Self> {
        u16::try_from(group.get().checked_sub(PARTITION_BASE)?).ok().map(Self)
    }
}

impl std::fmt::Display for Partition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "p{}", self.0)
    }
}

/// The partition of each slot, as the meta group stores it. A node serves only if it routes by this table.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SlotTable {
    /// Version of the table. That of the founding is 1, and gives the slots to the partitions in turn.
    #[prost(uint64, tag = "1")]
    pub version: u64,
    /// Number of the partition, by slot.
    #[prost(uint32, repeated, tag = "2")]
    pub partitions: Vec<u32>,
}

/// The table of slots, the routing rules and the number of groups. Small and copied freely.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Routing {
    /// With the sealed ones.
    partitions: u16,
    /// All partitions below it are sealed.
    first_open: u16,
    session_groups: u16,
    rules: Option<&'static RoutingRules>,
    /// The generation of partitions that was sealed last.
    sealed: Option<&'static Sealed>,
}

impl Routing {
    /// A table for `partitions` (1..=4096) partitions and `session_groups` (1..=512) session groups.
    pub fn new(partitions: u16, session_groups: u16) -> Self {
        assert!((1..=SLOTS).contains(&partitions), "partitions are 1..=4096");
        assert!((1..=512).contains(&session_groups), "session groups are 1..=512");
        Self { partitions, first_open: 0, session_groups, rules: None, sealed: None }
    }

    /// The same with routing rules. Each different set of rules stays in memory until the process ends, so that a copy of
    /// this type counts no references.
    #[must_use]
    pub(crate) fn with_rules(self, rules: RoutingRules) -> Self {
        static KNOWN: Mutex<Vec<&RoutingRules>> = Mutex::new(Vec::new());
        if rules.texts().is_empty() {
            return Self { rules: None, ..self };
        }
        Self { rules: Some(intern(&KNOWN, rules)), ..self }
    }

    /// The table by which this node routes.
    pub fn slot_table(self) -> SlotTable {
        let partitions = (0..SLOTS).map(|slot| u32::from(self.partition_of_slot(slot).get())).collect();
        SlotTable { version: self.generations().count() as u64, partitions }
    }

    /// Number of partitions, with the sealed ones.
    pub fn partitions(self) -> u16 {
        self.partitions
    }

    /// Number of session groups.
    pub fn session_groups(self) -> u16 {
        self.session_groups
    }

    /// The part of a topic name that selects its slot.
    #[inline]
    fn key(self, topic: &str) -> &str {
        // The states of bridges share a partition, so that `$SYS/#` does not depend on all leaders.
        if topic.starts_with(bridge_state::SYS_ROOT) {
            return bridge_state::SYS_ROOT;
        }
        self.rules.map_or(topic, |rules| rules.key(topic))
    }

    /// The slot of a topic name.
    #[inline]
    pub fn topic_slot(self, topic: &str) -> u16 {
        Self::slot(self.key(topic))
    }

    /// The slot of a name to which no routing rule applies: a client id, a shared subscription, a `$` topic.
    pub fn slot(name: &str) -> u16 {
        u16::try_from(hash(name.as_bytes()) >> 52).expect("twelve bits fit")
    }

    /// The partition that owns `slot`.
    pub fn partition_of_slot(self, slot: u16) -> Partition {
        Partition(self.first_open + slot % (self.partitions - self.first_open))
    }

    /// The partition that keeps the messages of `topic`.
    pub fn partition(self, topic: &str) -> Partition {
        self.partition_of_slot(self.topic_slot(topic))
    }

    /// The session group of a shared subscription, or of one of its shards. The shards lie in consecutive groups.
    pub fn share_group(self, name: &str) -> GroupId {
        let (number, subscription) = split_shard(name);
        let slot = u32::from(Self::slot(subscription)).wrapping_add(number);
        GroupId::new(SESSION_BASE + slot % u32::from(self.session_groups))
    }

    /// The session group of a client id, or of `$share/name/filter` for a shared subscription.
    pub fn session_group(self, name: &str) -> GroupId {
        GroupId::new(SESSION_BASE + u32::from(Self::slot(name) % self.session_groups))
    }

    /// The session group of a Kafka consumer group.
    pub fn consumer_group(self, id: &str) -> GroupId {
        self.session_group(&format!("$kafka/{id}"))
    }

    /// All session groups.
    pub fn all_session_groups(self) -> impl Iterator<Item = GroupId> {
        (0..u32::from(self.session_groups)).map(|n| GroupId::new(SESSION_BASE + n))
    }

    /// All groups: the meta group, the session groups, the partitions.
    pub fn all_groups(self) -> impl Iterator<Item = GroupId> {
        let partitions = self.all_partitions().map(Partition::group);
        std::iter::once(META).chain(self.all_session_groups()).chain(partitions)
    }

    /// Position of a group among all groups.
    pub fn ordinal(self, group: GroupId) -> usize {
        let first_partition = 1 + usize::from(self.session_groups());
        Partition::of_group(group)
            .map_or(group.get() as usize, |partition| first_partition + partition.index())
    }

    /// Whether the cluster has this group.
    pub fn has_group(self, group: GroupId) -> bool {
        let is_other = group.get() <= u32::from(self.session_groups());
        Partition::of_group(group).map_or(is_other, |partition| partition.get() < self.partitions())
    }

    /// All partitions.
    pub fn all_partitions(self) -> impl Iterator<Item = Partition> {
        (0..self.partitions).map(Partition)
    }

    /// The partition with this number, if there is one.
    pub fn numbered(self, number: u32) -> Option<Partition> {
        u16::try_from(number).ok().filter(|number| *number < self.partitions).map(Partition)
    }

    /// The partitions whose messages `filter` can match: one if its routing key has no wildcard, else all. Reserved
    /// topics are in none, because no client may publish to them; only events, dead letters, birth certificates and the
    /// states of bridges are logged. Sealed partitions had other rules: see [`Routing::stored_cover`].
    pub fn covers(self, filter: &str) -> Cover {
        if is_reserved(filter)
            && !bridge_state::reads_states(filter)
            && !LOGGED_PREFIXES
                .iter()
                .chain([&sparkplug::ROOT, &SHARED_DEAD_LETTERS])
                .any(|prefix| filter.starts_with(prefix))
        {
            return Cover::None;
        }
        let has_wildcard = self.key(filter).bytes().any(|byte| byte == b'+' || byte == b'#');
        if has_wildcard { Cover::All } else { Cover::One(self.partition(filter)) }
    }
}

/// The one copy of a value that stays until the process ends.
fn intern<T: PartialEq>(known: &Mutex<Vec<&'static T>>, value: T) -> &'static T {
    let mut known = known.lock().unwrap_or_else(PoisonError::into_inner);
    let at = known.iter().position(|one| **one == value).unwrap_or(known.len());
    if at == known.len() {
        known.push(Box::leak(Box::new(value)));
    }
    known[at]
}

/// The partitions a topic filter reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cover {
    /// A filter for reserved topics that are not logged reads none.
    None,
    /// An exact filter reads one, and so does one with wildcards only behind its routing key.
    One(Partition),
    /// Any other filter reads all.
    All,
}

impl Cover {
    /// Whether the filter reads `partition`.
    pub fn contains(self, partition: Partition) -> bool {
        match self {
            Self::None => false,
            Self::One(one) => one == partition,
            Self::All => true,
        }
    }
}

/// Number of the worker that dispatches a shared subscription on a node with this number of workers.
pub fn dispatcher(share: &str, workers: usize) -> u32 {
    let workers = u64::try_from(workers).expect("a handful");
    let (number, subscription) = split_shard(share);
    let first = hash(subscription.as_bytes()) % workers;
    u32::try_from((first + u64::from(number)) % workers).expect("below the number of workers")
}

/// A stable 64-bit hash, eight bytes per step; its top 12 bits are the slot. It is not secure against chosen
/// collisions: it distributes names, and never decides whether two of them are equal.
pub fn hash(bytes: &[u8]) -> u64 {
    const MIX: u64 = 0x9e37_79b9_7f4a_7c15;
    let mut state = (bytes.len() as u64).wrapping_mul(MIX) ^ 0x5851_f42d_4c95_7f2d;
    let (chunks, rest) = bytes.as_chunks::<8>();
    for chunk in chunks {
        let word = u64::from_le_bytes(*chunk);
        state = (state ^ word).wrapping_mul(MIX);
        state ^= state >> 29;
    }
    // The remaining bytes as a little-endian number. A copy of a variable length would cost more than the hash.
    let tail = match bytes.last_chunk::<8>() {
        Some(last) => u64::from_le_bytes(*last) >> 8 >> (56 - 8 * rest.len()),
        None => rest.iter().rfold(0, |tail, byte| tail << 8 | u64::from(*byte)),
    };
    state = (state ^ tail).wrapping_mul(MIX);
    state ^= state >> 32;
    state = state.wrapping_mul(0xd6e8_feb8_6659_fd93);
    state ^ (state >> 32)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::topic::matches_filter;

    /// All names of one to `depth` of these levels.
    fn names(levels: &[&str], depth: usize) -> Vec<String> {
        let shorter = if depth > 1 { names(levels, depth - 1) } else { Vec::new() };
        let longer =
            shorter.iter().flat_map(|name| levels.iter().map(move |level| format!("{name}/{level}")));
        levels.iter().map(ToString::to_string).chain(longer).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 48, rng_seed: RngSeed::Fixed(14), ..ProptestConfig::default() })]

        #[test]
        fn no_cover_misses_a_topic_that_its_filter_matches(
            drawn in prop::collection::vec(prop::sample::select(names(&["a", "ab", "", "+"], 3)), 1..6),
        ) {
            let add = |rules: RoutingRules, rule| RoutingRules::new([rules.texts(), &[rule]].concat()).unwrap_or(rules);
            let route = Routing::new(SLOTS, 1).with_rules(drawn.into_iter().fold(RoutingRules::default(), add));
            let topics = names(&["a", "ab", ""], 4);
            for start in names(&["a", "ab", "", "+"], 3) {
                for filter in [format!("{start}/#"), format!("{start}/+"), start] {
                    let cover = route.covers(&filter);
                    for topic in topics.iter().filter(|topic| matches_filter(&filter, topic)) {
                        prop_assert!(cover.contains(route.partition(topic)), "{} misses {}", filter, topic);
                    }
                }
            }
        }
    }

    #[test]
    fn a_filter_below_a_routing_key_covers_one_partition() {
        let route =
            Routing::new(16, 8).with_rules(RoutingRules::new(vec!["device/+".into()]).expect("valid"));
        for filter in ["device/17/#", "device/17/+/door", "device/17"] {
            assert_eq!(route.covers(filter), Cover::One(route.partition("device/17/state")), "{filter}");
        }
        for filter in ["device/#", "device/+/state", "+/17/state", "other/17/#"] {
            assert_eq!(route.covers(filter), Cover::All, "{filter}");
        }
    }

    #[test]
    fn the_hash_never_changes() {
        // Computed by another implementation of the same definition.
        let golden: [(&str, u64, u16); 7] = [
            ("", 0x463b_45c5_2e76_6c2c, 1123),
            ("a", 0xbbaf_0f30_f6a1_ec2c, 3002),
            ("a/b", 0x7c13_c104_09b8_a250, 1985),
            ("12345678", 0x4f64_cd84_d49d_9a29, 1270),
            ("site/17/temperature", 0xeebf_9a94_e587_20e0, 3819),
            ("caf\u{e9}", 0x9ed6_aa84_51de_8fc8, 2541),
            ("$share/g/a/#", 0x481f_0d12_5be7_7604, 1153),
        ];
        for (name, expected, slot) in golden {
            assert_eq!(hash(name.as_bytes()), expected, "{name:?}");
            assert_eq!(Routing::slot(name), slot, "{name:?}");
        }
    }

    #[test]
    fn slots_spread_over_partitions() {
        let route = Routing::new(16, 8);
        let mut count = [0u32; 16];
        for n in 0..16_000 {
            count[route.partition(&format!("site/{n}/temperature")).index()] += 1;
        }
        assert!(count.iter().all(|n| (800..1_200).contains(n)), "{count:?}");
    }

    #[test]
    fn a_filter_covers_the_partitions_that_may_hold_what_it_matches() {
        let route = Routing::new(16, 8);
        for filter in ["#", "a/+", "+/b"] {
            assert_eq!(route.covers(filter), Cover::All, "{filter}");
        }
        assert_eq!(route.covers("a/b"), Cover::One(route.partition("a/b")));
        for filter in ["$SYS/#", "$SYS/broker/connection/+/state"] {
            assert_eq!(
                route.covers(filter),
                Cover::One(route.partition(&bridge_state::topic("a"))),
                "{filter}"
            );
        }
        for filter in ["$SYS/broker/load/#", "$SYS/broker/uptime", "$CONTROL"] {
            assert_eq!(route.covers(filter), Cover::None, "{filter}");
            assert!(route.all_partitions().all(|partition| !route.covers(filter).contains(partition)));
        }
    }

    #[test]
    fn groups_and_partitions_are_inverse() {
        let route = Routing::new(16, 8);
        for partition in route.all_partitions() {
            assert_eq!(Partition::of_group(partition.group()), Some(partition));
        }
        assert!(route.all_session_groups().all(|group| Partition::of_group(group).is_none()));
        assert_eq!(Partition::of_group(META), None);
    }
}
