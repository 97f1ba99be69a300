//! Actions of an operator on clients: disconnect them, remove their sessions, add and remove their subscriptions.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::{Extension, Json};
use holdfast_codec::{Limits, Qos, RetainHandling, SubscribeOptions, TopicFilter};
use holdfast_node_api::rights::OPERATOR;
use holdfast_node_base::characters;
use holdfast_node_base::topic::expand_queue;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::subscription::SubscriptionRequest;
use holdfast_node_integration::row::CLIENT_ID_PREFIX;
use holdfast_node_state::access::{AuditedAction, Author};
use holdfast_node_state::session::op::{SubscriptionChange, SubscriptionOutcome};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use utoipa::{IntoParams, ToSchema};

use crate::auth::routes::Routes;
use crate::context::input::{Body, Id, Shared, Url, checked, checked_body, checked_id};
use crate::context::nodes::NodeQuestion;
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::openapi::{Operation, RouteHarm};

/// Clients of one request, at most.
pub(crate) const CLIENTS_MAX: usize = 1_000;
/// Actions in one audit record, at most.
const ACTIONS_MAX: usize = 100;
/// Time for which a change of a subscription is tried. It is longer than the usual lease of a node that has failed.
const CHANGE_MAX: Duration = Duration::from_secs(15);
/// Pause before the next attempt.
const RETRY: Duration = Duration::from_millis(50);
/// Highest Subscription Identifier. MQTT 5.0, 3.8.2.1.2.
const SUBSCRIPTION_ID_MAX: u32 = 268_435_455;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        disconnect_one,
        Operation::new(Method::DELETE, "/api/v1/clients/{client_id}", OPERATOR)
            .harm(RouteHarm::Disconnect)
            .named("disconnect", "Disconnects a client.")
            .answers(204, "It is done.")
            .fails(404, "No such session.")
            .fails(409, "It is the session of an integration."),
    );
    routes.add(
        disconnect_several,
        Operation::new(Method::POST, "/api/v1/disconnect", OPERATOR)
            .harm(RouteHarm::Disconnect)
            .named("disconnectSeveral", "Disconnects several clients.")
            .fails(400, "The body is invalid.")
            .fails(409, "A session belongs to an integration."),
    );
    routes.add(
        subscribe,
        Operation::new(Method::POST, "/api/v1/clients/{client_id}/subscriptions", OPERATOR)
            .harm(RouteHarm::None)
            .named("subscribe", "Adds a subscription to a session, or replaces the one with this filter.")
            .description(
                "The client may be connected to any node, or absent. It gets only messages that its rules \
                 allow. A forbidden filter is refused for a connected client; for an absent one it is stored \
                 and delivers nothing.",
            )
            .answers(204, "The subscription is in effect.")
            .fails(400, "The subscription is invalid.")
            .fails(404, "No such session.")
            .fails(409, "Refused. `code` is not_authorized, quota_exceeded or integration."),
    );
    routes.add(
        unsubscribe,
        Operation::new(Method::DELETE, "/api/v1/clients/{client_id}/subscriptions", OPERATOR)
            .harm(RouteHarm::Unsubscribe)
            .named("unsubscribe", "Removes a subscription from a session.")
            .answers(204, "It is removed.")
            .fails(404, "No such session, or no such subscription.")
            .fails(409, "Refused. `code` is integration."),
    );
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct DisconnectQuery {
    /// Also removes the session.
    #[serde(default)]
    forget: bool,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct DisconnectBody {
    #[schema(value_type = Vec<String>, max_items = 1000)]
    client_ids: BTreeSet<String>,
    /// Also removes the sessions.
    #[serde(default)]
    forget: bool,
}

/// Client ids by their result.
#[derive(Default, Serialize, ToSchema)]
struct Disconnected {
    done: Vec<String>,
    /// They have no session.
    unknown: Vec<String>,
    /// The broker did not respond, so the result is not known.
    failed: Vec<String>,
}

async fn disconnect_one(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    url: Url<DisconnectQuery>,
) -> Result<StatusCode, Problem> {
    let body = DisconnectBody { client_ids: [checked_id(id)?].into(), forget: checked(url)?.forget };
    let result = to_the_end(disconnect(api, author, body)).await?;
    match result.unknown.first() {
        Some(client_id) => Err(Problem::no_client(client_id)),
        None if result.done.is_empty() => {
            Err(Problem::unavailable("this node is not serving; try another node"))
        }
        None => Ok(StatusCode::NO_CONTENT),
    }
}

async fn disconnect_several(
    State(api): Shared,
    Extension(author): Extension<Author>,
    body: Body<DisconnectBody>,
) -> Result<Json<Disconnected>, Problem> {
    let body = checked_body(body)?;
    if body.client_ids.len() > CLIENTS_MAX {
        return Err(Problem::bad_request(format!("a request may name at most {CLIENTS_MAX} clients")));
    }
    to_the_end(disconnect(api, author, body)).await.map(Json)
}

async fn disconnect(
    api: Arc<ApiState>,
    author: Author,
    body: DisconnectBody,
) -> Result<Disconnected, Problem> {
    let DisconnectBody { client_ids, forget } = body;
    if let Some(id) = client_ids.iter().find(|id| id.starts_with(CLIENT_ID_PREFIX)) {
        let detail = format!("{id} belongs to an integration; pause or delete that instead");
        return Err(Problem::new(StatusCode::CONFLICT, detail).with_code("integration"));
    }
    // All are sent before the first answer, so that they share commits.
    let send = |client_id: String| {
        let (reply, answer) = tokio::sync::oneshot::channel();
        (api.broker.send)(Query::Disconnect { client_id: client_id.clone(), forget, reply });
        (client_id, answer)
    };
    let answers: Vec<_> = client_ids.into_iter().map(send).collect();
    let (mut result, deadline) = (Disconnected::default(), Instant::now() + api.answer_max);
    for (client_id, answer) in answers {
        match tokio::time::timeout_at(deadline, answer).await {
            Ok(Ok(true)) => result.done.push(client_id),
            Ok(Ok(false)) => result.unknown.push(client_id),
            _ => result.failed.push(client_id),
        }
    }
    let kind = if forget { "forget" } else { "disconnect" };
    audit(&api, &author, result.done.iter().map(|id| AuditedAction::new(kind, id, None)).collect()).await;
    Ok(result)
}

#[derive(Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
struct SubscribeBody {
    /// Topic filter, with $share/NAME/ if it is shared.
    #[schema(required)]
    filter: String,
    #[schema(maximum = 2)]
    qos: u8,
    no_local: bool,
    retain_as_published: bool,
    #[schema(maximum = 2)]
    retain_handling: u8,
    #[schema(minimum = 1, maximum = 268435455)]
    subscription_id: Option<u32>,
}

impl SubscribeBody {
    /// The options, if a client could send this subscription. The error is a reason for the operator.
    fn options(&self, limits: &Limits) -> Result<SubscribeOptions, &'static str> {
        let filter =
            TopicFilter::parse(&self.filter, limits).ok_or("`filter` is not a valid topic filter")?;
        if self.no_local && filter.filter() != self.filter {
            // [MQTT-3.8.3-4]
            return Err("a shared subscription cannot have `no_local`");
        }
        if self.subscription_id.is_some_and(|id| !(1..=SUBSCRIPTION_ID_MAX).contains(&id)) {
            return Err("`subscription_id` must be a number from 1 to 268435455");
        }
        let handlings = [RetainHandling::Send, RetainHandling::SendIfNew, RetainHandling::DoNotSend];
        let retain_handling = handlings.get(usize::from(self.retain_handling));
        Ok(SubscribeOptions {
            qos: Qos::from_u8(self.qos).ok_or("`qos` must be 0, 1 or 2")?,
            no_local: self.no_local,
            retain_as_published: self.retain_as_published,
            retain_handling: *retain_handling.ok_or("`retain_handling` must be 0, 1 or 2")?,
        })
    }
}

