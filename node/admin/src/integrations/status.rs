//! The status of integrations. Each node reports its own runs, so counts and errors outlast a move of the runner.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use axum::extract::State;
use axum::http::Method;
use axum::{Extension, Json};
use futures_util::future::join_all;
use holdfast_node_api::answer::Time;
use holdfast_node_api::page::{Page, PageAnswer};
use holdfast_node_api::rights::{Least, VIEWER};
use holdfast_node_base::cluster_time;
use holdfast_node_base::metrics::{IntegrationState, MessageResult};
use holdfast_node_base::topic::DEAD_LETTERS;
use holdfast_node_channel::query::nodes::NodeAnswers;
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_integration::row::{IntegrationRow, MessagePosition, PauseCause};
use holdfast_node_integration::settings::IntegrationSettings;
use holdfast_node_integration::status::{ERRORS_MAX, GAPS_MAX, IntegrationLag, RecentError, Status};
use serde::Serialize;
use serde_json::Value;
use tokio::time::{Instant, timeout};
use utoipa::ToSchema;

use super::pauses;
use super::restored::wait_until_paused;
use super::rows::{AddedFields, StoredIntegration, all, existing};
use crate::auth::requester::Requester;
use crate::auth::routes::Routes;
use crate::backlog::{Backlog, MessageCount};
use crate::context::input::{Id, Shared, checked_id};
use crate::context::nodes::NodeQuestion;
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::openapi::Operation;

/// Time in which a backlog is counted.
const COUNT_MAX: Duration = Duration::from_millis(400);

/// The answers of the nodes: the status of each integration by its name.
type Answers = NodeAnswers<BTreeMap<String, Status>>;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        list,
        Operation::new(Method::GET, "/api/v1/integrations", VIEWER)
            .named("integrations", "All integrations with their status."),
    );
    routes.add(
        get,
        Operation::new(Method::GET, "/api/v1/integrations/{name}/status", VIEWER)
            .named("integrationStatus", "State, lag and last errors.")
            .fails(404, "No such integration."),
    );
}

/// An integration in the list of all.
#[derive(Serialize, ToSchema)]
pub(super) struct IntegrationSummary {
    #[serde(flatten)]
    added: AddedFields,
    #[schema(required)]
    kind: Option<String>,
    topics: Vec<String>,
    status: IntegrationStatus,
}

/// The status of an integration, merged from all nodes.
#[derive(Serialize, ToSchema)]
pub(super) struct IntegrationStatus {
    state: IntegrationState,
    /// Why messages wait.
    #[schema(required)]
    reason: Option<String>,
    /// Why it delivers nothing although it runs: its last ten messages or more have become dead letters.
    #[schema(required)]
    refusal: Option<String>,
    /// Why it is paused. It is omitted if an operator has paused it.
    #[serde(skip_serializing_if = "Option::is_none")]
    paused_by: Option<PauseCause>,
    /// The node that runs it.
    #[schema(required)]
    node: Option<u64>,
    #[schema(required)]
    epoch: Option<u64>,
    lag: ShownLag,
    /// Delivered messages per second.
    rate: u64,
    /// The same over the last ten seconds, with its fraction.
    mean_rate: f64,
    #[schema(required)]
    next_attempt: Option<Time>,
    /// The oldest unfinished message.
    #[schema(required)]
    oldest: Option<MessagePosition>,
    messages: MessageCounts,
    /// Dead letters that nobody has retried, discarded or taken. They outlast a restart.
    owed_dead_letters: u64,
    /// Messages for which `when` has failed with an error. They also count as skipped or as dead letters.
    when_errors: u64,
    gaps: Vec<ShownGap>,
    /// The newest first.
    errors: Vec<ShownError>,
    /// Nodes that did not respond, so that their counts, gaps and errors are missing.
    missing_nodes: Vec<u64>,
}

/// The messages that wait for an integration.
#[derive(Serialize, ToSchema)]
#[schema(as = IntegrationLag)]
struct ShownLag {
    /// Messages in progress, plus those after the cursor that match a filter.
    messages: u64,
    /// Whether there may be more, because the count has ended early or a leader does not respond.
    messages_are_more: bool,
    /// Approximate size of the log from the oldest of these messages on, in bytes.
    bytes: u64,
    /// Approximate age of the oldest of these messages.
    seconds: u64,
}

