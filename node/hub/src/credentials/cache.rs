//! Credentials that leaders have sent, and names that have none. The least recently used row gives way.

use std::collections::BTreeMap;

use holdfast_log::GroupId;
use prost::Message;

use super::queries::CredentialRow;

/// Memory of the cache: the rows of some 50,000 clients.
pub(super) const BYTES_MAX: usize = 64 << 20;
/// Memory of a row without its texts.
const ROW_BYTES: usize = 300;

/// Session group and name of a row.
pub(super) type RowKey = (GroupId, String);

/// The cache of one node.
#[derive(Debug, Default)]
pub(super) struct CredentialCache {
    /// Each row with the number of its last use.
    rows: BTreeMap<RowKey, (u64, CredentialRow)>,
    by_use: BTreeMap<u64, RowKey>,
    last_use: u64,
    /// Rows of a group are invalid if their last use is not above this number.
    cleared: BTreeMap<GroupId, u64>,
    bytes: usize,
}

impl CredentialCache {
    pub(super) fn get(&mut self, key: &RowKey) -> Option<&CredentialRow> {
        let cleared = self.cleared.get(&key.0).copied();
        let (used, row) = self.rows.get_mut(key).filter(|(used, _)| Some(*used) > cleared)?;
        let listed = self.by_use.remove(used)?;
        self.last_use += 1;
        *used = self.last_use;
        self.by_use.insert(*used, listed);
        Some(row)
    }

    pub(super) fn insert(&mut self, group: GroupId, row: CredentialRow) {
        let key = (group, row.name.clone());
        self.remove(&key);
        self.last_use += 1;
        self.bytes += memory(&row);
        self.by_use.insert(self.last_use, key.clone());
        self.rows.insert(key, (self.last_use, row));
        while self.bytes > BYTES_MAX
            && let Some((_, oldest)) = self.by_use.pop_first()
        {
            self.remove(&oldest);
        }
    }

    pub(super) fn remove(&mut self, key: &RowKey) {
        if let Some((used, row)) = self.rows.remove(key) {
            self.by_use.remove(&used);
            self.bytes -= memory(&row);
        }
    }

    /// Makes all rows of a group invalid, without a walk over them.
    pub(super) fn clear(&mut self, group: GroupId) {
        self.cleared.insert(group, self.last_use);
    }
}

fn memory(row: &CredentialRow) -> usize {
    ROW_BYTES + row.encoded_len() + 2 * row.name.len()
}
