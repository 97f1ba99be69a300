//! QoS 0 messages between nodes: to the leader of the partition, and from the leader to every node that may want them.
//!
//! A message is routed within one term: its worker saw the leader of that term, the hub forwards it only while that is
//! still the leader, and the leader routes it only while it leads in that term. Other messages are dropped and counted,
//! like those that find no room in a queue.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::link::Lane;
use holdfast_log::{GroupId, NodeId};
use holdfast_node_base::message::{Path, PathPoint};
use holdfast_node_base::metrics::{Direction, Dropped};
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::BatchOrder;
use holdfast_node_channel::shared_state::{LeaderView, SharedState};
use holdfast_node_channel::{Event, Qos0Batch};
use holdfast_node_feed::message::PathMark;

use crate::groups::leaders::Leaders;
use crate::groups::table::Groups;
use crate::peers::link::Peers;
use crate::peers::peer_message::{self, GroupTerm, PeerMessageKind};
use crate::worker_queues::WorkerQueues;

/// Bytes of records in one frame, unless a single batch is larger.
const FRAME_BYTES: usize = 512 * 1024;
/// Bytes of messages that wait for feeds.
const DEFERRED_BYTES_MAX: usize = 16 << 20;
/// Bytes beyond which no message waits for a local replica. The mailbox of a worker has to take them all at once.
const REPLICA_BYTES_MAX: usize = 4 << 20;
/// Time after which a message no longer waits.
const DEFERRED_MAX: Duration = Duration::from_secs(1);

/// Exchange of QoS 0 messages with the other nodes.
#[derive(Debug)]
pub(crate) struct Qos0Exchange {
    /// Batches for each node that are sent with the next frame, and their bytes.
    forwards: BTreeMap<NodeId, (Vec<peer_message::Qos0Batch>, usize)>,
    /// Ends of rounds that follow them. They are kept while a lane is full.
    marks: BTreeMap<NodeId, BTreeMap<Path, PathPoint>>,
    /// Number of batches that were ever deferred.
    deferred_count: u64,
    /// Batches that wait for the feed of their partition, in order.
    deferred: BTreeMap<Partition, VecDeque<DeferredBatch>>,
    deferred_bytes: usize,
    /// Cache of the groups that each node leads.
    led: BTreeMap<NodeId, Vec<GroupId>>,
    /// Cache of the terms of all session groups, with the number of their changes.
    own_terms: (Option<u64>, Arc<[u64]>),
    /// The terms of the last received batch: as they came, and by session group.
    received_terms: (Option<Vec<GroupTerm>>, Arc<[u64]>),
    shared: Arc<SharedState>,
}

#[derive(Debug)]
struct DeferredBatch {
    batch: Qos0Batch,
    /// Offset that the feed has to reach.
    after: u64,
    since: Duration,
    /// Its place among all deferred batches, from 1.
    number: u64,
}

impl Qos0Exchange {
    pub(crate) fn new(shared: Arc<SharedState>) -> Self {
        let (forwards, deferred, led, own_terms, received_terms) = Default::default();
        Self {
            forwards,
            deferred,
            deferred_bytes: 0,
            deferred_count: 0,
            marks: BTreeMap::new(),
            led,
            own_terms,
            received_terms,
            shared,
        }
    }

    /// Notes that the leader table has changed.
    pub(crate) fn leaders_changed(&mut self) {
        self.led.clear();
    }

    /// Of the terms of all session groups, those of the groups whose shared subscriptions `node` dispatches.
    pub(crate) fn terms_for(&mut self, node: NodeId, terms: &[u64], leaders: &Leaders) -> Vec<GroupTerm> {
        let led = self.led.entry(node).or_insert_with(|| leaders.led_by(node));
        let with_term =
            |group: u32| Some(GroupTerm { group, term: *terms.get(group.checked_sub(1)? as usize)? });
        led.iter().filter_map(|group| with_term(group.get())).collect()
    }

    /// Sends a batch of a worker to the leader of its partition.
    pub(crate) fn forward_to_leader(&mut self, batch: Qos0Batch, leaders: &Leaders, peers: &mut Peers) {
        let Qos0Batch { partition, lead, count, bytes, order, .. } = batch;
        if leaders.lead(partition.group()) != lead {
            return count_dropped(&self.shared, Dropped::LeaderMoved, count);
        }
        let Some(leader) = leaders.leader(partition.group()) else {
            return count_dropped(&self.shared, Dropped::NoLeader, count);
        };
        let batch = peer_message::Qos0Batch::new(partition, lead, count, bytes);
        self.forward(
            leader,
            peer_message::Qos0Batch { to_leader: true, dependencies: order.dependencies, ..batch },
            peers,
        );
    }

