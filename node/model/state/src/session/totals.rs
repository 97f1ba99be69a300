//! Totals of session groups, which are kept up to date so that they need not be counted.

use super::record::SessionRecord;

/// Totals of a session group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Sessions with a connection.
    pub connected: u64,
    /// Committed subscriptions.
    pub subscriptions: u64,
}

impl Totals {
    /// Subtracts a session.
    pub(super) fn remove(&mut self, record: &SessionRecord) {
        self.connected -= u64::from(record.core.owner.is_some());
        self.subscriptions -= record.subscriptions.len() as u64;
    }
}
