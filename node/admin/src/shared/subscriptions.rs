//! Shared subscriptions: a list, and their reset to another place in the log.

use std::time::Duration;

use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::{Extension, Json};
use holdfast_node_api::answer::SharedSubscription;
use holdfast_node_api::page::PageAnswer;
use holdfast_node_api::page::PageQuery;
use holdfast_node_api::rights::{OPERATOR, VIEWER};
use holdfast_node_base::cluster_time;
use holdfast_node_base::logged_message::HistoryPosition;
use holdfast_node_channel::history::HistoryRequest;
use holdfast_node_channel::query::{Query, ResetOutcome};
use holdfast_node_state::access::AuditedAction;
use holdfast_node_state::session::record::Position;
use serde::Deserialize;
use tokio::time::Instant;
use utoipa::ToSchema;

use crate::auth::changes::CHANGE_MAX;
use crate::auth::requester::Requester;
use crate::auth::routes::Routes;
use crate::backlog::Backlog;
use crate::context::input::{Body, Id, OnlyPageQuery, Shared, Url, checked_body, checked_id, checked_page};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::monitor::shares::UnreadCount;
use crate::openapi::{Operation, RouteHarm};

/// Time in which a list counts the backlogs.
const COUNT_MAX: Duration = Duration::from_millis(250);

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        list,
        Operation::new(Method::GET, "/api/v1/shared_subscriptions", VIEWER)
            .named("sharedSubscriptions", "Shared subscriptions in the order of their names."),
    );
    routes.add(
        reset,
        Operation::new(Method::POST, "/api/v1/shared_subscriptions/{name}/reset", OPERATOR)
            .harm(RouteHarm::ShareReset)
            .named("resetSharedSubscription", "Moves a shared subscription to another position in the log.")
            .description("`name`: `$share/name/filter`, percent-encoded.")
            .answers(202, "The new position is committed. Messages that members hold stay with them.")
            .fails(400, "The body is invalid.")
            .fails(404, "No such shared subscription.")
            .fails(
                503,
                "No node dispatches it now, or the reset was not committed in time. Send the request again.",
            ),
    );
}

async fn list(
    State(api): Shared,
    url: Url<OnlyPageQuery>,
) -> Result<Json<PageAnswer<SharedSubscription>>, Problem> {
    let found = api.page(checked_page(url)?, |page, reply| Query::SharedSubscriptions { page, reply });
    let mut page = found.await?.unwrap_or_default();
    let deadline = Instant::now() + COUNT_MAX;
    for share in &mut page.items {
        let is_counted = !share.unread.is_empty() && Instant::now() < deadline;
        let count = if is_counted { count_unread(&api, share, deadline).await.ok() } else { None };
        // The last sample may lack the newest messages.
        let sampled =
            || UnreadCount { is_partial: true, ..api.monitor.state().shares.unread(&full_name(share)) };
        count.unwrap_or_else(sampled).complete(share);
    }
    Ok(Json(page.into()))
}

/// Counts the matching messages after the cursor.
pub(super) async fn count_unread(
    api: &ApiState,
    share: &SharedSubscription,
    deadline: Instant,
) -> Result<UnreadCount, Problem> {
    let count = Backlog::of_share(share).find_unread(api, deadline).await?;
    let counted_at = cluster_time::group_time();
    let oldest_seconds = count.oldest.map(|stamp| counted_at.saturating_sub(stamp) / 1_000);
    Ok(UnreadCount { counted_at, messages: count.total, is_partial: count.is_partial, oldest_seconds })
}

pub(crate) fn full_name(share: &SharedSubscription) -> String {
    format!("$share/{}/{}", share.share, share.filter)
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Reset {
    /// `now`, or a start as `holdfast-from` takes it.
    to: String,
}

async fn reset(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    name: Id,
    body: Body<Reset>,
) -> Result<StatusCode, Problem> {
    let share = checked_id(name)?;
    let Reset { to } = checked_body(body)?;
    let next = (0..)
        .zip(reset_offsets(&api, &to).await?.unwrap_or_default())
        .map(|(partition, next)| Position { partition, next })
        .collect();
    api.audit(&requester.author, vec![AuditedAction::new("reset", &share, None)]).await?;
    let asked = share.clone();
    match api.ask_within(CHANGE_MAX, |reply| Query::ResetShare { share: asked, next, reply }).await? {
        ResetOutcome::Sent => Ok(StatusCode::ACCEPTED),
        ResetOutcome::Unknown => {
            let detail = format!("there is no shared subscription \"{share}\"; its name begins with $share/");
            Err(Problem::new(StatusCode::NOT_FOUND, detail))
        }
        ResetOutcome::NoDispatcher => {
            Err(Problem::unavailable("no node dispatches the shared subscription now; try again"))
        }
    }
}

/// The offsets at which a reset continues, one for each partition. `None`: with new messages.
pub(crate) async fn reset_offsets(api: &ApiState, to: &str) -> Result<Option<Vec<u64>>, Problem> {
    if to == "now" {
        return Ok(None);
    }
    let Some(after) = HistoryPosition::parse_start(to, cluster_time::group_time()) else {
        let detail = "`to` must be now, first, a time such as -1h or 2026-12-31T12:00:00Z, or the position of a message";
        return Err(Problem::bad_request(detail.to_owned()));
    };
    api.read(|reply| HistoryRequest::Offsets(after, reply)).await.map(Some)
}

/// The shared subscriptions with a share name.
pub(crate) async fn subscriptions_of(api: &ApiState, name: &str) -> Result<Vec<SharedSubscription>, Problem> {
    find_shares(api, &format!("$share/{name}/"), |share| share.share == name).await
}

/// Some of the shared subscriptions whose full names begin with `prefix`.
pub(crate) async fn find_shares(
    api: &ApiState,
    prefix: &str,
    is_wanted: impl Fn(&SharedSubscription) -> bool,
) -> Result<Vec<SharedSubscription>, Problem> {
    let mut found = Vec::new();
    let mut after = Some(prefix.to_owned());
    while after.as_ref().is_some_and(|last| last.starts_with(prefix)) {
        let page = PageQuery { limit: 1_000, after };
        let page = api.page(page, |page, reply| Query::SharedSubscriptions { page, reply }).await?;
        let page = page.unwrap_or_default();
        found.extend(page.items.into_iter().filter(&is_wanted));
        after = page.next;
    }
    Ok(found)
}
