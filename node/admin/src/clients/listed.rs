//! What a list of clients shows beside their sessions: blocks, and the messages that wait.

use std::time::Duration;

use holdfast_node_api::answer::Client;
use holdfast_node_api::page::Page;
use holdfast_node_base::cluster_time;
use holdfast_node_channel::history::MatchCount;
use holdfast_node_channel::query::Query;
use serde::Serialize;
use tokio::time::Instant;
use utoipa::ToSchema;

use super::rates::oldest_seconds;
use crate::backlog::Backlog;
use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// After this time a page begins no further count.
const COUNT_MAX: Duration = Duration::from_millis(500);

/// A session in a list.
#[derive(Serialize, ToSchema)]
#[schema(as = Client)]
pub(super) struct ListedClient {
    #[serde(flatten)]
    client: Client,
    /// Whether a block names its client id or user.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    blocked: bool,
    /// On request: the messages that wait for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) waiting: Option<u64>,
    /// They were not counted, and `waiting` is only an upper bound.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    waiting_is_estimate: bool,
    /// With `waiting`: the age of the oldest waiting message that was found.
    #[serde(skip_serializing_if = "Option::is_none")]
    oldest_waiting_seconds: Option<u64>,
}

pub(super) async fn listed(
    api: &ApiState,
    page: Page<Client>,
    counts: bool,
) -> Result<Page<ListedClient>, Problem> {
    let (policy, began, mut items) =
        (api.ask(|reply| Query::Policy { reply }).await?, Instant::now(), Vec::new());
    for client in page.items {
        let found = match client.backlog {
            0 => Some(MatchCount::default()),
            _ if counts && began.elapsed() < COUNT_MAX => count(api, &client).await,
            _ => None,
        };
        let counted = found.as_ref().filter(|count| !count.is_partial).map(|count| count.total);
        let blocked = policy.as_ref().is_some_and(|policy| {
            policy
                .blocks()
                .name_for(&client.client_id, client.user.as_deref(), None, cluster_time::date())
                .is_some()
        });
        items.push(ListedClient {
            waiting: counts.then(|| counted.unwrap_or(client.backlog)),
            waiting_is_estimate: counts && counted.is_none(),
            oldest_waiting_seconds: found.as_ref().and_then(oldest_seconds),
            blocked,
            client,
        });
    }
    Ok(Page { items, next: page.next })
}

async fn count(api: &ApiState, client: &Client) -> Option<MatchCount> {
    let session = api.session(&client.client_id, None).await.ok()?;
    Backlog::of_session(&session).find_unread(api, Instant::now()).await.ok()
}
