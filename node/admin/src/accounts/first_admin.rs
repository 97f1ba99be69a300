//! The first administrator: created from a password file, or by a command that the log names.

use std::sync::Arc;
use std::time::Duration;

use holdfast_node_api::rights::AdminRole;
use holdfast_node_channel::query::Query;
use holdfast_node_state::access::{AccessKind, Author};

use crate::auth::changes::{document_change, first_administrator};
use crate::auth::requester::{ADMINISTERED, AdministratorDocument};
use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// Name of the administrator that a password file creates.
const NAME: &str = "admin";
/// Interval between two attempts while the node does not serve.
const RETRY: Duration = Duration::from_millis(250);

/// Waits until the node serves. If the cluster has no administrator then, creates one or says in the log how to do it.
/// `is_reachable`: other machines can reach the HTTP server.
pub(crate) async fn create(api: Arc<ApiState>, is_reachable: bool) {
    if api.access.first_password.is_none() && !is_reachable {
        return;
    }
    let mut last = String::new();
    loop {
        match attempt(&api).await {
            Ok(true) => return,
            Ok(false) => {}
            Err(problem) if problem.detail() != last => {
                last = problem.detail().to_owned();
                tracing::warn!("cannot create the administrator `{NAME}` yet: {last}");
            }
            Err(_) => {}
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Returns whether nothing is left to do.
async fn attempt(api: &ApiState) -> Result<bool, Problem> {
    let is_ready = api.ask(|reply| Query::Ready { reply }).await.is_ok_and(|reasons| reasons.is_empty());
    if !is_ready {
        return Ok(false);
    }
    if api.row(AccessKind::Setting, ADMINISTERED).await?.is_some() {
        return Ok(true);
    }
    let Some(password) = api.access.first_password.clone() else {
        tracing::warn!(
            "the cluster has no administrator, so other machines cannot use its admin API; create one on this machine with \
             `holdfast admin add NAME`, and users for MQTT clients with `holdfast role set ROLE --allow '#'` and \
             `holdfast user add NAME --role ROLE`"
        );
        return Ok(true);
    };
    let password = api.access.passwords.hash(password).await?;
    let stored = AdministratorDocument { role: AdminRole::Admin, payloads: true, password };
    let change = document_change(AccessKind::Administrator, NAME, &stored).expecting(Some(0));
    let author = Author { name: "access.admin_password_file".to_owned(), address: String::new() };
    match api.change(Some(&author), vec![change, first_administrator()]).await {
        Ok(_) => tracing::info!(
            "created the administrator `{NAME}` with the password of access.admin_password_file"
        ),
        // Another node was faster.
        Err(problem) if problem.code() == Some("first_admin") => {}
        Err(problem) => return Err(problem),
    }
    Ok(true)
}
