//! Frames between two replicas beside Raft's messages: chunks of snapshots, and ranges of entries.
//!
//! | bytes | field |
//! | --- | --- |
//! | 0 | version, 1 |
//! | 1 | 1 snapshot wanted, 2 chunk, 3 done, 4 history wanted, 5 history, 6 entry unreadable |
//! | 2..4 | reserved, 0 |
//! | 4..8 | group, u32 |
//! | 8..16, 16..24 | to and from, replicas, u64 each |
//! | 24..64 | five numbers, u64 each: see `BulkBody` |
//! | 64..68 | number of parts, u32 |
//! | then | per part: length u32, bytes |
//! | n-4..n | CRC-32 of all before, u32 |
//!
//! Integers are little-endian. Each frame is a complete request or answer, so a lost, repeated or late one
//! only costs time. None is much larger than `Config::chunk_bytes`.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::id::{GroupId, Index, NodeId, ReplicaId, Term};

/// Frame from one replica to another. Send it on a separate stream, so that it does not delay Raft's
/// messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bulk {
    pub(crate) group: GroupId,
    pub(crate) to: ReplicaId,
    pub(crate) from: ReplicaId,
    pub(crate) node: Option<NodeId>,
    pub(crate) body: BulkBody,
}

/// Content of a frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum BulkBody {
    /// Requests `count` chunks from `number` on of the snapshot at `index`, or of any snapshot if `index` is
    /// 0. The snapshot must not be below `at_least`.
    SnapshotWanted { at_least: Index, index: Index, number: u32, count: u32 },
    /// One chunk of the snapshot at `index`, which has `chunks` chunks with this `checksum` over all of them.
    SnapshotChunk { index: Index, term: Term, number: u32, chunks: u32, checksum: u32, bytes: Bytes },
    /// Reports that a snapshot is installed, or has failed.
    SnapshotDone { index: Index, success: bool },
    /// Requests the entries of `from..to`, about `bytes` bytes; with `uncommitted` also one that may not be committed.
    HistoryWanted { from: Index, to: Index, bytes: u64, uncommitted: bool },
    /// Entries from `first` on, as they are on disk; `before` is the term of the entry before them. Empty if
    /// all requested entries are cut. `asked` is the first requested entry; `first` is above it only if the
    /// sender has cut the entries between. `is_committed`: the sender knows that they are committed.
    History { asked: Index, first: Index, before: Term, values: Vec<Bytes>, is_committed: bool },
    /// Answers that an entry is damaged or missing on this disk too. Earlier versions drop this frame.
    EntryUnreadable { index: Index },
}

/// Reason why bytes are not a valid frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BulkError {
    /// The bytes end too early.
    #[error("the frame is cut short")]
    Short,
    /// Bytes follow the end of the frame.
    #[error("{0} bytes follow the frame")]
    Long(usize),
    /// A version that this one does not know.
    #[error("unknown frame version {0}")]
    Version(u8),
    /// Kind that this version does not know, or fields that it does not allow.
    #[error("unknown frame kind {0}")]
    Kind(u8),
    /// The frame is damaged.
    #[error("the checksum of the frame is wrong")]
    Checksum,
}

impl Bulk {
    /// The group.
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Node of the receiver, if the sender knows it. `None` in a received frame.
    pub fn node(&self) -> Option<NodeId> {
        self.node
    }

    /// The receiving replica.
    pub fn to(&self) -> ReplicaId {
        self.to
    }

    /// The sending replica.
    pub fn from(&self) -> ReplicaId {
        self.from
    }

