//! How many bytes of publishes may be unsettled: as many as were recently settled, and [`BASE_BYTES`] more.
//!
//! By Little's law a publish then waits for about [`WINDOW_MS`], whatever disk and links carry. Where it waits less, the budget
//! doubles with each round trip. The rule holds for each partition of a worker, so that a slow one does not fill up with the
//! budget of a fast one, and for the whole node, so that [`BASE_BYTES`] count once.

use holdfast_node_base::routing::Partition;
use holdfast_node_context::environment::Environment;
use holdfast_node_session::DeferredPublish;

use crate::worker::connection::connections::Connections;

/// Bytes that may be unsettled before any are settled: one full entry.
pub(crate) const BASE_BYTES: usize = 256 * 1024;
/// The smallest part of them for one partition.
const PARTITION_BASE_BYTES_MIN: usize = BASE_BYTES / 16;
/// The least by which the tags of one worker may get ahead of the others: about one turn of each of its connections.
const LEAD_BYTES_MIN: usize = 8 * 1024;
/// Time for which settled bytes count on average, ms. It is several times a commit on a slow disk or between distant sites.
const WINDOW_MS: u64 = 400;
/// Recent bytes lose one of so many parts, so many times in a window.
const DECAY_STEPS: usize = 8;
const DECAY_INTERVAL_MS: u64 = WINDOW_MS / DECAY_STEPS as u64;
/// Steps after which no recent byte is left.
const DECAY_STEPS_MAX: u64 = 160;
/// Recent bytes that the light publishers of a node may add beyond the budget.
const LIGHT_BYTES_MAX: usize = 64 * 1024;
/// Time without a commit after which a partition is stalled although it has a leader, ms. The largest message needs less at 1 MB/s.
const STALL_MS: u64 = 10_000;

/// The unsettled publishes of a worker's clients.
#[derive(Debug, Default)]
pub(crate) struct PublishBudget {
    partitions: Vec<PartitionLoad>,
    /// Bytes of all, also of the deferred ones.
    unsettled_bytes: usize,
    /// Those of deferred QoS 0 messages, which go to no log.
    deferred_qos0_bytes: usize,
    /// Those for stalled partitions and the stranded ones, at the last tick. They use no link.
    stalled_bytes: usize,
    /// Sum of the partitions' recently settled bytes.
    settled_bytes: usize,
    /// This worker's parts of the node's sums.
    reported_excess_bytes: i64,
    reported_overshoot_bytes: i64,
    light_bytes: usize,
    /// Monotonic time of the last decay, in intervals.
    decayed_at: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct PartitionLoad {
    unsettled_bytes: usize,
    /// Those among them that ended connections had deferred at the last tick. Their session group may have no leader.
    stranded_bytes: usize,
    /// Recently settled bytes.
    settled_bytes: usize,
    /// Time for which bytes have been unsettled without a commit, ms.
    silent_ms: u64,
}

impl PartitionLoad {
    /// Whether the partition commits nothing now.
    fn is_stalled(&self, env: &Environment, partition: Partition) -> bool {
        let lead = env.context.shared.lead(partition);
        let has_leader = lead.is_local() || lead.is_remote() || env.context.shared.is_single_node();
        !has_leader || self.silent_ms >= STALL_MS
    }
}

/// The budget from which a publish can be taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Room {
    /// That of its partition, whatever the other partitions do.
    Partition,
    /// That of the node, if [`PublishBudget::highest_admitted_tag`] allows it.
    Node,
    /// None, until publishes of its partition are settled.
    Exhausted,
}

impl PublishBudget {
    pub(crate) fn new(partitions: u16) -> Self {
        Self { partitions: vec![PartitionLoad::default(); usize::from(partitions)], ..Self::default() }
    }

    /// Counts a publish. `None`: a deferred one that goes to no log.
    #[inline(always)]
    pub(crate) fn add(&mut self, partition: Option<Partition>, bytes: usize) {
        self.unsettled_bytes += bytes;
        *self.count_of(partition) += bytes;
    }

    /// Takes back [`PublishBudget::add`].
    #[inline(always)]
    pub(crate) fn remove(&mut self, partition: Option<Partition>, bytes: usize) {
        self.unsettled_bytes -= bytes;
        *self.count_of(partition) -= bytes;
    }

