//! Messages and state of a partition. Layout 1 has fences in records and rows, and hashes publishers without a key.
//!
//! Fences concern connections, and none outlives the conversion. So they are left out.

use std::collections::HashMap;

use holdfast_log::{Entry, Kind};
use holdfast_node_base::message::{EntryFlags, Record};
use holdfast_node_state::partition::{CommandKind, Forget, PartitionState};
use prost::Message;

use super::{Rows, StateMachine, change_rows, wire};

/// The new hash of the client id of each session, by its old one. No Local compares them.
pub(super) type Publishers = HashMap<u64, u64>;

/// Flag of an entry that begins with the numbers of records that were left out.
const LEFT_OUT: u8 = 2;
/// Flags of a record with an optional field, and the bytes of that field. The fences follow these.
const FIELDS: [(u8, usize); 2] = [(0x08, 4), (0x10, 24)];
const FENCES: u8 = 0x40;
const FENCE_BYTES: usize = 16;
/// Flags, slot, publisher and epoch of a record.
const HEAD_BYTES: usize = 15;

/// Retained messages and tokens, whose rules have not changed.
pub(super) struct PartitionRows<'a> {
    publishers: &'a Publishers,
    state: PartitionState,
    rows: Rows,
}

impl<'a> PartitionRows<'a> {
    pub(super) fn new(publishers: &'a Publishers) -> Self {
        Self { publishers, state: PartitionState::default(), rows: Rows::new() }
    }

    pub(super) fn into_rows(self) -> Rows {
        self.rows
    }
}

impl StateMachine for PartitionRows<'_> {
    fn load(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        let value = match key.first()? {
            b'f' | b'b' => return Some(()),
            b'r' => {
                let (offset_and_stamp, record) = value.split_at_checked(16)?;
                let mut row = offset_and_stamp.to_vec();
                convert_record(record, self.publishers, &mut row).map(|_| row)?
            }
            _ => value.to_vec(),
        };
        self.state.load(key, &value).then(|| drop(self.rows.insert(key.to_vec(), value)))
    }

    fn apply(&mut self, entry: &Entry) -> Option<()> {
        let (Self { publishers, state, rows }, stamp) = (self, entry.stamp.get());
        if entry.kind == Kind::Records {
            let payload = convert_payload(&entry.payload, publishers)?;
            change_rows(rows, |changes| state.apply(entry.base.get(), stamp, &payload, changes));
        } else if entry.kind == Kind::Command {
            let wire::PartitionCommand { purge, forget } = Message::decode(&*entry.payload).ok()?;
            let incarnations =
                forget.iter().flat_map(|forget| &forget.sessions).map(|ended| ended.incarnation).collect();
            let command = purge.map_or(CommandKind::Forget(Forget { incarnations }), CommandKind::Purge);
            change_rows(rows, |changes| state.command(stamp, command, changes));
        }
        Some(())
    }
}

/// The payload of an entry in today's form, with the same records.
pub(super) fn convert_payload(payload: &[u8], publishers: &Publishers) -> Option<Vec<u8>> {
    let (flags, mut rest) = payload.split_first()?;
    if flags & LEFT_OUT != 0 {
        let (count, numbers) = rest.split_first_chunk()?;
        rest = numbers.get(4 * u32::from_le_bytes(*count) as usize..)?;
    }
    let mut converted = vec![flags & EntryFlags::STATEFUL.get()];
    while !rest.is_empty() {
        rest = convert_record(rest, publishers, &mut converted)?;
    }
    Some(converted)
}

/// Appends the first record of `bytes` to `out`, and returns the others.
fn convert_record<'a>(bytes: &'a [u8], publishers: &Publishers, out: &mut Vec<u8>) -> Option<&'a [u8]> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (body, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    let flags = *body.first()?;
    let optional: usize = FIELDS.iter().filter(|(flag, _)| flags & flag != 0).map(|(_, bytes)| bytes).sum();
    let (head, mut tail) = body.split_at_checked(HEAD_BYTES + optional)?;
    if flags & FENCES != 0 {
        let (count, fences) = tail.split_first_chunk()?;
        tail = fences.get(FENCE_BYTES * usize::from(u16::from_le_bytes(*count))..)?;
    }
    let length = u32::try_from(head.len() + tail.len()).ok()?.to_le_bytes();
    let plain = [&length[..], &[flags & !FENCES], &head[1..], tail].concat();
    let (record, _) = Record::decode(&plain)?;
    Record { publisher: *publishers.get(&record.publisher).unwrap_or(&record.publisher), ..record }
        .encode(out);
    Some(rest)
}

#[cfg(test)]
mod tests {
    use holdfast_node_base::message::records;

    use super::*;

    #[test]
    fn fences_and_the_numbers_of_left_out_records_are_dropped() {
        let head =
            [&[FENCES | 0x08 | 1, 0, 0][..], &7_u64.to_le_bytes(), &[0; 4], &60_u32.to_le_bytes()].concat();
        let body = [&head[..], &[1, 0], &[9; FENCE_BYTES], b"\x01\0tkelp"].concat();
        let old = [&[LEFT_OUT | 1, 1, 0, 0, 0, 5, 0, 0, 0, body.len() as u8, 0, 0, 0][..], &body].concat();
        let new = convert_payload(&old, &[(7, 8)].into()).unwrap();
        let found: Vec<_> = records(&new)
            .map(|record| (record.publisher, record.expiry, record.topic, record.payload))
            .collect();
        assert_eq!(found, [(8, Some(60), "t", &b"kelp"[..])]);
        assert_eq!(convert_payload(&old[..old.len() - 1], &Publishers::new()), None);
    }
}
