//! The part of the log that an integration has still to send: its lag, and the offsets that it keeps from retention.
//!
//! Only this file reads sessions and partitions for integrations. A node without their replicas would ask another node here.

use std::collections::{BTreeMap, VecDeque};

use holdfast_log::{GroupId, Offset, Stamp};

use crate::hub::group_time::millis;
use crate::hub::groups::Groups;
use crate::integration::row::CLIENT_ID_PREFIX;
use crate::integration::settings::IntegrationSettings;
use crate::integration::status::IntegrationLag;
use crate::routing::Partition;
use crate::state::session::cursor;
use crate::state::session::record::SessionRecord;

/// Samples of the ends of the partitions that are kept.
const SAMPLES_MAX: usize = 256;

/// The committed record of a session.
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
    /// Bytes of the log from there on, about.
    bytes: u64,
    /// The oldest message is not older than this group time, ms. `None`: there is no message.
    since: Option<u64>,
}

impl Backlog {
    /// The backlog by the committed record of a session.
    pub(super) fn of(client_id: &str, groups: &Groups) -> Self {
        let Some(record) = session(groups, client_id) else { return Self::default() };
        let (window, ends) = (&record.window, &groups.machines.next_offsets);
        let mut floors: BTreeMap<u32, u64> = cursor(record, &groups.sessions(client_id).positions(record));
        let unread: u64 = record.lag(groups.route, ends).iter().map(|(_, messages)| messages).sum();
        for flight in window.flights.iter().filter(|flight| flight.retained.is_none()) {
            let floor = floors.entry(flight.partition).or_insert(flight.offset);
            *floor = flight.offset.min(*floor);
        }
        let partitions = floors.into_iter().filter_map(|(number, floor)| {
            let partition = groups.route.numbered(number)?;
            let (group, is_behind) =
                (partition.group(), !window.follows_tail && floor < ends[partition.index()]);
            let since = is_behind.then(|| groups.reader.stamp_before(group, Offset::new(floor))).flatten();
            let bytes = if is_behind { bytes_from(groups, group, floor)? } else { 0 };
            Some(PartitionBacklog { partition, floor, bytes, since: since.map(Stamp::get) })
        });
        Self { partitions: partitions.collect(), messages: unread + window.flights.len() as u64 }
    }

    fn bytes(&self) -> u64 {
        self.partitions.iter().map(|one| one.bytes).sum()
    }

    /// The lag at the group time `now`, ms.
    pub(super) fn lag(&self, samples: &EndSamples, now: u64) -> IntegrationLag {
        let since = |one: &PartitionBacklog| Some(one.since?).max(samples.before(one.partition, one.floor));
        let oldest = self.partitions.iter().filter_map(since).filter(|since| *since > 0).min().unwrap_or(now);
        IntegrationLag {
            messages: self.messages,
            bytes: self.bytes(),
            seconds: now.saturating_sub(oldest) / 1_000,
        }
    }

    /// Lowers `floors` to the offsets that the integration keeps. Above `backlog_max` each partition keeps the same
    /// fraction of its backlog. Without `settings` it keeps all.
    pub(super) fn lower(
        &self,
        floors: &mut [u64],
        settings: Option<&IntegrationSettings>,
        now: u64,
        groups: &Groups,
    ) {
        let all = self.bytes();
        for one in &self.partitions {
            let released = settings.and_then(|settings| {
                let share =
                    || (u128::from(one.bytes) * u128::from(settings.backlog_max) / u128::from(all)) as u64;
                let bytes_max = if all > settings.backlog_max { share() } else { u64::MAX };
                let older_than = Stamp::new(now.saturating_sub(millis(settings.backlog_age)));
                groups.engine.log_start_for(one.partition.group(), older_than, bytes_max)
            });
            let floor = &mut floors[one.partition.index()];
            *floor = one.floor.max(released.map_or(0, Offset::get)).min(*floor);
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
        return Some(high / next.saturating_sub(first).max(1) * next.saturating_sub(offset.max(first)));
    }
    while low < high {
        let middle = low.midpoint(high);
        if keeps(middle) { high = middle } else { low = middle + 1 }
    }
    Some(high)
}