    /// Short name of the kind of frame, for counters.
    pub fn kind(&self) -> &'static str {
        match self.body {
            BulkBody::SnapshotWanted { .. } => "snapshot_wanted",
            BulkBody::SnapshotChunk { .. } => "snapshot_chunk",
            BulkBody::SnapshotDone { .. } => "snapshot_done",
            BulkBody::HistoryWanted { .. } => "history_wanted",
            BulkBody::History { .. } => "history",
            BulkBody::EntryUnreadable { .. } => "entry_unreadable",
        }
    }

    /// Bytes of the encoded frame.
    pub fn encoded_len(&self) -> usize {
        let parts: usize = self.body.parts().iter().map(|part| 4 + part.len()).sum();
        FIXED_BYTES + parts + 4
    }

    /// Appends the frame.
    pub fn encode(&self, out: &mut BytesMut) {
        out.reserve(self.encoded_len());
        let start = out.len();
        let (kind, numbers) = self.body.numbers();
        out.put_slice(&[VERSION, kind, 0, 0]);
        out.put_u32_le(self.group.get());
        out.put_u64_le(self.to.get());
        out.put_u64_le(self.from.get());
        numbers.into_iter().for_each(|number| out.put_u64_le(number));
        let parts = self.body.parts();
        out.put_u32_le(length(parts.len()));
        for part in parts {
            out.put_u32_le(length(part.len()));
            out.put_slice(part);
        }
        let sum = crc32fast::hash(&out[start..]);
        out.put_u32_le(sum);
    }

    /// Decodes a frame, and checks its checksum first. Its parts share `bytes`.
    ///
    /// # Errors
    ///
    /// [`BulkError`] if the bytes are damaged, or of another version. The caller drops them.
    pub fn decode(mut bytes: Bytes) -> Result<Self, BulkError> {
        if bytes.len() < FIXED_BYTES + 4 {
            return Err(BulkError::Short);
        }
        if bytes[0] != VERSION {
            return Err(BulkError::Version(bytes[0]));
        }
        let mut sum = bytes.split_off(bytes.len() - 4);
        if crc32fast::hash(&bytes) != sum.get_u32_le() {
            return Err(BulkError::Checksum);
        }
        let kind = bytes[1];
        bytes.advance(4);
        let group = GroupId::new(bytes.get_u32_le());
        let (to, from) = (ReplicaId::new(bytes.get_u64_le()), ReplicaId::new(bytes.get_u64_le()));
        let numbers = std::array::from_fn(|_| bytes.get_u64_le());
        let count = bytes.get_u32_le() as usize;
        let mut parts = Vec::with_capacity(count.min(bytes.len() / 4));
        for _ in 0..count {
            if bytes.len() < 4 {
                return Err(BulkError::Short);
            }
            let size = bytes.get_u32_le() as usize;
            if bytes.len() < size {
                return Err(BulkError::Short);
            }
            parts.push(bytes.split_to(size));
        }
        if !bytes.is_empty() {
            return Err(BulkError::Long(bytes.len()));
        }
        let body = BulkBody::from_parts(kind, numbers, parts).ok_or(BulkError::Kind(kind))?;
        Ok(Self { group, to, from, node: None, body })
    }
}

impl BulkBody {
    fn numbers(&self) -> (u8, [u64; 5]) {
        match *self {
            Self::SnapshotWanted { at_least, index, number, count } => {
                (1, [at_least.get(), index.get(), number.into(), count.into(), 0])
            }
            Self::SnapshotChunk { index, term, number, chunks, checksum, .. } => {
                (2, [index.get(), term.get(), number.into(), chunks.into(), checksum.into()])
            }
            Self::SnapshotDone { index, success } => (3, [index.get(), success.into(), 0, 0, 0]),
            Self::HistoryWanted { from, to, bytes, uncommitted } => {
                (4, [from.get(), to.get(), bytes, uncommitted.into(), 0])
            }
            // Earlier versions send 0, and only what is committed.
            Self::History { asked, first, before, is_committed, .. } => {
                (5, [asked.get(), first.get(), before.get(), (!is_committed).into(), 0])
            }
            Self::EntryUnreadable { index } => (6, [index.get(), 0, 0, 0, 0]),
        }
    }

