//! Ends the metric series of what operators have removed.

use holdfast_node_access::{DEFAULT_PROVIDER, PASSWORD_FILE};
use holdfast_node_base::metrics::{SeriesOwner, retain_series};
use holdfast_node_state::access::{AccessKind, AccessTable};

/// Ends the series whose owner has no row. A worker may still count after the removal, so this is repeated.
pub fn end_removed_series(table: &AccessTable) {
    retain_series(|owner, name| {
        let kind = match owner {
            SeriesOwner::Integration => AccessKind::Integration,
            SeriesOwner::Provider if [DEFAULT_PROVIDER, PASSWORD_FILE].contains(&name) => return true,
            SeriesOwner::Provider => AccessKind::Provider,
            SeriesOwner::TopicRule => AccessKind::TopicRule,
            SeriesOwner::View => AccessKind::View,
        };
        table.get(kind, name).is_some()
    });
}
