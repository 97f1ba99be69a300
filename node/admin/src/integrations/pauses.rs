//! Integrations that Holdfast has paused by itself, and the findings about them.

use holdfast_node_api::findings::Finding;
use holdfast_node_api::format::listed;
use holdfast_node_integration::row::{IntegrationRow, PauseCause};
use holdfast_node_state::access::AccessChange;

use super::rows::{KIND, StoredIntegration, all};
use crate::auth::changes::document_change;
use crate::context::state::ApiState;
use crate::findings::FindingCode;

/// The change that pauses an integration.
pub(super) fn pause(stored: &StoredIntegration, cause: PauseCause) -> AccessChange {
    // A republish integration would take the new version for new settings, and store its outputs again.
    let unchanged_since = Some(stored.row.unchanged_since.unwrap_or(stored.version));
    let row = IntegrationRow { paused: true, paused_by: Some(cause), unchanged_since, ..stored.row.clone() };
    document_change(KIND, &stored.name, &row).expecting(Some(stored.version))
}

/// The cause as the `reason` of a status.
pub(super) fn reason(cause: PauseCause) -> &'static str {
    match cause {
        PauseCause::Restore => "the cluster was restored from a backup",
        PauseCause::MissingFile => {
            "its file in integrations.dir is missing, and it has a backlog or dead letters"
        }
    }
}

fn advice(cause: PauseCause) -> &'static str {
    match cause {
        PauseCause::Restore => {
            "If this cluster replaces the old one, run `holdfast integration resume --all`. In a trial, leave them paused: they have the targets of the live cluster."
        }
        PauseCause::MissingFile => {
            "Put the file back, and the integration continues. To give up its backlog and dead letters, run `holdfast integration remove NAME`."
        }
    }
}

/// One finding for each cause. A node without the meta group has none.
pub(crate) async fn pause_findings(api: &ApiState) -> Vec<Finding> {
    let rows = all(api).await.unwrap_or_default();
    let finding = |cause| {
        let paused = rows.iter().filter(|stored| stored.row.paused_by == Some(cause));
        let names: Vec<String> = paused.map(|stored| stored.name.clone()).collect();
        let first = names.first()?.clone();
        let subject = match names.len() {
            1 => format!("Integration {first} is"),
            _ => format!("Integrations {} are", listed(&names)),
        };
        let why = match cause {
            PauseCause::Restore => "since the restore of a backup",
            PauseCause::MissingFile => "with undelivered messages and without a file in integrations.dir",
        };
        Some(FindingCode::IntegrationPaused.with_advice(
            first,
            format!("{subject} paused {why}."),
            advice(cause),
        ))
    };
    [PauseCause::Restore, PauseCause::MissingFile].into_iter().filter_map(finding).collect()
}