    /// Deferred publishes are dropped.
    pub(crate) fn remove_deferred(&mut self, dropped: impl IntoIterator<Item = DeferredPublish>) {
        for deferred in dropped {
            self.remove(deferred.partition, deferred.record.len());
        }
    }

    #[inline(always)]
    fn count_of(&mut self, partition: Option<Partition>) -> &mut usize {
        match partition {
            Some(partition) => &mut self.partitions[partition.index()].unsettled_bytes,
            None => &mut self.deferred_qos0_bytes,
        }
    }

    pub(crate) fn unsettled_bytes_of(&self, partition: Partition) -> usize {
        self.partitions[partition.index()].unsettled_bytes
    }

    /// Recently settled bytes of all partitions.
    pub(crate) fn settled_bytes(&self) -> usize {
        self.settled_bytes
    }

    /// Recently settled bytes of a partition.
    pub(crate) fn settled_bytes_of(&self, partition: Partition) -> usize {
        self.partitions[partition.index()].settled_bytes
    }

    /// The bytes that count for the hard bound. Stalled ones have as much again, so they stop no others.
    pub(crate) fn bounded_bytes(&self, bytes_max: usize) -> usize {
        self.unsettled_bytes.saturating_sub(self.stalled_bytes.min(bytes_max))
    }

    /// Raises the budget by bytes that were committed after `waited_ms`.
    pub(crate) fn committed(&mut self, partition: Partition, bytes: usize, waited_ms: u64) {
        // A large message is settled at one moment, but the link has carried only a part of it within the window.
        let recent = (bytes as u64 * WINDOW_MS / waited_ms.max(WINDOW_MS)) as usize;
        let load = &mut self.partitions[partition.index()];
        load.settled_bytes += recent;
        load.silent_ms = 0;
        self.settled_bytes += recent;
    }

    /// Whether publishes are unsettled, or so many were settled that other workers would notice a late decay.
    pub(crate) fn has_open_work(&self) -> bool {
        self.unsettled_bytes > 0 || self.light_bytes > 0 || self.settled_bytes > PARTITION_BASE_BYTES_MIN
    }

    /// Lets recent bytes decay, and finds the stalled ones.
    pub(crate) fn tick(&mut self, conns: &Connections) {
        let env = &conns.env;
        self.partitions.iter_mut().for_each(|load| load.stranded_bytes = 0);
        for deferred in conns.ended.values().flat_map(|session| &session.inbound.deferred().publishes) {
            if let Some(partition) = deferred.partition {
                self.partitions[partition.index()].stranded_bytes += deferred.record.len();
            }
        }
        let now = env.now.monotonic / DECAY_INTERVAL_MS;
        let steps = now.saturating_sub(self.decayed_at).min(DECAY_STEPS_MAX);
        self.decayed_at = now;
        let decay = |bytes: usize| (0..steps).fold(bytes, |left, _| left - left.div_ceil(DECAY_STEPS));
        self.settled_bytes = 0;
        self.stalled_bytes = 0;
        for (partition, load) in env.context.route.all_partitions().zip(&mut self.partitions) {
            load.settled_bytes = decay(load.settled_bytes).min(env.settings.outstanding_bytes_max);
            self.settled_bytes += load.settled_bytes;
            let is_awaited = load.unsettled_bytes > load.stranded_bytes;
            load.silent_ms = if is_awaited { load.silent_ms + steps * DECAY_INTERVAL_MS } else { 0 };
            let is_stalled = load.is_stalled(env, partition);
            self.stalled_bytes += if is_stalled { load.unsettled_bytes } else { load.stranded_bytes };
        }
        let expired = self.light_bytes - decay(self.light_bytes);
        self.light_bytes -= expired;
        env.context.shared.publish_load.remove_light_bytes(expired);
    }

    /// The budget for a publish of so many bytes. One that is not exhausted admits a message of any size.
    pub(crate) fn room(&self, env: &Environment, partition: Partition, bytes: usize) -> Room {
        let load = self.partitions[partition.index()];
        let settled_bytes = load.settled_bytes.min(env.settings.outstanding_bytes_max);
        let unsettled_bytes = load.unsettled_bytes.saturating_sub(load.stranded_bytes);
        if env.context.shared.is_single_node() {
            // A disk takes a large write in little more time than a small one, so without links only the hard bounds apply.
            if bytes <= env.settings.outstanding_bytes_max { Room::Partition } else { Room::Node }
        } else if unsettled_bytes + bytes <= settled_bytes {
            Room::Partition
        } else if unsettled_bytes >= settled_bytes + self.base_bytes_of(load) {
            Room::Exhausted
        } else if load.is_stalled(env, partition) {
            // These bytes use no link now.
            Room::Partition
        } else {
            Room::Node
        }
    }

