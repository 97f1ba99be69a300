//! That backups run, and how they have ended. Only the command knows that, so it tells a node, which stores it.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::http::{Method, StatusCode};
use holdfast_node_api::backup::BackupResult;
use holdfast_node_api::rights::ADMIN;
use holdfast_node_base::cluster_time::{date, group_time};
use holdfast_node_base::metrics::set_last_backup;
use holdfast_node_state::access::{AccessKind, AccessOp, AuditedAction, Author, LAST_BACKUP};
use serde::Deserialize;
use utoipa::IntoParams;

use super::attempts;
use super::status::LastBackup;
use crate::auth::changes::document_change;
use crate::auth::routes::Routes;
use crate::context::input::{Body, Id, Shared, Url, checked, checked_body, checked_id};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::monitor::Subject;
use crate::openapi::{Operation, RouteHarm};

/// Bytes of the id of an attempt, at most.
const ID_BYTES_MAX: usize = 64;

/// Unknown parameters are ignored, as they were before this route had any.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct ResultQuery {
    /// The id with which the backup has reported that it runs.
    attempt: Option<String>,
}

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        renew,
        Operation::new(Method::PUT, "/api/v1/backup/attempts/{attempt}", ADMIN).harm(RouteHarm::None)
            .named(
                "renewBackupAttempt",
                "Reports that a backup runs. It counts as failed if neither this request nor its result follows within 30 seconds.",
            )
            .answers(204, "It is recorded.")
            .fails(429, "Too many changes in this second."),
    );
    routes.add(
        record,
        Operation::new(Method::POST, "/api/v1/backup/result", ADMIN)
            .harm(RouteHarm::None)
            .named("recordBackup", "Records how a backup has ended. `holdfast backup` does this last.")
            .answers(204, "It is recorded.")
            .fails(429, "Too many changes in this second."),
    );
}

fn checked_attempt(id: String) -> Result<String, Problem> {
    if (1..=ID_BYTES_MAX).contains(&id.len()) {
        return Ok(id);
    }
    Err(Problem::bad_request(format!("the id of an attempt has from 1 to {ID_BYTES_MAX} bytes")))
}

async fn renew(State(api): Shared, id: Id) -> Result<StatusCode, Problem> {
    let id = checked_attempt(checked_id(id)?)?;
    attempts::update(&api, |attempts| attempts.renew(&id, group_time())).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn end_attempt(api: &ApiState, id: Option<&str>, is_complete: bool) -> Result<(), Problem> {
    attempts::update(api, |attempts| attempts.end(id, is_complete, group_time())).await
}

async fn record(
    State(api): Shared,
    Extension(author): Extension<Author>,
    url: Url<ResultQuery>,
    body: Body<BackupResult>,
) -> Result<StatusCode, Problem> {
    let BackupResult { destination, bytes, error } = checked_body(body)?;
    let attempt = checked(url)?.attempt.map(checked_attempt).transpose()?;
    let time = group_time();
    if let Some(error) = error {
        // The event comes first: what has broken the backup may also keep the audit record from being committed.
        api.monitor.state().events.observe(Subject::Backup { time, bytes: None }, time, time);
        end_attempt(&api, attempt.as_deref(), false).await?;
        api.audit(
            &author,
            vec![AuditedAction::new("backup_failed", &format!("{destination}: {error}"), None)],
        )
        .await?;
        return Ok(StatusCode::NO_CONTENT);
    }
    end_attempt(&api, attempt.as_deref(), true).await?;
    let changes = vec![document_change(AccessKind::Setting, LAST_BACKUP, &LastBackup { date: date() })];
    let actions = vec![AuditedAction::new("backup", &destination, None)];
    api.propose(AccessOp { changes, author: Some(author), actions, ..AccessOp::default() }).await?;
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
