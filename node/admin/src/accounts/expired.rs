//! Deletes the rows of tokens and logins that have expired.
//!
//! Invariant: an expired token drops no delayed message. Such a message needs the row of its token, if that has topic roles.

use std::sync::Arc;

use holdfast_node_api::answer::NodeState;
use holdfast_node_api::page::PageQuery;
use holdfast_node_base::cluster_time::{self, DAY_MS};
use holdfast_node_channel::delayed::ListDelayed;
use holdfast_node_channel::query::delayed::DelayedQuery;
use holdfast_node_channel::query::{AccessDocument, Query};
use holdfast_node_state::access::{AccessChange, AccessKind};
use serde::Deserialize;

use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// Time for which an expired row stays, ms. The clocks may be ahead, and when they are set right it must still be there.
const GRACE: u64 = DAY_MS;
/// Time after which every delayed message is due, ms.
const DELAY_MAX: u64 = 50 * DAY_MS;
/// Rows that one operation deletes.
const DELETED_MAX: usize = 100;

/// The fields of a token or a login that say when it may be deleted.
#[derive(Deserialize)]
struct Lifetime {
    expires: Option<u64>,
    #[serde(default)]
    topic_roles: Vec<String>,
}

/// Deletes what expired a day ago. Only the first node that is alive does it.
pub(crate) async fn delete_old(api: Arc<ApiState>) -> Result<(), Problem> {
    let sample = Arc::clone(&api.monitor.state().sample);
    let first = sample.cluster.nodes.iter().find(|node| node.state == NodeState::Alive);
    if !sample.is_serving || first.is_none_or(|node| node.id != sample.cluster.node_id) {
        return Ok(());
    }
    // The clocks may have jumped since then, in either direction.
    let date_then = cluster_time::date_of(sample.time.saturating_sub(GRACE));
    let date = date_then.min(cluster_time::date().saturating_sub(GRACE));
    for kind in [AccessKind::Token, AccessKind::Login] {
        delete_expired(&api, kind, all_rows(&api, kind).await?, date).await?;
    }
    Ok(())
}

/// Deletes expired tokens at once if there is no room for another one.
///
/// # Errors
/// [`Problem`] if the broker does not answer, or refuses the change.
pub(super) async fn make_room_for_token(api: &ApiState) -> Result<(), Problem> {
    let kind = AccessKind::Token;
    let rows = all_rows(api, kind).await?;
    if rows.len() < kind.rows_max() {
        return Ok(());
    }
    delete_expired(api, kind, rows, cluster_time::date()).await
}

async fn all_rows(api: &ApiState, kind: AccessKind) -> Result<Vec<AccessDocument>, Problem> {
    let mut rows = Vec::new();
    let mut after = None;
    loop {
        let page = PageQuery { limit: kind.rows_max(), after };
        let page = api.ask(|reply| Query::AccessRows { kind, prefix: String::new(), page, reply }).await?;
        rows.extend(page.items);
        after = page.next;
        if after.is_none() {
            return Ok(rows);
        }
    }
}

/// Deletes rows that had expired at `date`, the oldest first.
async fn delete_expired(
    api: &ApiState,
    kind: AccessKind,
    rows: Vec<AccessDocument>,
    date: u64,
) -> Result<(), Problem> {
    let expired = rows.into_iter().filter_map(|row| {
        let Lifetime { expires, topic_roles } = serde_json::from_str(&row.document).ok()?;
        let expires = expires.filter(|expires| *expires <= date)?;
        let may_be_needed = !topic_roles.is_empty() && date - expires < DELAY_MAX;
        Some(ExpiredRow { name: row.name, expires, may_be_needed })
    });
    let mut expired: Vec<ExpiredRow> = expired.collect();
    if expired.iter().any(|row| row.may_be_needed) && has_delayed_messages(api).await? {
        expired.retain(|row| !row.may_be_needed);
    }
    expired.sort_by_key(|row| row.expires);
    // Names are digests of secrets, so none is given again, and no version has to be expected.
    let deletions = expired.into_iter().take(DELETED_MAX).map(|row| AccessChange::new(kind, row.name, None));
    let deletions: Vec<AccessChange> = deletions.collect();
    if !deletions.is_empty() {
        api.change(None, deletions).await?;
    }
    Ok(())
}

struct ExpiredRow {
    name: String,
    expires: u64,
    /// Whether a delayed message of this token may still wait.
    may_be_needed: bool,
}

async fn has_delayed_messages(api: &ApiState) -> Result<bool, Problem> {
    let shared = api.shared().await?;
    // A list without room for an item reads nothing, and says whether it would go on.
    let queries = shared.route.open_partitions().map(|partition| (partition.group(), ListDelayed::default()));
    let queries = queries.collect();
    let lists = api.ask(|reply| Query::Delayed(DelayedQuery::List(queries, reply))).await?;
    Ok(lists.iter().any(|list| list.next.is_some()))
}
