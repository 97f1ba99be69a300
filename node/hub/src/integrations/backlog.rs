//! The part of the log that an integration has still to send: its lag, and the offsets that it keeps from retention.
//!
//! The leader of its session group knows its cursor. The leaders of the partitions know sizes and times.

use std::collections::{BTreeMap, VecDeque};

use holdfast_log::{GroupId, Offset, Stamp};
use holdfast_node_base::offsets::messages_between;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::kept_history::{Keeper, KeeperKind};
use holdfast_node_integration::row::CLIENT_ID_PREFIX;
use holdfast_node_integration::settings::IntegrationSettings;
use holdfast_node_integration::status::IntegrationLag;
use holdfast_node_state::session::claims::IntegrationTerms;
use holdfast_node_state::session::record::SessionRecord;
use holdfast_node_time::millis;

use crate::Hub;
use crate::groups::table::Groups;
use crate::peers::leader_queries::{LeaderQuery, QueryOrigin};

/// Samples of the ends of the partitions that are kept.
const SAMPLES_MAX: usize = 256;

/// The committed record of a session whose group this node leads.
pub(super) fn session<'a>(groups: &'a Groups, client_id: &str) -> Option<&'a SessionRecord> {
    groups.sessions(client_id).get(client_id)
}

/// The sessions of integrations in a group, with the names of the integrations.
pub(super) fn sessions(groups: &Groups, group: GroupId) -> impl Iterator<Item = (&str, &SessionRecord)> {
    let records = groups.machines.sessions_of(group).sessions_after(Some(CLIENT_ID_PREFIX));
    records.map_while(|record| Some((record.core.client_id.strip_prefix(CLIENT_ID_PREFIX)?, record)))
}

/// The ends of the partitions at earlier times. They tell the age of an offset better than the marks of the log, which are
/// days apart in a quiet partition.
#[derive(Debug, Default)]
pub(super) struct EndSamples(VecDeque<(u64, Vec<u64>)>);

impl EndSamples {
    /// Adds the ends at a group time, ms. Older samples are thinned out, so that the error stays a small part of the age.
    pub(super) fn add(&mut self, now: u64, ends: &[u64]) {
        let samples = &mut self.0;
        samples.push_back((now, ends.to_vec()));
        if samples.len() > SAMPLES_MAX {
            let error = |at: &usize| {
                samples[at + 1].0.saturating_sub(samples[at - 1].0) * 1_000
                    / (now.saturating_sub(samples[*at].0) + 1)
            };
            samples.remove((1..SAMPLES_MAX).min_by_key(error).unwrap_or(0));
        }
    }

    /// The last sampled time at which an offset was not stored yet.
    fn before(&self, partition: Partition, offset: u64) -> Option<u64> {
        let later = self.0.partition_point(|(_, ends)| ends[partition.index()] <= offset);
        Some(self.0[later.checked_sub(1)?].0)
    }
}

/// Asks a partition about its log from an offset on.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct MeasureLog {
    #[prost(uint64, tag = "1")]
    pub(crate) from: u64,
}

/// Answer to [`MeasureLog`].
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct LogSize {
    /// Next offset of the partition.
    #[prost(uint64, tag = "1")]
    end: u64,
    /// Bytes from the offset on, about.
    #[prost(uint64, tag = "2")]
    pub(crate) bytes: u64,
    /// The message at the offset is not older than this group time, ms.
    #[prost(uint64, tag = "3")]
    since: u64,
}

/// The last answer of each partition about the backlog of one integration.
pub(super) type LogSizes = BTreeMap<GroupId, LogSize>;

impl LeaderQuery for MeasureLog {
    const KIND: u32 = 94;
    const LINEARIZABLE: bool = false;
    type Answer = LogSize;

    fn answer(self, origin: QueryOrigin, hub: &mut Hub) -> LogSize {
        self.read(origin.group, &hub.groups)
    }
}

impl MeasureLog {
    /// Measures the replica of this node.
    pub(crate) fn read(&self, group: GroupId, groups: &Groups) -> LogSize {
        LogSize {
            end: groups.reader.bounds(group).map_or(0, |(_, next)| next.get()),
            bytes: bytes_from(groups, group, self.from).unwrap_or(0),
            since: groups.reader.stamp_before(group, Offset::new(self.from)).map_or(0, Stamp::get),
        }
    }
}