    /// A batch of another node in the form for workers. One for this node as leader gets the group time `now`; it is
    /// dropped if this node does not lead in its term.
    pub(crate) fn accept(
        &mut self,
        partition: Partition,
        batch: peer_message::Qos0Batch,
        now: u64,
        groups: &Groups,
    ) -> Option<Qos0Batch> {
        let peer_message::Qos0Batch {
            term,
            count,
            records: bytes,
            to_leader,
            stamp,
            terms,
            dependencies,
            ..
        } = batch;
        let order = BatchOrder { dependencies, ..BatchOrder::default() };
        if !to_leader {
            if self.received_terms.0.as_ref() != Some(&terms) {
                // No dispatcher has the term 0.
                let term_of = |group: GroupId| {
                    terms.iter().find(|one| one.group == group.get()).map_or(0, |one| one.term)
                };
                let all = groups.route.all_session_groups().map(term_of).collect();
                self.received_terms = (Some(terms), all);
            }
            let (lead, terms) = (LeaderView::remote(term), Arc::clone(&self.received_terms.1));
            return Some(Qos0Batch {
                partition,
                lead,
                count,
                bytes,
                stamp,
                terms,
                order,
                hashes: Arc::default(),
            });
        }
        let (lead, changes) = (LeaderView::local(term), Some(self.shared.terms_changed()));
        if groups.leaders.lead(partition.group()) != lead {
            count_dropped(&self.shared, Dropped::LeaderMoved, count);
            return None;
        }
        if self.own_terms.0 != changes {
            self.own_terms = (changes, self.shared.terms());
        }
        Some(Qos0Batch {
            partition,
            lead,
            count,
            bytes,
            stamp: now,
            terms: Arc::clone(&self.own_terms.1),
            order,
            hashes: Arc::default(),
        })
    }

    /// Queues a batch for the workers of this node that have subscriptions.
    pub(crate) fn deliver(&self, batch: &Qos0Batch, workers: &mut WorkerQueues) {
        for worker in workers.numbers().filter(|worker| self.shared.is_subscribed(*worker)) {
            if self.shared.has_room(worker) {
                self.shared.add_qos0_bytes(worker, batch.bytes.len());
                workers.send(worker, Event::Qos0(batch.clone()));
            } else {
                count_dropped(&self.shared, Dropped::QueueFull, batch.count);
            }
        }
    }

    /// Whether batches of a partition wait for its feed.
    pub(crate) fn is_waiting(&self, partition: Partition) -> bool {
        self.deferred.get(&partition).is_some_and(|queue| !queue.is_empty())
    }

    /// Number of batches that were ever deferred.
    pub(crate) fn deferred_count(&self) -> u64 {
        self.deferred_count
    }

    /// Whether none of the first `count` of them waits any more.
    pub(crate) fn has_released(&self, count: u64) -> bool {
        self.deferred.values().filter_map(VecDeque::front).all(|first| first.number > count)
    }

    /// Queues the end of a round for another node.
    pub(crate) fn mark(&mut self, node: NodeId, path: Path, point: PathPoint) {
        self.marks.entry(node).or_default().insert(path, point);
    }

    /// The same for the nodes that get a frame anyway, so that they need not ask.
    pub(crate) fn mark_forwards(&mut self, path: Path, point: PathPoint) {
        for node in self.forwards.keys() {
            self.marks.entry(*node).or_default().insert(path, point);
        }
    }

    /// Whether there is room for a batch that would wait for a local replica.
    pub(crate) fn may_wait_for_replica(&self) -> bool {
        self.deferred_bytes < REPLICA_BYTES_MAX
    }

    /// Keeps a batch until the feed of its partition has reached the offset `after`.
    pub(crate) fn defer(&mut self, batch: Qos0Batch, after: u64, now: Duration) {
        if self.deferred_bytes > DEFERRED_BYTES_MAX {
            return count_dropped(&self.shared, Dropped::QueueFull, batch.count);
        }
        self.deferred_bytes += batch.bytes.len();
        self.deferred_count += 1;
        self.deferred.entry(batch.partition).or_default().push_back(DeferredBatch {
            batch,
            after,
            since: now,
            number: self.deferred_count,
        });
    }