/// Finished messages by their result, since each node has started.
#[derive(Serialize, ToSchema)]
struct MessageCounts {
    delivered: u64,
    dead_letter: u64,
    skipped: u64,
    expired: u64,
    lost: u64,
}

/// Offsets that the log no longer had.
#[derive(Serialize, ToSchema)]
#[schema(as = IntegrationGap)]
struct ShownGap {
    partition: u16,
    from: u64,
    /// The offset after the last lost one.
    to: u64,
    time: Time,
}

/// An error of the target, and how often one node has seen it.
#[derive(Serialize, ToSchema)]
#[schema(as = IntegrationError)]
struct ShownError {
    node: u64,
    error: String,
    #[schema(required)]
    status: Option<u16>,
    /// Only with the permission `payloads`.
    #[schema(required)]
    body: Option<String>,
    count: u64,
    first: Time,
    last: Time,
}

async fn list(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
) -> Result<Json<PageAnswer<IntegrationSummary>>, Problem> {
    wait_until_paused(&api).await?;
    let rows = all(&api).await?;
    if rows.is_empty() {
        return Ok(Json(Page::default().into()));
    }
    let answers = api.ask_nodes(NodeQuestion::IntegrationStatus, None).await?;
    let shared = api.shared().await?;
    let mut statuses = Vec::new();
    for stored in &rows {
        statuses.push(merge(&api, &shared, stored, &answers, &requester));
    }
    let statuses = join_all(statuses).await;
    let items = rows.iter().zip(statuses).map(|(stored, status)| {
        let filters = IntegrationSettings::parse(&stored.row.settings).map(|settings| settings.filters);
        IntegrationSummary {
            added: stored.added_fields(),
            kind: stored.row.settings.get("kind").and_then(Value::as_str).map(str::to_owned),
            topics: filters.into_iter().flatten().map(|(filter, _)| filter).collect(),
            status,
        }
    });
    Ok(Json(Page { items: items.collect(), next: None }.into()))
}

async fn get(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    id: Id,
) -> Result<Json<IntegrationStatus>, Problem> {
    let stored = existing(&api, &checked_id(id)?).await?;
    let found = api.ask_nodes(NodeQuestion::IntegrationStatus, Some(stored.name.clone())).await?;
    let shared = api.shared().await?;
    Ok(Json(merge(&api, &shared, &stored, &found, &requester).await))
}

/// The node that runs an integration now.
pub(super) async fn running_node(api: &ApiState, name: &str) -> Result<Option<u64>, Problem> {
    let Answers { answers, .. } =
        api.ask_nodes(NodeQuestion::IntegrationStatus, Some(name.to_owned())).await?;
    let runs =
        answers.iter().filter_map(|(node, all)| Some((all.get(name)?.progress.as_ref()?.epoch, *node)));
    Ok(runs.max().map(|(_, node)| node))
}

