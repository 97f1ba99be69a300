//! Runs: the messages of one turn between a dispatcher and one member. The names travel once, and the hubs pass the rest on as bytes.
//!
//! A run only saves work. Choice, window and failures concern each of its messages alone.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_log::GroupId;
use holdfast_node_base::message::{EntryFlags, Excerpt, Record};
use holdfast_node_base::routing::Routing;
use holdfast_node_state::session::record::Owner;

use crate::ConnectionKey;
use crate::assign::{Assign, AssignedMessage};

/// Partition and offset, little endian.
const POSITION_BYTES: usize = 10;

/// Messages for a member, in its worker. The first fields are those of an [`Assign`].
#[derive(Debug)]
pub struct AssignRun {
    /// The member's connection.
    pub connection: ConnectionKey,
    /// `$share/name/filter`.
    pub share: Arc<str>,
    /// Its session group.
    pub group: GroupId,
    /// What the member has to know of the dispatcher and the subscription.
    pub terms: RunTerms,
    /// Stored messages from a dispatcher of this node.
    pub stored: Vec<AssignedMessage>,
    /// Any others. A run has only one of both kinds.
    pub encoded: EncodedRun,
}

/// Messages for a member on another node.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ShareAssignRun {
    /// The member's connection.
    #[prost(message, required, tag = "1")]
    pub owner: Owner,
    /// `$share/name/filter`.
    #[prost(string, tag = "2")]
    pub share: String,
    /// As [`AssignRun::terms`].
    #[prost(message, required, tag = "3")]
    pub terms: RunTerms,
    /// The messages.
    #[prost(message, required, tag = "4")]
    pub encoded: EncodedRun,
}

/// What all messages of a run have in common.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct RunTerms {
    /// Term of the dispatcher.
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// Subscription options byte of the member.
    #[prost(uint32, tag = "2")]
    pub options: u32,
    /// Subscription Identifier, 0: none.
    #[prost(uint32, tag = "3")]
    pub id: u32,
    /// As [`Assign::is_keyed`].
    #[prost(bool, tag = "4")]
    pub is_keyed: bool,
    /// Whether the messages are not in the log.
    #[prost(bool, tag = "5")]
    pub is_qos0: bool,
    /// Whether their records travel with them, unless a link is full.
    #[prost(bool, tag = "6")]
    pub has_records: bool,
}

/// Messages as bytes.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct EncodedRun {
    /// Those of stored messages.
    #[prost(message, required, tag = "1")]
    pub positions: RunPositions,
    /// For each message its group time in eight bytes, the flags of an entry, and its record. Empty: the member reads the log.
    #[prost(bytes = "vec", tag = "2")]
    pub records: Vec<u8>,
    /// Number of these records.
    #[prost(uint32, tag = "3")]
    pub count: u32,
}

/// Positions in the log.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RunPositions {
    #[prost(bytes = "vec", tag = "1")]
    bytes: Vec<u8>,
}

/// A member has acknowledged messages of QoS 1.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ShareDoneRun {
    /// `$share/name/filter`.
    #[prost(string, tag = "1")]
    pub share: String,
    /// Client Identifier.
    #[prost(string, tag = "2")]
    pub client_id: String,
    /// Term of the dispatcher.
    #[prost(uint64, tag = "3")]
    pub term: u64,
    /// The messages.
    #[prost(message, required, tag = "4")]
    pub positions: RunPositions,
}

impl RunPositions {
    /// Appends a partition and an offset.
    #[inline]
    pub fn push(&mut self, (partition, offset): (u16, u64)) {
        self.bytes.extend_from_slice(&partition.to_le_bytes());
        self.bytes.extend_from_slice(&offset.to_le_bytes());
    }

    /// Partition and offset of each.
    #[inline]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (u16, u64)> {
        let (positions, _) = self.bytes.as_chunks::<POSITION_BYTES>();
        positions
            .iter()
            .map(|[low, high, offset @ ..]| (u16::from_le_bytes([*low, *high]), u64::from_le_bytes(*offset)))
    }
}

