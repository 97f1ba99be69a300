//! Results of the log that wait for the end of a pause of QoS 0.
//!
//! A refused QoS 0 message with RETAIN is routed when it is settled, and would be dropped while its leader moves. As long as it is
//! unsettled, the later QoS 0 messages of its connection stay behind it.

use std::collections::BTreeMap;

use holdfast_node_base::routing::{Partition, Routing};
use holdfast_node_channel::{Qos0Pause, Refused};

use super::retained_qos0::RetainedQos0;

/// The result for the oldest unsettled records of a partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PublishResult {
    pub(crate) partition: Partition,
    pub(crate) count: u32,
    pub(crate) refused: Option<Refused>,
}

/// The waiting results of one worker. Those of a partition keep their order.
#[derive(Debug, Default)]
pub(crate) struct PausedResults(BTreeMap<Partition, Vec<PublishResult>>);

impl PausedResults {
    /// Keeps a result that might route a message of a paused partition. Returns whether it is kept.
    pub(crate) fn keep(
        &mut self,
        result: PublishResult,
        pause: &Qos0Pause,
        retained: &RetainedQos0,
        route: Routing,
    ) -> bool {
        if pause.partitions.is_empty() {
            return false;
        }
        let is_paused = |partition| pause.partitions.contains(&partition);
        let is_kept = self.0.contains_key(&result.partition)
            || result.refused.is_some() && is_paused(result.partition) && !retained.is_empty()
            // A refused message waits for earlier ones of its connection, so the result of any partition may route it.
            || retained.waiting_partitions(route).any(is_paused);
        if is_kept {
            self.0.entry(result.partition).or_default().push(result);
        }
        is_kept
    }

    /// Removes all results, so that they are handled again under a new notice.
    pub(crate) fn take(&mut self) -> impl Iterator<Item = PublishResult> + use<> {
        std::mem::take(&mut self.0).into_values().flatten()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use holdfast_codec::{Qos, Version};
    use holdfast_node_base::message::Record;
    use holdfast_node_base::metrics::Counters;
    use holdfast_node_channel::shared_state::{LeaderView, SharedState};
    use holdfast_node_channel::{Event, Request};
    use holdfast_node_session::Ack;

    use holdfast_node_context::counters::WorkerCounters;
    use holdfast_node_context::environment::{Outgoing, WorkerContext};

    use super::*;
    use crate::worker::Worker;
    use crate::worker::publish::publisher::AckForm;

    /// A worker of a cluster, whose client has sent a retained QoS 0 message to each topic on full disks. Returns their partitions too.
    fn publish<const N: usize>(topics: [&str; N], is_closed: bool) -> (Worker, [Partition; N]) {
        let route = WorkerContext::sample().route;
        let shared = Arc::new(SharedState::new(route, 1, false));
        route.all_partitions().for_each(|partition| shared.set_lead(partition, LeaderView::remote(5)));
        route.all_partitions().for_each(|partition| shared.set_full(partition, true));
        let context = WorkerContext { shared, ..WorkerContext::sample() };
        let mut worker = Worker::new(context, Arc::default(), WorkerCounters::new(Counters::new()));
        let key = worker.conns.add_client("lamp", Version::V5, 0);
        for topic in topics {
            let record = Record { qos: Qos::AtMostOnce, retain: true, ..Record::sample(topic, b"x") };
            worker.publisher.publish_logged(
                &mut worker.conns,
                key,
                record,
                AckForm { ack: Ack::None, packet_id: 0 },
            );
        }
        if is_closed {
            worker.remove(key);
        }
        worker.end_turn(&mut Outgoing::new(1));
        (worker, topics.map(|topic| route.partition(topic)))
    }

    /// The partitions of the QoS 0 batches that follow from an event.
    fn routed_after(worker: &mut Worker, event: Event) -> Vec<Partition> {
        let mut outgoing = Outgoing::new(1);
        worker.event(event);
        worker.end_turn(&mut outgoing);
        let partition =
            |request| if let Request::Qos0(batch) = request { Some(batch.partition) } else { None };
        outgoing.requests.into_iter().filter_map(partition).collect()
    }

    fn pause(partitions: &[Partition]) -> Event {
        Event::Qos0Pause(Arc::new(Qos0Pause {
            number: 1,
            partitions: partitions.iter().copied().collect(),
            ..Qos0Pause::default()
        }))
    }

    fn refusal(partition: Partition) -> Event {
        Event::Settled { partition, count: 1, refused: Some(Refused::Full) }
    }

    fn commit(partition: Partition) -> Event {
        Event::Settled { partition, count: 1, refused: None }
    }

    #[test]
    fn a_refused_retained_message_is_routed_after_the_pause_of_its_partition() {
        for is_closed in [false, true] {
            let (mut worker, [other, paused, _]) = publish(["a", "lamp", "lamp"], is_closed);
            assert_ne!(other, paused);
            assert_eq!(routed_after(&mut worker, pause(&[paused])), []);
            assert_eq!(routed_after(&mut worker, refusal(other)), [other]);
            let unsettled = worker.publisher.budget.unsettled_bytes_of(paused);
            for event in [refusal(paused), commit(paused), pause(&[paused, other])] {
                assert_eq!(routed_after(&mut worker, event), []);
            }
            assert_eq!(
                worker.publisher.budget.unsettled_bytes_of(paused),
                unsettled,
                "the commit stays behind"
            );
            assert_eq!(routed_after(&mut worker, pause(&[other])), [paused]);
            assert_eq!(worker.publisher.budget.unsettled_bytes_of(paused), 0);
        }
    }

    #[test]
    fn the_commit_of_an_earlier_message_does_not_route_a_refused_one_during_its_pause() {
        let (mut worker, [other, paused]) = publish(["a", "lamp"], false);
        for event in [refusal(paused), pause(&[paused]), commit(other)] {
            assert_eq!(routed_after(&mut worker, event), []);
        }
        assert_eq!(routed_after(&mut worker, pause(&[])), [paused]);
    }
}
