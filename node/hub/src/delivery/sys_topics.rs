//! The `$SYS` topics at the hub: reports of this node for the others, and values for the subscribers here.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_log::NodeId;
use holdfast_node_base::metrics::Count;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_channel::sys_topics::{Report, Sample, SysTopics, page};
use holdfast_node_channel::{Event, RetainedHit, RetainedPage, RetainedPosition, RetainedScan};
use holdfast_node_time::Now;

use crate::groups::table::Groups;
use crate::worker_queues::WorkerQueues;

/// Values of the `$SYS` topics, and the counters of this node that they are computed from.
pub(crate) struct SysTopicsPublisher {
    topics: SysTopics,
    shared: Arc<SharedState>,
}

impl SysTopicsPublisher {
    pub(crate) fn new(topics: SysTopics, shared: Arc<SharedState>) -> Self {
        Self { topics, shared }
    }

    /// The report of this node for the other nodes, which get it once a second. `boot`: the boot epoch, if there is
    /// one.
    pub(crate) fn report(&mut self, boot: Option<u64>, now: Now, groups: &mut Groups) -> Report {
        let totals = self.shared.totals();
        for group in groups.route.all_session_groups() {
            let expired = groups.machines.take_expired(group);
            // The sessions expire on every replica, and only the leader counts them.
            if groups.leads(group) {
                totals.add(Count::SessionsExpired, expired);
            }
        }
        let sample = Sample {
            boot: boot.unwrap_or(0),
            counts: totals.counts(),
            clients: totals.clients(),
            unrecorded_subscriptions: totals.unrecorded_subscriptions(),
        };
        self.topics.sample(&sample, now.monotonic)
    }

    /// Notes the report of another node.
    pub(crate) fn receive(&mut self, from: NodeId, report: Report, now: Now) {
        self.topics.receive(from.get(), report, now.monotonic);
    }

    /// Sends new values to the workers with subscribers, once in each interval. Without subscribers nothing is
    /// computed.
    pub(crate) fn publish_if_due(&mut self, now: Now, groups: &Groups, workers: &mut WorkerQueues) {
        if !self.topics.is_due(now.monotonic) {
            return;
        }
        let readers: Vec<u32> =
            workers.numbers().filter(|worker| self.shared.reads_sys_topics(*worker)).collect();
        if readers.is_empty() {
            return;
        }
        let values = self.topics.compute(&groups.stored(), now.monotonic);
        for worker in readers {
            workers.send(worker, Event::SysTopics(Arc::clone(&values)));
        }
    }

    /// The current values for a new subscription, in the form of retained messages.
    pub(crate) fn page(&mut self, scan: &RetainedScan, now: Now, groups: &Groups) -> RetainedPage {
        let (connection, tag) = (scan.from.connection, scan.from.tag);
        if !self.topics.enabled() {
            return RetainedPage { connection, tag, hits: Vec::new(), next: None, charge: None };
        }
        let recent = self.topics.values(now.monotonic);
        let values = recent.unwrap_or_else(|| self.topics.compute(&groups.stored(), now.monotonic));
        let (values, next) = page(&values, &scan.filter, &scan.after.topic, scan.hits_max);
        let hits = values.into_iter().map(|value| {
            let mut record = Vec::new();
            value.record().encode(&mut record);
            // The values are in no partition. They are sent at QoS 0, which needs no position in a log.
            RetainedHit {
                partition: Partition::new(0),
                offset: 0,
                stamp: now.group,
                record: Bytes::from(record),
            }
        });
        let next =
            next.map(|topic| RetainedPosition { partition: scan.after.partition, topic: topic.to_owned() });
        RetainedPage { connection, tag, hits: hits.collect(), next, charge: None }
    }
}
