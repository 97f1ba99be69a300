//! The intents of sessions that have many, in rows by Packet Identifier. An operation writes only the rows that it changes.
//!
//! Invariant: a Packet Identifier has its intent in the core or in a row, never in both. A record that leaves its group, for a
//! worker or in a reshape, has all intents in its core.

use std::collections::BTreeMap;

use prost::Message;

use super::op::{Intents, Release};
use super::record::{Core, Intent};
use super::{intents, key};
use crate::changes::Changes;

/// Packet Identifiers of one row. It is a part of the stored form.
const ROW_IDS: u32 = 32;

/// The rows of one session group.
#[derive(Debug, Default)]
pub(super) struct IntentRows {
    /// By client id and number of the row. No map and no row is empty.
    sessions: BTreeMap<Box<str>, BTreeMap<u32, IntentRow>>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct IntentRow {
    #[prost(message, repeated, tag = "1")]
    intents: Vec<Intent>,
}

impl IntentRows {
    /// Records new and refused messages of the session with this core.
    pub(super) fn add(&mut self, core: &mut Core, op: &Intents, changes: &mut Changes) {
        let id = &op.client_id;
        let named = op.refused.iter().copied().chain(op.intents.iter().map(|intent| intent.packet_id));
        core.intents.append(&mut self.take(id, named, changes));
        intents::add(core, op);
        if op.core_intents_max > 0 && core.intents.len() > op.core_intents_max as usize {
            self.put(id, std::mem::take(&mut core.intents), changes);
        }
        changes.put(key::core(id), core);
    }

    /// Removes messages of the session with this core.
    pub(super) fn release(&mut self, core: &mut Core, op: &Release, changes: &mut Changes) {
        self.take(&op.client_id, op.packet_ids.iter().copied(), changes);
        let before = core.intents.len() + core.refused.len();
        intents::release(core, &op.packet_ids);
        if core.intents.len() + core.refused.len() < before {
            changes.put(key::core(&op.client_id), core);
        }
    }

    /// Removes the intents with these Packet Identifiers from their rows, and returns them.
    fn take(
        &mut self,
        id: &str,
        packet_ids: impl Iterator<Item = u32>,
        changes: &mut Changes,
    ) -> Vec<Intent> {
        let mut taken = Vec::new();
        let Some(rows) = self.sessions.get_mut(id) else { return taken };
        let mut sorted: Vec<u32> = packet_ids.collect();
        sorted.sort_unstable();
        for of_row in sorted.chunk_by(|one, next| one / ROW_IDS == next / ROW_IDS) {
            let number = of_row[0] / ROW_IDS;
            let Some(row) = rows.get_mut(&number) else { continue };
            let before = taken.len();
            taken
                .extend(row.intents.extract_if(.., |intent| of_row.binary_search(&intent.packet_id).is_ok()));
            if row.intents.is_empty() {
                rows.remove(&number);
                changes.delete(key::intents(id, number));
            } else if taken.len() > before {
                changes.put(key::intents(id, number), row);
            }
        }
        if rows.is_empty() {
            self.sessions.remove(id);
        }
        taken
    }

    fn put(&mut self, id: &str, mut intents: Vec<Intent>, changes: &mut Changes) {
        let rows = self.sessions.entry(id.into()).or_default();
        intents.sort_unstable_by_key(|intent| intent.packet_id);
        for of_row in intents.chunk_by(|one, next| one.packet_id / ROW_IDS == next.packet_id / ROW_IDS) {
            let number = of_row[0].packet_id / ROW_IDS;
            let row = rows.entry(number).or_default();
            row.intents.extend_from_slice(of_row);
            changes.put(key::intents(id, number), row);
        }
    }

    /// Adds the intents of a session's rows to a copy of its core.
    pub(super) fn complete(&self, core: &mut Core) {
        let rows = self.sessions.get(core.client_id.as_str()).into_iter().flat_map(BTreeMap::values);
        core.intents.extend(rows.flat_map(|row| &row.intents));
    }

    /// Removes all rows of a session.
    pub(super) fn remove_session(&mut self, id: &str, changes: &mut Changes) {
        for number in self.sessions.remove(id).into_iter().flat_map(BTreeMap::into_keys) {
            changes.delete(key::intents(id, number));
        }
    }

    /// Adds a stored row. `rest` is its key without the first byte. `None`: it is damaged.
    pub(super) fn load(&mut self, rest: &[u8], value: &[u8]) -> Option<()> {
        let (id, number) = rest.split_last_chunk()?;
        let id = std::str::from_utf8(id.strip_suffix(&[0])?).ok()?;
        let number = u32::from_be_bytes(*number);
        let row = IntentRow::decode(value).ok()?;
        if row.intents.is_empty() || row.intents.iter().any(|intent| intent.packet_id / ROW_IDS != number) {
            return None;
        }
        self.sessions.entry(id.into()).or_default().insert(number, row);
        Some(())
    }
}