    /// The part of [`BASE_BYTES`] for a partition, by its part of the traffic. With the whole for each, the budget of the node would
    /// gather in the few partitions behind the slowest link, and their other publishers would wait for all of it.
    fn base_bytes_of(&self, load: PartitionLoad) -> usize {
        if load.settled_bytes == 0 {
            return BASE_BYTES;
        }
        let part = BASE_BYTES as u64 * load.settled_bytes as u64 / self.settled_bytes as u64;
        (part as usize).max(PARTITION_BASE_BYTES_MIN)
    }

    /// Tells the other workers of this one's load. `admitted_bytes` are about to be added.
    pub(crate) fn report(&mut self, env: &Environment, admitted_bytes: usize) {
        let under_way = (self.unsettled_bytes - self.deferred_qos0_bytes).saturating_sub(self.stalled_bytes);
        let excess = (under_way + admitted_bytes) as i64 - self.settled_bytes as i64;
        let change = excess - std::mem::replace(&mut self.reported_excess_bytes, excess);
        if change != 0 {
            env.context.shared.publish_load.change_excess_bytes(change);
        }
        let overshoot =
            (under_way + admitted_bytes).saturating_sub(env.settings.outstanding_bytes_max) as i64;
        let change = overshoot - std::mem::replace(&mut self.reported_overshoot_bytes, overshoot);
        if change != 0 {
            env.context.shared.publish_load.change_overshoot_bytes(change);
        }
    }

    /// The highest finish tag that may use the budget of the node now. `None`: that is exhausted.
    ///
    /// `paused` is the number of this worker's connections that wait for a turn.
    pub(crate) fn highest_admitted_tag(&mut self, env: &Environment, paused: usize) -> Option<u64> {
        self.report(env, 0);
        let load = &env.context.shared.publish_load;
        // A worker may get a little ahead of the others, which may see their turn only with their next tick. A tag counts the
        // bytes of one connection, so its connections share that lead.
        let lead = (BASE_BYTES / paused.max(1)).max(LEAD_BYTES_MIN) as u64;
        let highest = || load.first_tag_of_others(env.context.worker).saturating_add(lead);
        let links_have_room = env.context.shared.is_single_node() || load.excess_bytes() < BASE_BYTES as i64;
        // A message may be larger than the bound of its worker. A small machine has no memory for one in each worker.
        let overshoot_bytes_max =
            env.settings.outstanding_bytes_max as i64 / 2 * i64::from(env.context.workers);
        (links_have_room && load.overshoot_bytes() <= overshoot_bytes_max).then(highest)
    }

    /// Whether a partition that commits has room beyond its budget for a connection with so many unacknowledged bytes.
    pub(crate) fn has_light_room(
        &self,
        env: &Environment,
        partition: Partition,
        backlog_bytes: usize,
    ) -> bool {
        let left_bytes = LIGHT_BYTES_MAX.saturating_sub(env.context.shared.publish_load.light_bytes());
        backlog_bytes <= left_bytes / 2 && !self.partitions[partition.index()].is_stalled(env, partition)
    }

    /// Admits a publish beyond the budget if its connection is light: with it, it has `backlog_bytes` unacknowledged. Nobody gets more
    /// than half of what is left, so there is always room for a lighter one.
    pub(crate) fn admit_light(
        &mut self,
        env: &Environment,
        partition: Partition,
        bytes: usize,
        backlog_bytes: usize,
    ) -> bool {
        if self.partitions[partition.index()].is_stalled(env, partition) {
            // Devices go on through an election, so their pings are answered.
            let has_room = self.stalled_bytes < env.settings.outstanding_bytes_max / 2;
            return has_room && backlog_bytes <= LIGHT_BYTES_MAX / 2;
        }
        let load = &env.context.shared.publish_load;
        let is_light = self.has_light_room(env, partition, backlog_bytes);
        if is_light {
            self.light_bytes += bytes;
            load.add_light_bytes(bytes);
        }
        is_light
    }
}