    /// Delivers the deferred batches of a partition, up to the first one that `waits` for its offset.
    pub(crate) fn release(
        &mut self,
        partition: Partition,
        waits: impl Fn(u64) -> bool,
        workers: &mut WorkerQueues,
    ) {
        let Some(mut queue) = self.deferred.remove(&partition) else { return };
        let ready = queue.iter().take_while(|deferred| !waits(deferred.after)).count();
        for DeferredBatch { batch, .. } in queue.drain(..ready) {
            self.deferred_bytes -= batch.bytes.len();
            self.deliver(&batch, workers);
        }
        if !queue.is_empty() {
            self.deferred.insert(partition, queue);
        }
    }

    /// Removes the batches that have waited too long. Those of local partitions are delivered, the others dropped.
    pub(crate) fn expire(
        &mut self,
        now: Duration,
        is_local: impl Fn(Partition) -> bool,
        workers: &mut WorkerQueues,
    ) {
        let mut expired = Vec::new();
        for queue in self.deferred.values_mut() {
            let count = queue.partition_point(|deferred| now >= deferred.since + DEFERRED_MAX);
            expired.extend(queue.drain(..count));
        }
        for DeferredBatch { batch, .. } in expired {
            self.deferred_bytes -= batch.bytes.len();
            if is_local(batch.partition) {
                self.deliver(&batch, workers);
            } else {
                count_dropped(&self.shared, Dropped::QueueFull, batch.count);
            }
        }
    }

    /// Queues a batch for another node.
    pub(crate) fn forward(&mut self, node: NodeId, batch: peer_message::Qos0Batch, peers: &mut Peers) {
        let (batches, bytes) = self.forwards.entry(node).or_default();
        *bytes += batch.records.len();
        batches.push(batch);
        if *bytes >= FRAME_BYTES {
            self.flush(peers);
        }
    }

    /// Sends the batches for other nodes.
    pub(crate) fn flush(&mut self, peers: &mut Peers) {
        for node in self.marks.keys() {
            self.forwards.entry(*node).or_default();
        }
        while let Some((node, (batches, _))) = self.forwards.pop_first() {
            let count = batches.iter().map(|batch| batch.count).sum();
            let points = self.marks.remove(&node).unwrap_or_default();
            let marks = points.iter().map(|(path, point)| PathMark::new(*path, *point, 0)).collect();
            let frame = PeerMessageKind::Qos0Batches(peer_message::Qos0Batches { batches, marks });
            if peers.send_on(node, Lane::Qos0, frame).is_ok() {
                peers.traffic.forwarded(Direction::Out, count);
                continue;
            }
            count_dropped(&self.shared, Dropped::QueueFull, count);
            if peers.is_up(node) && !points.is_empty() {
                self.marks.insert(node, points);
            }
        }
    }
}

pub(super) fn count_dropped(shared: &SharedState, reason: Dropped, messages: u32) {
    reason.add(messages);
    shared.totals().add_dropped(reason, messages.into());
}

#[cfg(test)]
mod tests {
    use holdfast_node_base::routing::Routing;
    use holdfast_node_channel::Mailbox;

    use super::*;

    #[test]
    fn qos_0_waits_in_order_for_the_records_that_were_fed_before_it() {
        let (shared, mailbox) =
            (Arc::new(SharedState::new(Routing::new(1, 1), 1, false)), Arc::new(Mailbox::blocking()));
        shared.set_subscribed(0, true);
        let mut workers = WorkerQueues::sample(vec![Arc::clone(&mailbox)]);
        let (mut qos0, partition, lead) =
            (Qos0Exchange::new(shared), Partition::new(0), LeaderView::remote(1));
        for (count, after) in [(1, 5), (2, 0), (3, 9), (4, 9)] {
            let batch = Qos0Batch {
                order: Default::default(),
                partition,
                lead,
                count,
                bytes: "x".into(),
                stamp: 0,
                terms: Arc::default(),
                hashes: Arc::default(),
            };
            qos0.defer(batch, after, DEFERRED_MAX * count);
        }
        let mut released = |next| {
            let mut events = Vec::new();
            qos0.release(partition, |after| next < after, &mut workers);
            workers.flush();
            mailbox.take(&mut events);
            events
        };
        assert!(released(4).is_empty());
        assert!(
            matches!(&released(5)[..], [Event::Qos0(one), Event::Qos0(two)] if (one.count, two.count) == (1, 2))
        );
        assert!(qos0.is_waiting(partition));
        qos0.expire(DEFERRED_MAX * 4, |_| false, &mut workers);
        qos0.expire(DEFERRED_MAX * 5, |_| true, &mut workers);
        let mut events = Vec::new();
        workers.flush();
        mailbox.take(&mut events);
        assert!(matches!(&events[..], [Event::Qos0(late)] if late.count == 4));
        assert!(!qos0.is_waiting(partition) && qos0.deferred_bytes == 0);
    }
}
