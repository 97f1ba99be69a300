//! Delayed messages: the leader of a partition publishes those that are due, and answers operators.
//!
//! The log reader reads the due rows, the credentials of their publishers are looked up, and the records are proposed. Any step may
//! fail or outlast the leadership. The messages then stay due, and admission removes what is proposed twice.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_node_api::answer::NodeStorage;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::delayed::{
    self, DelayKeys, DelayedList, DueBatch, ListDelayed, ListedMessage, due_rows,
};
use holdfast_node_channel::query::delayed::DelayedQuery;
use holdfast_node_channel::query::publish_outcome::{PublishOutcome, PublishReply};
use holdfast_node_channel::{IndexHit, RetainedHit};
use holdfast_node_ingress::Admitted;
use holdfast_node_state::partition::delayed::{DelayKey, DelayedIndex};
use holdfast_node_time::Now;
use tokio::sync::oneshot::{self, error::TryRecvError};

use crate::delivery::retained_reads::{self, RetainedQuery};
use crate::groups::table::Groups;
use crate::peers::leader_queries::{LeaderQuery, QueryKind, QueryOrigin, ask_all};
use crate::peers::link::Peers;
use crate::sessions::session_questions::ANSWER_MAX;
use crate::storage::maintenance::Maintenance;
use crate::{Hub, credentials};

/// Time between two batches while disks are full. The nodes look at their disks as often.
const FULL_DISK_INTERVAL: Duration = Duration::from_secs(1);

/// The batches that this node publishes.
#[derive(Debug, Default)]
pub(crate) struct Releases {
    /// The batch that each partition has under way. Its channel ends when it is committed or given up.
    open: BTreeMap<Partition, oneshot::Receiver<PublishOutcome>>,
    /// Monotonic time from which a partition without room may have another one.
    next_without_room: Duration,
}

fn index_of(groups: &Groups, partition: Partition) -> &DelayedIndex {
    &groups.machines.partitions[partition.index()].delayed
}

fn led_partitions(groups: &Groups) -> impl Iterator<Item = Partition> {
    groups.led().filter_map(|(group, _)| Partition::of_group(group))
}

/// Begins to publish the messages that are due.
pub(crate) fn release_due(hub: &mut Hub, now: Now) {
    // Before a node serves, its group time and its policy may be wrong.
    if !hub.lease.serving() {
        return;
    }
    hub.releases.open.retain(|_, done| done.try_recv() == Err(TryRecvError::Empty));
    let overdue_ms = |partition: &Partition| index_of(&hub.groups, *partition).overdue_ms(now.group);
    let (without_room, mut due): (Vec<_>, Vec<_>) = led_partitions(&hub.groups)
        .filter(|partition| overdue_ms(partition).is_some() && !hub.releases.open.contains_key(partition))
        .partition(|partition| hub.maintenance.space.refuses(partition.group()));
    // The waiting messages may be what fills the disk, so they must still leave it.
    if let Some(latest) = without_room.into_iter().max_by_key(overdue_ms)
        && now.monotonic >= hub.releases.next_without_room
        && has_half_of_reserves(&hub.maintenance, &hub.peers)
    {
        hub.releases.next_without_room = now.monotonic + FULL_DISK_INTERVAL;
        due.push(latest);
    }
    for &partition in &due {
        let (reply, done) = oneshot::channel();
        hub.releases.open.insert(partition, done);
        let rows = due_rows(partition, index_of(&hub.groups, partition), now.group, due.len());
        retained_reads::read(hub, rows, move |hub, rows| {
            if let Some(rows) = rows {
                propose_batch(hub, partition, DueBatch::new(rows), reply);
            }
        });
    }
}

/// Whether half of the reserve is free on each node. The other half is for the compactions that free space.
fn has_half_of_reserves(maintenance: &Maintenance, peers: &Peers) -> bool {
    let mut others = peers.connected_nodes().filter_map(|node| peers.node_figures(node));
    maintenance.space.usage().free >= maintenance.limits.reserve_bytes / 2
        && others.all(|node| {
            node.storage
                .is_none_or(|storage| node.disk_free_bytes >= NodeStorage::from(storage).reserve_bytes / 2)
        })
}

fn propose_batch(hub: &mut Hub, partition: Partition, batch: DueBatch, reply: PublishReply) {
    credentials::read_all(hub, batch.credential_ids().into_values(), move |hub, credentials| {
        let Some(serving) = hub.serving.as_mut().filter(|_| hub.groups.leads(partition.group())) else {
            return;
        };
        let state = &hub.groups.machines.partitions[partition.index()];
        let rows = hub.groups.meta().access();
        let records =
            batch.records(&hub.shared, state, &credentials, rows, hub.clock.now().group, hub.clock.date());
        serving.proposals.push_each(partition, records.iter(), reply);
    });
}

pub(crate) fn set_gauges(groups: &Groups, now: u64) {
    let led: Vec<_> = led_partitions(groups).map(|partition| index_of(groups, partition)).collect();
    delayed::set_gauges(&led, now);
}

/// Answers an operator. The reply is dropped if this node does not serve or a leader is silent, and its receiver may have given up.
pub(crate) fn answer(hub: &mut Hub, query: DelayedQuery) {
    let Some(serving) = &mut hub.serving else { return };
    match query {
        DelayedQuery::Cancel(partition, DelayKeys { keys }, reply) => {
            let records = keys.into_iter().map(DelayKey::discarding_record).map(Admitted::of_broker);
            serving.proposals.push_each(partition, records, reply);
        }
        DelayedQuery::Discarded(queries, reply) => {
            ask_all(hub, queries, ANSWER_MAX, |_, parts| drop(parts.map(|parts| reply.send(parts))));
        }
        DelayedQuery::List(queries, reply) => {
            ask_all(hub, queries, ANSWER_MAX, |_, parts| drop(parts.map(|parts| reply.send(parts))));
        }
    }
}

impl QueryKind for ListDelayed {
    const NUMBER: u32 = 110;
    type Reply = DelayedList;
}

impl RetainedQuery for ListDelayed {
    fn scan(
        &self,
        partition: Partition,
        groups: &Groups,
        _: u64,
        _: usize,
    ) -> (Vec<IndexHit>, Option<String>) {
        self.rows(partition, index_of(groups, partition))
    }

    fn reply(rows: Vec<RetainedHit>, next: Option<String>) -> DelayedList {
        DelayedList { items: rows.iter().filter_map(ListedMessage::of).collect(), next }
    }
}

impl LeaderQuery for DelayKeys {
    const KIND: u32 = 111;
    type Answer = Self;

    fn answer(self, origin: QueryOrigin, hub: &mut Hub) -> Self {
        let index = Partition::of_group(origin.group).map(|partition| index_of(&hub.groups, partition));
        index.map(|index| self.discarded_in(index)).unwrap_or_default()
    }
}