async fn merge(
    api: &ApiState,
    shared: &SharedState,
    stored: &StoredIntegration,
    NodeAnswers { answers, missing }: &Answers,
    requester: &Requester,
) -> IntegrationStatus {
    let nodes = || answers.iter().filter_map(|(node, all)| Some((*node, all.get(&stored.name)?)));
    let leaders = nodes().filter_map(|(node, status)| Some((node, status, status.progress.as_ref()?)));
    let leader = leaders.max_by_key(|(_, _, progress)| progress.epoch);
    let progress = leader.map(|(_, _, progress)| progress);
    let state = match progress {
        _ if stored.row.paused => IntegrationState::Paused,
        Some(progress) => progress.state,
        None => IntegrationState::NoLeader,
    };
    let waits = matches!(state, IntegrationState::Retrying | IntegrationState::Misconfigured);
    let waiting = leader.and_then(|(_, status, _)| status.waiting.as_ref()).filter(|_| waits);
    let total = |result| nodes().filter_map(|(_, status)| status.messages.get(&result)).sum::<u64>();
    let mut gaps: Vec<_> = nodes().flat_map(|(_, status)| &status.gaps).collect();
    gaps.sort_by_key(|gap| Reverse(gap.time));
    let gaps = gaps.iter().take(GAPS_MAX).map(|gap| ShownGap {
        partition: gap.partition,
        from: gap.from,
        to: gap.to,
        time: Time(gap.time),
    });
    let pause_reason = stored.row.paused_by.map(|cause| pauses::reason(cause).to_owned());
    let running = leader.filter(|_| state == IntegrationState::Running);
    IntegrationStatus {
        state,
        refusal: running.and_then(|(_, status, _)| status.refusal_of_all(cluster_time::group_time())),
        reason: waiting.map(|waiting| waiting.reason.clone()).or(pause_reason),
        paused_by: stored.row.paused_by,
        node: leader.map(|(node, ..)| node),
        epoch: progress.and_then(|progress| progress.epoch),
        lag: shown_lag(api, stored, progress.map(|progress| progress.lag)).await,
        rate: progress.map_or(0, |progress| progress.rate),
        mean_rate: progress.map_or(0.0, |progress| progress.mean_rate),
        next_attempt: waiting.and_then(|waiting| waiting.next_attempt).map(Time),
        oldest: progress.and_then(|progress| progress.oldest),
        messages: MessageCounts {
            delivered: total(MessageResult::Delivered),
            dead_letter: total(MessageResult::DeadLetter),
            skipped: total(MessageResult::Skipped),
            expired: total(MessageResult::Expired),
            lost: total(MessageResult::Lost),
        },
        owed_dead_letters: owed_dead_letters(shared, &stored.name),
        when_errors: nodes().map(|(_, status)| status.condition_errors.count).sum(),
        gaps: gaps.collect(),
        errors: errors(nodes(), Least::Payloads.is_met_by(requester.rights)),
        missing_nodes: missing.clone(),
    }
}

fn owed_dead_letters(shared: &SharedState, name: &str) -> u64 {
    let usage = shared.dead_letters.get();
    let owed = usage.sources.get(&format!("{DEAD_LETTERS}{name}"));
    owed.map_or(0, |count| count.letters)
}

/// `distance` is that of the cursor from the end of the log; `None`: no node runs the integration.
async fn shown_lag(api: &ApiState, stored: &StoredIntegration, distance: Option<IntegrationLag>) -> ShownLag {
    let count = match distance {
        None => MessageCount::UNCOUNTED,
        Some(distance) => count_waiting(api, &stored.name, &stored.row, distance).await,
    };
    let IntegrationLag { bytes, seconds, .. } = distance.filter(|_| !count.is_none()).unwrap_or_default();
    ShownLag { messages: count.messages, messages_are_more: count.is_partial, bytes, seconds }
}

/// The messages that wait for an integration whose cursor has this distance from the end of the log.
pub(crate) async fn count_waiting(
    api: &ApiState,
    name: &str,
    row: &IntegrationRow,
    distance: IntegrationLag,
) -> MessageCount {
    if distance.messages == 0 {
        return MessageCount::exactly(0);
    }
    let deadline = Instant::now() + COUNT_MAX;
    let count = async { Backlog::of_integration(api, name, row).await?.count(api, deadline).await };
    // A group without a leader must not hold up the status that explains it.
    timeout(4 * COUNT_MAX, count).await.ok().and_then(Result::ok).unwrap_or(MessageCount::UNCOUNTED)
}

/// The last errors of all nodes, the newest first.
fn errors<'a>(nodes: impl Iterator<Item = (u64, &'a Status)>, shows_bodies: bool) -> Vec<ShownError> {
    let all = nodes.flat_map(|(node, status)| status.errors.iter().rev().map(move |error| (node, error)));
    let mut all: Vec<_> = all.collect();
    all.sort_by_key(|(_, error)| Reverse(error.last));
    let shown = all.into_iter().take(ERRORS_MAX).map(|(node, one)| {
        let RecentError { error, status, body, count, first, last, .. } = one.clone();
        ShownError {
            node,
            error,
            status,
            body: body.filter(|_| shows_bodies),
            count,
            first: Time(first),
            last: Time(last),
        }
    });
    shown.collect()
}
