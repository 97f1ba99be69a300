//! Whether one client keeps up: the messages that wait for it, and its last hour.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use axum::http::Method;
use holdfast_node_api::answer::{Client, Time};
use holdfast_node_api::format::{counted, duration, number, rate};
use holdfast_node_api::node_names::NodeNames;
use holdfast_node_api::rights::VIEWER;
use holdfast_node_base::cluster_time::group_time;
use holdfast_node_base::metrics::Dropped;
use holdfast_node_channel::client_log::{ClientLogKind, DroppedMessage};
use holdfast_node_channel::history::MatchCount;
use holdfast_node_channel::query::status::SessionCursor;
use holdfast_node_channel::topic_rates::per_second;
use serde::Serialize;
use tokio::time::Instant;
use utoipa::ToSchema;

use crate::auth::routes::Routes;
use crate::backlog::Backlog;
use crate::context::input::{Id, Shared, checked_id};
use crate::context::nodes::{NodeQuestion, StepsQuestion};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::monitor::{ClientStep, STEP};
use crate::openapi::Operation;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        client_rates,
        Operation::new(Method::GET, "/api/v1/clients/{client_id}/rates", VIEWER)
            .named("clientRates", "The messages that wait for a client, and its last hour.")
            .fails(404, "No such session."),
    );
}

/// Response of `/api/v1/clients/{client_id}/rates`.
#[derive(Serialize, ToSchema)]
#[schema(as = ClientRates)]
pub(crate) struct ClientProgress {
    /// Whether the client keeps up.
    sentence: String,
    /// Messages that match a subscription and were not sent.
    waiting: u64,
    /// Whether the count has ended at its bound.
    waiting_is_more: bool,
    /// Age of the oldest message that `waiting` counts; null if there is none.
    #[schema(required)]
    oldest_waiting_seconds: Option<u64>,
    /// Messages after its cursor, whether they match or not.
    behind: u64,
    /// null until a whole step was observed.
    #[schema(required)]
    delivered_per_second: Option<f64>,
    /// Sum over the subscriptions that are not shared.
    #[schema(required)]
    arriving_per_second: Option<f64>,
    /// Estimate; null if it does not catch up, or need not.
    #[schema(required)]
    catches_up_seconds: Option<u64>,
    /// Up to 100.
    subscriptions: Vec<SubscriptionProgress>,
    step_seconds: u64,
    counted_since: Time,
    /// The last hour. Steps are kept for the 1,000 sessions with the largest backlog, and for an hour after a request.
    steps: Vec<ShownStep>,
    /// Members that did not respond.
    missing_nodes: Vec<u64>,
}

#[derive(Serialize, ToSchema)]
struct SubscriptionProgress {
    /// With `$share/name/` when shared.
    filter: String,
    /// `None` for a shared subscription, which has a cursor of its own.
    #[schema(required)]
    waiting: Option<u64>,
    /// null: there are too many topics to look at.
    #[schema(required)]
    arriving_per_second: Option<f64>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = ClientRateStep)]
struct ShownStep {
    /// End of the step.
    time: Time,
    behind: u32,
    /// Known if somebody has asked in this step, or if `behind` is 0.
    #[schema(required)]
    waiting: Option<u32>,
    /// Messages to the client per second.
    #[schema(required)]
    delivered: Option<f64>,
}

async fn client_rates(State(api): Shared, id: Id) -> Result<Json<ClientProgress>, Problem> {
    let client_id = checked_id(id)?;
    let mut session = api.session(&client_id, None).await?;
    session.cursor.subscriptions.sort_by(|one, other| one.filter.cmp(&other.filter));
    let (client, cursor) = (&session.client, &session.cursor);
    let backlog = Backlog::of_session(&session);
    let (count, arriving) =
        tokio::try_join!(backlog.find_unread(&api, Instant::now()), api.arriving(cursor))?;
    let is_cut = client.subscriptions > SessionCursor::SUBSCRIPTIONS_MAX as u64;
    let waiting_is_more = count.is_partial;
    let question = StepsQuestion { client_id, waiting: (!waiting_is_more).then_some(count.total) };
    let found = api.ask_nodes(NodeQuestion::ClientSteps, question).await?;
    let mut steps: Vec<ClientStep> = found.answers.into_iter().flat_map(|(_, steps)| steps).collect();
    // Of the steps with one time the last one stays: that of the node with the connection.
    steps.sort_by_key(|step| (step.delivered, step.behind));
    let steps: BTreeMap<u64, ClientStep> = steps.into_iter().map(|step| (step.time(), step)).collect();
    let now = api.monitor.state().sample.time;
    let recent = steps.range(now.saturating_sub(2 * STEP).max(client.since.0)..);
    let delivered = recent.rev().find_map(|(_, step)| step.delivered).map(u64::from);
    let own = cursor.subscriptions.iter().zip(&arriving).filter(|(one, _)| !one.is_shared());
    let all_arriving = own.map(|(_, count)| *count).sum::<Option<u64>>().filter(|_| !is_cut);
    let gain = delivered.zip(all_arriving).map(|(out, new)| out.saturating_sub(new));
    let gain = gain.filter(|gain| *gain > 0 && count.total > 0 && !waiting_is_more);
    let subscriptions =
        cursor.subscriptions.iter().zip(arriving).map(|(one, arriving)| SubscriptionProgress {
            filter: one.filter.clone(),
            waiting: (!one.is_shared()).then(|| count.by_filter.get(&one.filter).copied().unwrap_or(0)),
            arriving_per_second: arriving.map(per_second),
        });
    let mut progress = ClientProgress {
        sentence: String::new(),
        waiting: count.total,
        waiting_is_more,
        oldest_waiting_seconds: oldest_seconds(&count),
        behind: client.backlog,
        delivered_per_second: delivered.map(per_second),
        arriving_per_second: all_arriving.map(per_second),
        catches_up_seconds: gain.map(|gain| (count.total * STEP / 1_000).div_ceil(gain)),
        subscriptions: subscriptions.collect(),
        step_seconds: STEP / 1_000,
        counted_since: Time(steps.keys().next().copied().unwrap_or(now)),
        steps: steps.into_values().map(ShownStep::from).collect(),
        missing_nodes: found.missing,
    };
    progress.sentence = sentence(client, &progress, &api.monitor.state().sample.names);
    if let Some(topic) = api.forbidden_topic(client, now).await? {
        progress.sentence = format!(
            "Its messages to {topic} are dropped: it may not publish there. {}",
            progress.sentence.trim_start_matches("It keeps up. ")
        );
    }
    Ok(Json(progress))
}