impl EncodedRun {
    /// Appends a record that was stored or routed at the group time `stamp`.
    #[inline]
    pub fn push_record(&mut self, record: &Record<'_>, stamp: u64) {
        self.records.extend_from_slice(&stamp.to_le_bytes());
        self.records.push(EntryFlags::default().get());
        record.encode(&mut self.records);
        self.count += 1;
    }

    /// Its size, about.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.positions.bytes.len() + self.records.len()
    }
}

/// Takes the first message of [`EncodedRun::records`]: its group time, and its record as the payload of an entry.
fn take_record(records: &mut Bytes) -> Option<(u64, Bytes)> {
    let (stamp, payload) = records.split_first_chunk()?;
    let stamp = u64::from_le_bytes(*stamp);
    // The bytes of another node may be anything.
    let (_, rest) = Record::decode(payload.get(1..)?)?;
    let message = records.split_to(records.len() - rest.len());
    Some((stamp, message.slice(size_of::<u64>()..)))
}

impl AssignRun {
    /// Its messages, in order.
    pub fn into_assignments(self, route: Routing) -> impl Iterator<Item = Box<Assign>> {
        let Self { connection, share, group, terms, stored: mut bodies, encoded } = self;
        let mut records = Bytes::from(encoded.records);
        while terms.is_qos0
            && let Some((stamp, payload)) = take_record(&mut records)
        {
            bodies.push(AssignedMessage::Qos0 { record: payload[1..].to_vec(), stamp });
        }
        for (partition, offset) in encoded.positions.iter() {
            let record = take_record(&mut records);
            let Some(partition) = route.numbered(partition.into()) else { continue };
            let excerpt =
                record.map(|(stamp, payload)| Excerpt { base: offset, stamp, payload, proposer: Vec::new() });
            let entry = excerpt.and_then(|excerpt| excerpt.into_entry(partition.group()));
            bodies.push(AssignedMessage::Log { partition, offset, entry, reading: false });
        }
        let RunTerms { term, options, id, is_keyed, .. } = terms;
        bodies.into_iter().map(move |body| {
            Box::new(Assign {
                connection,
                share: Arc::clone(&share),
                group,
                term,
                options,
                id,
                body,
                is_keyed,
                alone_ms: 0,
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use holdfast_node_base::message::records;

    use super::*;

    /// The offset of a message, with its group time and payload if it has them.
    type Decoded = (u64, Option<(u64, Vec<u8>)>);

    /// The messages that the member gets.
    fn decoded(encoded: EncodedRun, is_qos0: bool) -> Vec<Decoded> {
        let run = AssignRun {
            connection: ConnectionKey::from_number(1),
            share: "$share/crew/a".into(),
            group: GroupId::new(1),
            terms: RunTerms { is_qos0, ..RunTerms::default() },
            stored: Vec::new(),
            encoded,
        };
        let describe = |assign: Box<Assign>| match assign.body {
            AssignedMessage::Qos0 { record, stamp } => {
                (0, Some((stamp, Record::decode(&record).unwrap().0.payload.to_vec())))
            }
            AssignedMessage::Log { offset, entry, .. } => (
                offset,
                entry.map(|entry| {
                    (entry.stamp.get(), records(&entry.payload).next().unwrap().payload.to_vec())
                }),
            ),
        };
        run.into_assignments(Routing::new(2, 1)).map(describe).collect()
    }

    #[test]
    fn a_run_gives_its_messages_in_order_and_a_damaged_record_is_read_from_the_log() {
        let mut run = EncodedRun::default();
        run.push_record(&Record::sample("a", b"x"), 70);
        run.push_record(&Record::sample("a", b"yz"), 80);
        let [first, second] =
            [(70, "x"), (80, "yz")].map(|(stamp, payload)| Some((stamp, payload.as_bytes().to_vec())));
        assert_eq!(decoded(run.clone(), true), [(0, first.clone()), (0, second.clone())]);
        run.positions.push((1, 7));
        run.positions.push((0, 1 << 40));
        assert_eq!(decoded(run.clone(), false), [(7, first.clone()), (1 << 40, second)]);
        run.records.pop();
        assert_eq!(decoded(run, false), [(7, first), (1 << 40, None)]);
    }
}
