//! QoS 0 messages with RETAIN until the log has stored or refused them. Refused ones are delivered all the same, in the order of
//! their connection, although their partitions answer in any order.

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
    /// Keeps a record that is proposed, if it is such a message. Returns whether it is.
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
    use holdfast_codec::Qos;

    use super::*;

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
