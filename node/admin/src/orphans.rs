//! Ends the durable sessions of removed users and providers. Nobody can read their backlogs, which would fill the disks.
//!
//! Invariant: a session ends only after the row of its owner was read and found gone, and only while it still has that owner.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use holdfast_node_access::{CredentialId, Subject};
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::harm::DurableSession;
use holdfast_node_state::access::AccessKind;
use tokio::time::{Instant, sleep, timeout_at};

use crate::context::removals::Removal;
use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// Time from the start of the node to its first sweep. A sweep checks the sessions of all stored users, so it finds those that
/// an earlier release or a node that has failed left behind.
const FIRST_SWEEP: Duration = Duration::from_secs(15);
/// Time between two sweeps.
const SWEEP_INTERVAL: Duration = Duration::from_secs(6 * 3_600);
/// Pause after a sweep that has failed.
const SWEEP_RETRY: Duration = Duration::from_secs(15);
/// Pause after a search for a removal that has failed.
const RETRY: Duration = Duration::from_secs(1);
/// Sessions that are checked at once.
const CHECKED_MAX: usize = 128;

/// Ends sessions after removals, and sweeps now and then. It never returns.
pub(crate) async fn run(api: Arc<ApiState>) {
    tokio::join!(follow_removals(&api), sweep(&api));
}

async fn sweep(api: &ApiState) {
    sleep(FIRST_SWEEP).await;
    loop {
        // A provider may be stored again, and its sessions were not announced as given up if it has gone by another way.
        let result = end_sessions(api, None, |(kind, _)| *kind == AccessKind::Credential).await;
        sleep(if result.is_ok() { SWEEP_INTERVAL } else { SWEEP_RETRY }).await;
    }
}

async fn follow_removals(api: &ApiState) {
    let mut rows = BTreeSet::new();
    loop {
        if rows.is_empty() {
            api.removals.added().await;
        } else {
            // A new removal ends the pause, so that its request does not wait for it.
            let _ = timeout_at(Instant::now() + RETRY, api.removals.added()).await;
        }
        let mut removals = api.removals.take();
        rows.extend(removals.iter_mut().flat_map(|Removal { rows, .. }| std::mem::take(rows)));
        let user = match rows.first() {
            None => continue,
            Some((AccessKind::Credential, name)) if rows.len() == 1 => {
                CredentialId::from_row_name(name).and_then(|id| id.user).map(String::from)
            }
            Some(_) => None,
        };
        if end_sessions(api, user, |row| rows.contains(row)).await.is_ok() {
            rows.clear();
        }
        removals.iter_mut().for_each(|removal| drop(removal.waiting.take()));
    }
}

/// Checks the sessions whose owners are selected by kind and name of their rows. With `user`, only those of that user name.
async fn end_sessions(
    api: &ApiState,
    user: Option<String>,
    is_selected: impl Fn(&(AccessKind, String)) -> bool,
) -> Result<(), Problem> {
    let mut from = None;
    loop {
        let (sessions, rest) = api.durable_sessions(from, user.clone()).await?;
        let mut selected = Vec::new();
        for session in &sessions {
            selected.extend(
                owner(&session.subject).filter(|(row, _)| is_selected(row)).map(|owner| (session, owner)),
            );
        }
        for part in selected.chunks(CHECKED_MAX) {
            let mut checks = Vec::new();
            for (session, (row, created)) in part {
                checks.push(end_if_gone(api, session, row, *created));
            }
            try_join_all(checks).await?;
        }
        from = rest;
        if from.is_none() {
            return Ok(());
        }
    }
}

/// The row that admits the owner of a session, and for a credential the version with which that began.
fn owner(subject: &str) -> Option<((AccessKind, String), Option<u64>)> {
    if let Some((id, created)) = CredentialId::from_subject(subject) {
        return Some(((AccessKind::Credential, id.row_name()), Some(created)));
    }
    Some(((AccessKind::Provider, Subject::parse(subject).provider()?.to_owned()), None))
}

async fn end_if_gone(
    api: &ApiState,
    DurableSession { client_id, subject, .. }: &DurableSession,
    (kind, name): &(AccessKind, String),
    created: Option<u64>,
) -> Result<(), Problem> {
    let is_gone = match api.row(*kind, name).await? {
        None => true,
        // A user that was added again is another one. One of the password file has version 0, and hides the stored one.
        Some(row) => row.version > 0 && created.is_some_and(|created| created != row.created),
    };
    let end = |reply| Query::EndSession { client_id: client_id.clone(), subject: subject.clone(), reply };
    if is_gone && api.ask(end).await? {
        tracing::debug!(client_id, "ended the session of a removed user");
    }
    Ok(())
}