/// The client gets only what its own rules allow, so a subscription shows no payloads that it could not ask for itself.
async fn subscribe(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    body: Body<SubscribeBody>,
) -> Result<StatusCode, Problem> {
    let (client_id, mut body) = (checked_id(id)?, checked_body(body)?);
    body.filter = expand_queue(&body.filter).into_owned();
    let mqtt = &api.node.get()?.config.mqtt;
    if !mqtt.allow_control_characters && characters::has_disallowed(&body.filter) {
        return Err(Problem::bad_request(format!("`filter` {}", characters::REFUSAL)));
    }
    let topic_levels_max = u16::try_from(mqtt.topic_levels_max).unwrap_or(u16::MAX);
    let options = body.options(&Limits { topic_levels_max, ..Limits::default() });
    let change = SubscriptionChange {
        client_id,
        options: Some(options.map_err(|detail| Problem::bad_request(detail.to_owned()))?.to_u8().into()),
        filter: body.filter,
        id: body.subscription_id,
        subscriptions_max: mqtt.subscriptions_max as u64,
    };
    to_the_end(change_subscription(api, author, change)).await
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct UnsubscribeQuery {
    /// Topic filter, with $share/NAME/ if it is shared.
    filter: String,
}

async fn unsubscribe(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    url: Url<UnsubscribeQuery>,
) -> Result<StatusCode, Problem> {
    let (client_id, filter) = (checked_id(id)?, expand_queue(&checked(url)?.filter).into_owned());
    if TopicFilter::parse(&filter, &Limits { topic_levels_max: u16::MAX, ..Limits::default() }).is_none() {
        return Err(Problem::bad_request("`filter` is not a valid topic filter".to_owned()));
    }
    let change = SubscriptionChange { client_id, filter, ..SubscriptionChange::default() };
    to_the_end(change_subscription(api, author, change)).await
}

async fn change_subscription(
    api: Arc<ApiState>,
    author: Author,
    change: SubscriptionChange,
) -> Result<StatusCode, Problem> {
    let conflict = |code, detail| Err(Problem::new(StatusCode::CONFLICT, detail).with_code(code));
    if change.client_id.starts_with(CLIENT_ID_PREFIX) {
        return conflict(
            "integration",
            "this session belongs to an integration; change its `topics` instead",
        );
    }
    match change_at_owner(&api, &change).await? {
        SubscriptionOutcome::Done => {
            let kind = if change.options.is_some() { "subscribe" } else { "unsubscribe" };
            let action = AuditedAction::new(kind, &change.filter, Some(&change.client_id));
            audit(&api, &author, vec![action]).await;
            Ok(StatusCode::NO_CONTENT)
        }
        SubscriptionOutcome::NoSession => Err(Problem::no_client(&change.client_id)),
        SubscriptionOutcome::NoSubscription => {
            Err(Problem::new(StatusCode::NOT_FOUND, "the session has no subscription with this filter"))
        }
        SubscriptionOutcome::NotAuthorized => {
            conflict("not_authorized", "the rules do not allow this filter to the client")
        }
        SubscriptionOutcome::QuotaExceeded => conflict(
            "quota_exceeded",
            "the session is at a limit (mqtt.subscriptions_max), or a disk is full",
        ),
        SubscriptionOutcome::Unavailable => {
            Err(Problem::unavailable("a node is not serving, or a partition has no leader"))
        }
        SubscriptionOutcome::Busy | SubscriptionOutcome::ConnectedTo(_) => {
            Err(Problem::unavailable("the node of the client has not made the change in time; try again"))
        }
    }
}

/// Makes the change where the client is. The client may connect, leave or move meanwhile.
async fn change_at_owner(
    api: &ApiState,
    change: &SubscriptionChange,
) -> Result<SubscriptionOutcome, Problem> {
    let deadline = Instant::now() + CHANGE_MAX;
    // An attempt without an answer may have made the change.
    let mut was_unanswered = false;
    loop {
        let mut outcome = change_here(api, change.clone()).await.ok();
        if let Some(SubscriptionOutcome::ConnectedTo(node)) = outcome {
            let mut found =
                api.ask_members(Some(node), NodeQuestion::ChangeSubscription, change.clone()).await?;
            outcome = found.answers.pop().map(|(_, outcome)| outcome);
        }
        was_unanswered |= outcome.is_none();
        match outcome.unwrap_or(SubscriptionOutcome::Busy) {
            SubscriptionOutcome::Busy | SubscriptionOutcome::ConnectedTo(_) if Instant::now() < deadline => {
                tokio::time::sleep(RETRY).await;
            }
            SubscriptionOutcome::NoSubscription if was_unanswered => return Ok(SubscriptionOutcome::Done),
            outcome => return Ok(outcome),
        }
    }
}

/// Asks the broker of this node for a change.
///
/// # Errors
/// [`Problem`] with status 503 if it does not answer, for example because the client has left.
pub(crate) async fn change_here(
    api: &ApiState,
    change: SubscriptionChange,
) -> Result<SubscriptionOutcome, Problem> {
    api.ask(|reply| Query::ChangeSubscription(Box::new(SubscriptionRequest { change, reply }))).await
}

/// Writes the audit records of actions that are done. If the cluster cannot store them, they go to the log of this node.
async fn audit(api: &ApiState, author: &Author, actions: Vec<AuditedAction>) {
    let mut is_stored = true;
    for actions in actions.chunks(ACTIONS_MAX) {
        is_stored = is_stored && api.audit(author, actions.to_vec()).await.is_ok();
        if !is_stored {
            tracing::warn!(target: "audit", ?author, ?actions, "the cluster has not stored an audit record");
        }
    }
}

/// Runs an action to its end, also if its HTTP client leaves. Otherwise that client could avoid the audit record.
///
/// # Errors
/// [`Problem`] of the action.
async fn to_the_end<T: Send + 'static>(
    action: impl Future<Output = Result<T, Problem>> + Send + 'static,
) -> Result<T, Problem> {
    tokio::spawn(action).await.unwrap_or_else(|_| Err(Problem::unavailable("the node is stopping")))
}