    fn parts(&self) -> &[Bytes] {
        match self {
            Self::SnapshotChunk { bytes, .. } => std::slice::from_ref(bytes),
            Self::History { values, .. } => values,
            _ => &[],
        }
    }

    fn from_parts(kind: u8, numbers: [u64; 5], mut parts: Vec<Bytes>) -> Option<Self> {
        let [first, second, third, fourth, fifth] = numbers;
        let small = |number: u64| u32::try_from(number).ok();
        let index = Index::new(first);
        match (kind, parts.len()) {
            (1, 0) => {
                let (number, count) = (small(third)?, small(fourth)?);
                Some(Self::SnapshotWanted { at_least: index, index: Index::new(second), number, count })
            }
            (2, 1) => Some(Self::SnapshotChunk {
                index,
                term: Term::new(second),
                number: small(third)?,
                chunks: small(fourth)?,
                checksum: small(fifth)?,
                bytes: parts.pop()?,
            }),
            (3, 0) => Some(Self::SnapshotDone { index, success: second == 1 }),
            (4, 0) => {
                let (to, uncommitted) = (Index::new(second), fourth == 1);
                Some(Self::HistoryWanted { from: index, to, bytes: third, uncommitted })
            }
            (5, _) => Some(Self::History {
                asked: index,
                first: Index::new(second),
                before: Term::new(third),
                values: parts,
                is_committed: fourth == 0,
            }),
            (6, 0) => Some(Self::EntryUnreadable { index }),
            _ => None,
        }
    }
}

fn length(size: usize) -> u32 {
    u32::try_from(size).expect("one frame is far below 4 GiB")
}

const VERSION: u8 = 1;
const FIXED_BYTES: usize = 68;

#[cfg(test)]
mod tests {
    use super::*;

    fn bodies() -> Vec<BulkBody> {
        let (index, term, bytes) = (Index::new(9), Term::new(3), Bytes::from_static(b"chunk"));
        vec![
            BulkBody::SnapshotWanted { at_least: index, index: Index::new(10), number: 1, count: 4 },
            BulkBody::SnapshotChunk {
                index,
                term,
                number: 2,
                chunks: 3,
                checksum: u32::MAX,
                bytes: bytes.clone(),
            },
            BulkBody::SnapshotDone { index, success: true },
            BulkBody::HistoryWanted { from: index, to: Index::new(20), bytes: 1_000, uncommitted: true },
            BulkBody::History {
                asked: index,
                first: index.next(),
                before: term,
                values: vec![bytes.clone(), Bytes::new(), bytes],
                is_committed: false,
            },
            BulkBody::EntryUnreadable { index },
        ]
    }

    fn encoded(body: BulkBody) -> (Bulk, Bytes) {
        let (to, from) = (ReplicaId::new(2), ReplicaId::new(1));
        let bulk = Bulk { group: GroupId::new(7), to, from, node: None, body };
        let mut out = BytesMut::new();
        bulk.encode(&mut out);
        assert_eq!(out.len(), bulk.encoded_len());
        (bulk, out.freeze())
    }

    #[test]
    fn every_frame_round_trips_and_all_damage_is_detected() {
        for body in bodies() {
            let (bulk, bytes) = encoded(body);
            assert_eq!(Bulk::decode(bytes.clone()), Ok(bulk));
            for at in 0..bytes.len() {
                assert!(Bulk::decode(bytes.slice(..at)).is_err(), "cut at {at}");
                let mut bad = bytes.to_vec();
                bad[at] ^= 1;
                assert!(Bulk::decode(bad.into()).is_err(), "byte {at}");
            }
        }
    }

    proptest::proptest! {
        #[test]
        fn no_bytes_panic(bytes in proptest::collection::vec(proptest::num::u8::ANY, 0..200)) {
            let mut signed = vec![VERSION];
            signed.extend(&bytes);
            let sum = crc32fast::hash(&signed);
            signed.extend(sum.to_le_bytes());
            let _either = (Bulk::decode(bytes.into()), Bulk::decode(signed.into()));
        }
    }
}
