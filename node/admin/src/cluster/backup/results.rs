//! How backups have ended. Only the command knows that, so it tells a node, which writes an audit record, an event and the metric.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::http::{Method, StatusCode};
use holdfast_node_api::backup::BackupResult;
use holdfast_node_api::rights::ADMIN;
use holdfast_node_base::cluster_time::{date, group_time};
use holdfast_node_base::feature::Feature;
use holdfast_node_base::metrics::set_last_backup;
use holdfast_node_state::access::{AccessKind, AccessOp, AuditedAction, Author, LAST_BACKUP};
use serde::{Deserialize, Serialize};

use crate::auth::changes::document_change;
use crate::auth::routes::Routes;
use crate::context::input::{Body, Shared, checked_body};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::monitor::Subject;
use crate::openapi::Operation;

/// The stored setting.
#[derive(Serialize, Deserialize)]
struct LastBackup {
    /// Its end, ms since 1970.
    date: u64,
}

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        record,
        Operation::new(Method::POST, "/api/v1/backup/result", ADMIN)
            .named("recordBackup", "Records how a backup has ended. `holdfast backup` does this last.")
            .answers(204, "It is recorded.")
            .fails(409, "A node runs an earlier release.")
            .fails(429, "Too many changes in this second."),
    );
}

async fn record(
    State(api): Shared,
    Extension(author): Extension<Author>,
    body: Body<BackupResult>,
) -> Result<StatusCode, Problem> {
    let BackupResult { destination, bytes, error } = checked_body(body)?;
    api.require(Feature::BackupResults, "the record of a backup").await?;
    let time = group_time();
    if let Some(error) = error {
        // The event comes first: what has broken the backup may also keep the audit record from being committed.
        api.monitor.state().events.observe(Subject::Backup { time, bytes: None }, time, time);
        api.audit(
            &author,
            vec![AuditedAction::new("backup_failed", &format!("{destination}: {error}"), None)],
        )
        .await?;
        return Ok(StatusCode::NO_CONTENT);
    }
    let changes = vec![document_change(AccessKind::Setting, LAST_BACKUP, &LastBackup { date: date() })];
    let actions = vec![AuditedAction::new("backup", &destination, None)];
    api.propose(AccessOp { changes, author: Some(author), actions }).await?;
    api.monitor.state().events.observe(Subject::Backup { time, bytes: Some(bytes) }, time, time);
    export_last(api).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Shows the time of the last complete backup in the metrics.
pub(crate) async fn export_last(api: Arc<ApiState>) -> Result<(), Problem> {
    if let Some(LastBackup { date }) = api.document(AccessKind::Setting, LAST_BACKUP).await? {
        set_last_backup(date / 1_000);
    }
    Ok(())
}