/// The floor of a reader of whole ranges in one partition. The leader of the partition applies the limits.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct LimitedFloor {
    /// Number of the partition.
    #[prost(uint32, tag = "1")]
    pub(crate) partition: u32,
    #[prost(uint64, tag = "2")]
    pub(crate) floor: u64,
    /// Messages before this group time are not kept, ms.
    #[prost(uint64, tag = "3")]
    pub(crate) older_than: u64,
    /// Bytes of the log that are kept.
    #[prost(uint64, tag = "4")]
    pub(crate) bytes_max: u64,
    /// Of a consumer group: the version at which its view was created.
    #[prost(uint64, optional, tag = "5")]
    pub(crate) view: Option<u64>,
    /// Whose it is.
    #[prost(message, required, tag = "9")]
    pub(crate) keeper: Keeper,
    /// Whether it gives way to `retention.when_full = "drop_oldest"`.
    #[prost(bool, tag = "10")]
    pub(crate) is_forgotten: bool,
}

impl LimitedFloor {
    /// The lowest offset that the integration keeps. This node leads `partition`.
    pub(crate) fn kept_from(&self, partition: Partition, groups: &Groups) -> u64 {
        let released =
            groups.engine.log_start_for(partition.group(), Stamp::new(self.older_than), self.bytes_max);
        self.floor.max(released.map_or(0, Offset::get))
    }
}

/// What the integrations of a session group keep from retention.
#[derive(Default)]
pub(crate) struct IntegrationFloors {
    /// The lowest offset of their claims, by partition. Log cleaning keeps the records behind it that they match.
    pub(crate) claimed: BTreeMap<u32, u64>,
    /// The floors behind which they keep the whole log.
    pub(crate) ranges: Vec<LimitedFloor>,
}

impl IntegrationFloors {
    /// Adds the backlog of an integration at the group time `now`, ms.
    pub(super) fn add(
        &mut self,
        name: &str,
        backlog: &Backlog,
        settings: Option<&IntegrationSettings>,
        now: u64,
    ) {
        for one in &backlog.partitions {
            let lowest = self.claimed.entry(one.partition.get().into()).or_insert(one.floor);
            *lowest = one.floor.min(*lowest);
        }
        if holds_ranges(settings) {
            let keeper = Keeper::named(KeeperKind::Integration, name);
            let floors = backlog.floors(settings, now).into_iter();
            self.ranges.extend(floors.map(|floor| LimitedFloor { keeper: keeper.clone(), ..floor }));
        }
    }

    /// Adds an offset at which a session will continue when it has applied its row. No claim has it yet.
    pub(super) fn add_pending(&mut self, name: &str, partition: u32, floor: u64) {
        let keeper = Keeper::named(KeeperKind::Integration, name);
        self.ranges.push(LimitedFloor {
            partition,
            floor,
            bytes_max: u64::MAX,
            keeper,
            ..LimitedFloor::default()
        });
    }
}

/// Whether an integration keeps the whole log behind its cursor. `backlog_max` measures that log.
pub(super) fn holds_ranges(settings: Option<&IntegrationSettings>) -> bool {
    settings.is_some_and(|settings| settings.backlog_max.is_some())
}

/// The backlog of one integration.
#[derive(Default)]
pub(super) struct Backlog {
    partitions: Vec<PartitionBacklog>,
    messages: u64,
}

struct PartitionBacklog {
    partition: Partition,
    /// Lowest offset that the integration needs.
    floor: u64,
    /// The log from there on. `None`: there is no message, or the leader has not answered yet.
    size: Option<LogSize>,
}

/// The lowest offset that a session needs of each partition.
fn needed_offsets(record: &SessionRecord, groups: &Groups) -> impl Iterator<Item = (Partition, u64)> {
    let floors = groups.sessions(&record.core.client_id).needed_offsets(record);
    floors.into_iter().filter_map(|(number, floor)| Some((groups.route.numbered(number)?, floor)))
}

/// The queries for the partitions without a local replica in which a session may be behind.
pub(super) fn size_queries(client_id: &str, groups: &Groups) -> Vec<(GroupId, MeasureLog)> {
    let record = session(groups, client_id).filter(|record| !record.window.follows_tail);
    let needed = record.into_iter().flat_map(|record| needed_offsets(record, groups));
    let queries = needed.map(|(partition, from)| (partition.group(), MeasureLog { from }));
    queries.filter(|(group, _)| !groups.is_local(*group)).collect()
}