impl From<ClientStep> for ShownStep {
    fn from(step: ClientStep) -> Self {
        let delivered = step.delivered.map(|count| per_second(count.into()));
        Self { time: Time(step.time()), behind: step.behind, waiting: step.waiting, delivered }
    }
}

impl ApiState {
    /// The last forbidden topic to which its connection has published in five minutes.
    async fn forbidden_topic(&self, client: &Client, now: u64) -> Result<Option<String>, Problem> {
        let Some(node) = client.node else { return Ok(None) };
        let found =
            self.ask_members(Some(node), NodeQuestion::ClientEvents, client.client_id.clone()).await?;
        let mut recent = found
            .answers
            .into_iter()
            .flat_map(|(_, events)| events)
            .take_while(|event| event.kind() != ClientLogKind::Connected && event.time + 300_000 > now);
        Ok(recent.find_map(|event| {
            Some(
                DroppedMessage::from_event(&event)
                    .filter(|message| {
                        message.rule.is_some() && message.cause == Dropped::NotAuthorized.label()
                    })?
                    .topic
                    .to_owned(),
            )
        }))
    }

    /// Messages of an interval that match each subscription; `None` where there are too many topics to look at.
    pub(super) async fn arriving(&self, cursor: &SessionCursor) -> Result<Vec<Option<u64>>, Problem> {
        let filters: Vec<String> = cursor.subscriptions.iter().map(|one| one.plain().to_owned()).collect();
        let mut sums = vec![Some(0); filters.len()];
        for (_, counts) in self.ask_nodes(NodeQuestion::Arriving, filters).await?.answers {
            for (sum, count) in sums.iter_mut().zip(counts) {
                *sum = sum.zip(count).map(|(sum, count)| sum + count);
            }
        }
        Ok(sums)
    }
}

/// Age of the oldest message of a count.
pub(super) fn oldest_seconds(count: &MatchCount) -> Option<u64> {
    count.oldest.map(|stamp| group_time().saturating_sub(stamp) / 1_000)
}

fn sentence(client: &Client, progress: &ClientProgress, names: &NodeNames) -> String {
    let waiting = match (progress.waiting, progress.waiting_is_more) {
        (0, false) => "No message waits for it.".to_owned(),
        (1, false) => "1 message waits for it.".to_owned(),
        (0 | 1, true) => {
            format!("Its backlog is {}, and few of them may be for it.", counted(client.backlog, "message"))
        }
        (count, false) => format!("{} messages wait for it.", number(count)),
        (count, true) => format!("At least {} messages wait for it.", number(count)),
    };
    let Some(node) = client.node else { return format!("It is away. {waiting}") };
    if progress.missing_nodes.contains(&node) {
        return format!("It was connected to node {}, which does not respond.", names.of(node));
    }
    if client.subscriptions == 0 {
        return "It has no subscriptions, so it gets no messages.".to_owned();
    }
    if progress.waiting == 0 && !progress.waiting_is_more {
        return format!("It keeps up. {waiting}");
    }
    let Some((out, new)) = progress.delivered_per_second.zip(progress.arriving_per_second) else {
        return waiting;
    };
    let outlook = match progress.catches_up_seconds {
        Some(seconds) => format!("catches up in about {}", duration(seconds)),
        None if out > new => "catches up".to_owned(),
        None if out < new => "lags more and more".to_owned(),
        None => "does not catch up".to_owned(),
    };
    format!("{waiting} It reads {} while {} arrive, so it {outlook}.", rate(out), rate(new))
}
