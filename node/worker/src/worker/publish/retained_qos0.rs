//! QoS 0 messages with RETAIN for a full partition, until the hub has refused them and deleted the older values. They are delivered
//! all the same, in the order of their connection, although their partitions answer in any order.
//!
//! Invariant: no later message of their connection is sent to be stored before they are routed.

use std::collections::BTreeMap;

use holdfast_node_base::message::{Extension, Order, Record};
use holdfast_node_base::routing::{Partition, Routing};
use holdfast_node_channel::ConnectionKey;

/// Bytes of refused messages that wait for earlier ones, whose partition may have no leader. Further ones are not delivered.
const WAITING_BYTES_MAX: usize = 16 << 20;

/// The messages of one worker.
#[derive(Debug, Default)]
pub(crate) struct RetainedQos0 {
    /// By connection, and number in its order of publishes.
    pending: BTreeMap<(ConnectionKey, u64), PendingMessage>,
    waiting_bytes: usize,
    /// Refused records whose turn has come.
    pub(crate) ready: Vec<(ConnectionKey, Vec<u8>)>,
}

#[derive(Debug)]
struct PendingMessage {
    record: Vec<u8>,
    is_refused: bool,
}

impl RetainedQos0 {
    /// Keeps a record that is sent to be refused, if it is such a message. Returns whether it is.
    #[inline]
    pub(crate) fn keep(&mut self, key: ConnectionKey, number: u64, record: &Record<'_>) -> bool {
        let is_kept = record.is_retained_qos0() && !record.is_copy();
        if is_kept {
            let mut bytes = Vec::new();
            Record { order: Order::default(), extension: Extension::default(), ..*record }.encode(&mut bytes);
            self.pending.insert((key, number), PendingMessage { record: bytes, is_refused: false });
        }
        is_kept
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Whether a message of this connection is kept.
    #[inline]
    pub(crate) fn has(&self, key: ConnectionKey) -> bool {
        !self.is_empty() && self.pending.range((key, 0)..=(key, u64::MAX)).next().is_some()
    }

    /// The partition of each refused message that waits for an earlier one.
    pub(crate) fn waiting_partitions(&self, route: Routing) -> impl Iterator<Item = Partition> {
        // Many messages may be pending while none is refused.
        let candidates = if self.waiting_bytes > 0 { self.pending.values() } else { Default::default() };
        let refused = candidates.filter(|message| message.is_refused);
        refused
            .filter_map(move |message| Some(route.partition_of_slot(Record::decode(&message.record)?.0.slot)))
    }

    /// The log has stored or refused a kept record. Returns false if it is lost, because too many wait.
    pub(crate) fn settle(&mut self, key: ConnectionKey, number: u64, is_refused: bool) -> bool {
        let Some(message) = self.pending.remove(&(key, number)) else { return true };
        let has_room = self.waiting_bytes < WAITING_BYTES_MAX
            || self.pending.range((key, 0)..(key, number)).next().is_none();
        if is_refused && has_room {
            self.waiting_bytes += message.record.len();
            self.pending.insert((key, number), PendingMessage { is_refused, ..message });
        }
        while let Some((&first, PendingMessage { is_refused: true, .. })) =
            self.pending.range((key, 0)..=(key, u64::MAX)).next()
        {
            let PendingMessage { record, .. } = self.pending.remove(&first).expect("it was just found");
            self.waiting_bytes -= record.len();
            self.ready.push((key, record));
        }
        has_room || !is_refused
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use holdfast_codec::{Qos, Version};
    use holdfast_node_base::metrics::Counters;
    use holdfast_node_channel::shared_state::{LeaderView, SharedState};
    use holdfast_node_channel::{Event, Refused, Request};
    use holdfast_node_session::Ack;

    use holdfast_node_context::counters::WorkerCounters;
    use holdfast_node_context::environment::{Outgoing, WorkerContext};

    use super::*;
    use crate::worker::Worker;
    use crate::worker::publish::publisher::AckForm;

    /// A worker of a cluster with one client.
    struct Fixture {
        worker: Worker,
        key: ConnectionKey,
        shared: Arc<SharedState>,
        /// The highest number of a record that was stored or routed.
        last_order: Order,
    }

    impl Fixture {
        fn new() -> Self {
            let route = WorkerContext::sample().route;
            let shared = Arc::new(SharedState::new(route, 1, false));
            route.all_partitions().for_each(|partition| shared.set_lead(partition, LeaderView::remote(5)));
            let context = WorkerContext { shared: Arc::clone(&shared), ..WorkerContext::sample() };
            let mut worker = Worker::new(context, Arc::default(), WorkerCounters::new(Counters::new()));
            let key = worker.conns.add_client("lamp", Version::V5, 0);
            Self { worker, key, shared, last_order: Order::default() }
        }

        fn set_full(&self, topic: &str, is_full: bool) {
            self.shared.set_full(self.shared.route.partition(topic), is_full);
        }

        fn publish(&mut self, topic: &str, qos: Qos) {
            let record = Record { qos, retain: true, ..Record::sample(topic, b"x") };
            let ack = if qos == Qos::AtMostOnce { Ack::None } else { Ack::PubAck };
            let form = AckForm { ack, packet_id: qos as u16 };
            self.worker.publisher.publish_logged(&mut self.worker.conns, self.key, record, form);
        }

        fn refuse(&mut self, topic: &str) {
            let partition = self.shared.route.partition(topic);
            self.worker.event(Event::Settled { partition, count: 1, refused: Some(Refused::Full) });
        }

        /// Ends the turn. Returns what becomes of its records; those that subscribers get in the order of their numbers.
        fn end_turn(&mut self) -> Vec<String> {
            let mut outgoing = Outgoing::new(1);
            self.worker.end_turn(&mut outgoing);
            let mut sent = Vec::new();
            for request in &outgoing.requests {
                let (fate, record) = match request {
                    Request::Publish(batch) if batch.refusals > 0 => {
                        ("refuse", batch.records.records().next())
                    }
                    Request::Publish(batch) => ("store", batch.records.records().next()),
                    Request::Qos0(batch) => ("route", Record::decode(&batch.bytes).map(|(record, _)| record)),
                    _ => continue,
                };
                let record = record.unwrap();
                if fate == "route" {
                    assert!(record.order > self.last_order, "it follows all earlier records");
                }
                sent.push((record.order, format!("{fate} {}", record.topic)));
            }
            sent.sort_by_key(|(order, _)| *order);
            self.last_order = sent.last().map_or(self.last_order, |(order, _)| *order);
            sent.into_iter().map(|(_, fate)| fate).collect()
        }
    }

    #[test]
    fn a_stored_message_waits_until_an_earlier_refused_one_is_routed() {
        for qos in [Qos::AtMostOnce, Qos::AtLeastOnce] {
            for is_closed in [false, true] {
                let mut fixture = Fixture::new();
                fixture.set_full("lamp", true);
                fixture.set_full("a", true);
                fixture.publish("lamp", Qos::AtMostOnce);
                assert_eq!(fixture.end_turn(), ["refuse lamp"]);
                fixture.set_full("lamp", false);
                fixture.set_full("a", false);
                fixture.publish("a", qos);
                if is_closed {
                    fixture.worker.remove(fixture.key);
                }
                assert_eq!(fixture.end_turn(), [""; 0]);
                fixture.refuse("lamp");
                assert_eq!(fixture.end_turn(), ["route lamp", "store a"]);
            }
        }
    }

    #[test]
    fn messages_for_full_partitions_do_not_wait_for_each_other() {
        let mut fixture = Fixture::new();
        for topic in ["lamp", "a"] {
            fixture.set_full(topic, true);
            fixture.publish(topic, Qos::AtMostOnce);
        }
        assert_eq!(fixture.end_turn(), ["refuse lamp", "refuse a"]);
    }

    #[test]
    fn a_refused_message_follows_the_stored_ones_of_a_connection_that_has_ended() {
        let mut fixture = Fixture::new();
        fixture.set_full("lamp", true);
        fixture.publish("a", Qos::AtLeastOnce);
        fixture.publish("lamp", Qos::AtMostOnce);
        fixture.worker.remove(fixture.key);
        assert_eq!(fixture.end_turn(), ["store a", "refuse lamp"]);
        fixture.refuse("lamp");
        assert_eq!(fixture.end_turn(), ["route lamp"]);
    }

    #[test]
    fn refused_messages_wait_only_for_earlier_ones_of_their_connection() {
        let mut kept = RetainedQos0::default();
        let [device, other] = [1, 2].map(ConnectionKey::from_number);
        for (key, number, topic) in
            [(device, 0, "stored"), (device, 1, "a"), (device, 2, "b"), (other, 3, "c")]
        {
            assert!(kept.keep(
                key,
                number,
                &Record { qos: Qos::AtMostOnce, retain: true, ..Record::sample(topic, b"x") }
            ));
        }
        for (key, number) in [(device, 2), (other, 3), (device, 1), (device, 0)] {
            assert!(kept.settle(key, number, number > 0));
        }
        let topics = kept.ready.iter().map(|(_, record)| Record::decode(record).unwrap().0.topic);
        assert_eq!(Vec::from_iter(topics), ["c", "a", "b"]);
        assert!(kept.pending.is_empty() && kept.waiting_bytes == 0);
    }
}