impl Backlog {
    /// The backlog by the committed record of a session. `sizes` are the answers to [`size_queries`].
    pub(super) fn of(client_id: &str, sizes: &LogSizes, groups: &Groups) -> Self {
        let Some(record) = session(groups, client_id) else { return Self::default() };
        let mut ends = groups.ends();
        let partitions = needed_offsets(record, groups).map(|(partition, floor)| {
            let size = match partition.group() {
                _ if record.window.follows_tail => None,
                group if groups.is_local(group) => Some(MeasureLog { from: floor }.read(group, groups)),
                group => sizes.get(&group).copied(),
            };
            let end = &mut ends[partition.index()];
            *end = size.map_or(0, |size| size.end).max(*end);
            PartitionBacklog { partition, floor, size: size.filter(|size| floor < size.end) }
        });
        let partitions = partitions.collect();
        let unread: u64 = record.lag(groups.route, &ends).iter().map(|(_, messages)| messages).sum();
        Self { partitions, messages: unread + record.window.flights.len() as u64 }
    }

    fn bytes(&self) -> u64 {
        self.partitions.iter().filter_map(|one| Some(one.size?.bytes)).fold(0, u64::saturating_add)
    }

    /// The lag at the group time `now`, ms.
    pub(super) fn lag(&self, samples: &EndSamples, now: u64) -> IntegrationLag {
        let since =
            |one: &PartitionBacklog| Some(one.size?.since).max(samples.before(one.partition, one.floor));
        let oldest = self.partitions.iter().filter_map(since).filter(|since| *since > 0).min().unwrap_or(now);
        IntegrationLag {
            messages: self.messages,
            bytes: self.bytes(),
            seconds: now.saturating_sub(oldest) / 1_000,
        }
    }

    /// The floors at the group time `now`, ms. Above `backlog_max` each partition keeps the same fraction of its backlog.
    /// Without `settings` it keeps all.
    fn floors(&self, settings: Option<&IntegrationSettings>, now: u64) -> Vec<LimitedFloor> {
        let all = self.bytes();
        let backlog_max = settings.and_then(|settings| settings.backlog_max).unwrap_or(u64::MAX);
        let backlog_age = settings.and_then(|settings| settings.backlog_age);
        let share =
            |size: LogSize| (u128::from(size.bytes) * u128::from(backlog_max) / u128::from(all)) as u64;
        let floors = self.partitions.iter().map(|one| LimitedFloor {
            partition: one.partition.get().into(),
            floor: one.floor,
            older_than: backlog_age.map_or(0, |age| now.saturating_sub(millis(age))),
            bytes_max: one.size.filter(|_| all > backlog_max).map_or(u64::MAX, share),
            ..LimitedFloor::default()
        });
        floors.collect()
    }

    /// What the settings add to the claim of this backlog.
    pub(super) fn terms(&self, settings: &IntegrationSettings, now: u64) -> IntegrationTerms {
        let above_limit = self.floors(Some(settings), now).into_iter().filter(|one| one.bytes_max < u64::MAX);
        IntegrationTerms {
            skips_qos0: !settings.forwards_qos0,
            age_max: settings.backlog_age.map(millis),
            bytes_max: above_limit.map(|one| (one.partition, one.bytes_max)).collect(),
            kept_from: BTreeMap::new(),
        }
    }
}

/// Bytes of a log from an offset on: the least size that retention could keep without removing it. Behind the last mark it
/// is an estimate by the average size of a message.
fn bytes_from(groups: &Groups, group: GroupId, offset: u64) -> Option<u64> {
    let status = groups.engine.status(group)?;
    let (mut low, mut high) = (0, status.log_bytes);
    let keeps =
        |bytes| groups.engine.log_start_for(group, Stamp::new(0), bytes).is_none_or(|at| at.get() <= offset);
    if keeps(0) {
        let (first, next) = (status.first_offset.get(), status.next_offset.get());
        let partition = Partition::of_group(group)?.get();
        let messages_from = |from| messages_between(partition, from, next);
        return Some(high / messages_from(first).max(1) * messages_from(offset.max(first)));
    }
    while low < high {
        let middle = low.midpoint(high);
        if keeps(middle) { high = middle } else { low = middle + 1 }
    }
    Some(high)
}
