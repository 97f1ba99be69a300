//! Admission: the leader of a partition removes repeated messages from proposals, decides which wills are late, and refuses
//! fenced producer epochs.
//!
//! The leader checks each proposal before it appends it, in order, after it has applied the first entry of its own
//! term. Admitted tokens and fences are remembered until they are applied. So all records in the log are valid, and
//! applying them needs no check.

use std::collections::HashSet;

use bytes::Bytes;
use holdfast_log::Body;
use holdfast_node_base::message::{EntryFlags, Record, assemble, records};
use holdfast_node_base::message::{append_dependencies, dependencies};
use prost::Message as _;

use super::late_wills::PendingEntries;
use super::{Command, CommandKind, PartitionState, Settle};
use crate::producer::{HighestEpochs, ProducerEpoch};

/// Tokens, fences and retained messages that are admitted and not applied, in a partition that this node leads.
#[derive(Debug, Default)]
pub struct Admission {
    tokens: HashSet<(u64, u64)>,
    fenced: HighestEpochs,
    entries: PendingEntries,
}

/// The admitted part of a proposal.
#[derive(Debug, PartialEq, Eq)]
pub enum Admitted {
    /// These records are appended. They are the proposal itself if all were admitted.
    Records {
        /// Number of records.
        count: u32,
        /// The payload.
        payload: Bytes,
    },
    /// [`Settle`] is appended instead, so that the proposer is informed after the original messages are committed.
    Nothing,
}

impl Admitted {
    /// The body of the entry.
    pub fn into_body(self) -> Body {
        match self {
            Self::Records { count, payload } => Body::Records { count, bytes: payload },
            Self::Nothing => {
                Body::Command(Command { kind: Some(CommandKind::Settle(Settle {})) }.encode_to_vec().into())
            }
        }
    }
}

impl Admission {
    /// Checks a proposal of `count` records. Plain records are not read.
    pub fn admit(&mut self, state: &PartitionState, count: u32, payload: Bytes) -> Admitted {
        if !is_stateful(&payload) {
            return Admitted::Records { count, payload };
        }
        keep_records(&payload, |record| {
            record.token.is_none_or(|token| !state.is_repeated(token) && self.tokens.insert(token.identity()))
        })
    }

    /// Decides about the marked wills among admitted records, which the caller then appends with this stamp.
    ///
    /// `read_row` gives the applied row of a key, for retained messages that are not in memory. `names_authors`: the feature
    /// level lets a repeat name the publisher of its value.
    pub fn judge_wills(
        &mut self,
        state: &PartitionState,
        stamp: u64,
        mut admitted: Admitted,
        names_authors: bool,
        read_row: impl Fn(&[u8]) -> Option<Bytes>,
    ) -> Admitted {
        if let Admitted::Records { payload, .. } = &admitted
            && EntryFlags::of(payload).contains(EntryFlags::MARKED_WILLS)
        {
            admitted = self.entries.judge(state, stamp, payload, names_authors, read_row);
        }
        if let Admitted::Records { payload, .. } = &admitted {
            self.entries.push(stamp, payload);
        }
        admitted
    }

    /// Whether the records of a producer epoch are refused.
    pub fn is_fenced(&self, state: &PartitionState, producer: ProducerEpoch) -> bool {
        self.fenced.includes(producer) || state.fenced.includes(producer)
    }

    /// Remembers a fence that is appended. It counts from now on. Returns whether it is new.
    pub fn admit_fence(&mut self, state: &PartitionState, producer: ProducerEpoch) -> bool {
        !state.fenced.includes(producer) && self.fenced.raise(producer)
    }

    /// Forgets the oldest admitted entry, which is applied or was not appended.
    pub fn applied(&mut self, payload: &[u8]) {
        self.entries.applied(payload);
        if is_stateful(payload) && !self.tokens.is_empty() {
            for token in records(payload).filter_map(|record| record.token) {
                self.tokens.remove(&token.identity());
            }
        }
    }

    /// Number of pending tokens.
    #[cfg(test)]
    pub(super) fn pending(&self) -> usize {
        self.tokens.len()
    }

    /// Forgets everything, because the leadership has changed. Admitted records are in the log or lost.
    pub fn clear(&mut self) {
        *self = Self::default();
    }
}

fn is_stateful(payload: &[u8]) -> bool {
    payload.first().is_some_and(|byte| EntryFlags::from_byte(*byte).stateful())
}

/// The records of a payload for which `keep` is true. It is called once for each, in order.
pub fn keep_records(payload: &Bytes, mut keep: impl FnMut(&Record<'_>) -> bool) -> Admitted {
    // Usually all records are kept, so the first pass copies nothing.
    let (mut count, mut left_out) = (0, Vec::new());
    for (ordinal, record) in records(payload).enumerate() {
        if keep(&record) {
            count += 1;
        } else {
            left_out.push(ordinal);
        }
    }
    if left_out.is_empty() {
        return Admitted::Records { count, payload: payload.clone() };
    }
    if count == 0 {
        return Admitted::Nothing;
    }
    let mut flags = EntryFlags::of(payload).and(EntryFlags::OWED_LETTERS);
    let mut kept = Vec::with_capacity(payload.len());
    let mut left_out = left_out.into_iter().peekable();
    for (ordinal, record) in records(payload).enumerate() {
        if left_out.next_if_eq(&ordinal).is_none() {
            flags = flags.or(record.entry_flags());
            record.encode(&mut kept);
        }
    }
    let mut kept = assemble(flags, &kept);
    append_dependencies(&mut kept, dependencies(payload));
    Admitted::Records { count, payload: kept.into() }
}
