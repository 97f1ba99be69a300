//! Entries of a group's log, decoded once and shared by all readers.

use bytes::Bytes;

use crate::envelope::{EnvelopeError, Header, Kind, payload_of, verify};
use crate::id::{BootEpoch, GroupId, Index, NodeId, Offset, Proposer, Sequence, Stamp, Term};

/// Immutable entry of a group's log, with its envelope.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The group.
    pub group: GroupId,
    /// Position in the Raft log.
    pub index: Index,
    /// The term in which it was proposed.
    pub term: Term,
    /// Node, boot and sequence number of the proposal.
    pub proposer: Proposer,
    /// Purpose of the entry.
    pub kind: Kind,
    /// The offset of its first record, or of the next record where it has none.
    pub base: Offset,
    /// Number of records; 0 unless `kind` is `Records`.
    pub count: u32,
    /// Group time at which the leader appended the entry. Never lower than that of the entry before.
    pub stamp: Stamp,
    /// The bytes that were proposed.
    pub payload: Bytes,
    /// The whole envelope, `payload` included, as it stands on disk and on the wire.
    pub(crate) envelope: Bytes,
}

impl Entry {
    /// Decodes an envelope that this process has encoded or verified, without checking its checksum.
    pub(crate) fn decode_unchecked(envelope: Bytes) -> Result<Self, EnvelopeError> {
        let header = Header::peek(&envelope)?;
        let payload = payload_of(&envelope);
        Ok(Self {
            group: header.group,
            index: header.index,
            term: header.term,
            proposer: header.proposer,
            kind: header.kind,
            base: header.base,
            count: header.count,
            stamp: header.stamp,
            payload,
            envelope,
        })
    }

    /// Decodes an envelope that comes from a disk or a network, and checks its checksum first.
    pub(crate) fn decode(envelope: Bytes) -> Result<Self, EnvelopeError> {
        verify(&envelope)?;
        Self::decode_unchecked(envelope)
    }

    /// Some consecutive records of a committed entry, for a reader without a replica. It is never stored, and has no
    /// index, term or proposer.
    pub fn excerpt(group: GroupId, base: Offset, count: u32, stamp: Stamp, payload: Bytes) -> Self {
        let proposer = Proposer { node: NodeId::new(0), boot: BootEpoch::new(0), sequence: Sequence::new(0) };
        let (index, term, envelope) = (Index::new(0), Term::new(0), payload.clone());
        Self { group, index, term, proposer, kind: Kind::Records, base, count, stamp, payload, envelope }
    }

    /// The offset after the last record of this entry.
    #[inline]
    pub fn end(&self) -> Offset {
        self.base.after(self.count)
    }

    /// Bytes that this entry takes in the log.
    pub fn bytes(&self) -> u64 {
        self.envelope.len() as u64
    }

    /// The header that the ledger checks.
    pub(crate) fn header(&self) -> Header {
        Header {
            kind: self.kind,
            group: self.group,
            term: self.term,
            index: self.index,
            proposer: self.proposer,
            base: self.base,
            count: self.count,
            stamp: self.stamp,
        }
    }
}
