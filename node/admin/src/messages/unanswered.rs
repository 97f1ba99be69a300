//! Finds out why a request got no answer.
//!
//! A request names a topic, not a device. The clients with the most specific filter count as the device, so that a logger
//! on `#` does not hide that the device is absent.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_node_access::logins::REFUSED_SUBSCRIPTION;
use holdfast_node_api::answer::Subscription;
use holdfast_node_api::page::PageQuery;
use holdfast_node_base::logged_message::LoggedMessage;
use holdfast_node_base::metrics::Dropped;
use holdfast_node_base::routing::Partition;
use holdfast_node_base::topic::matches_filter;
use holdfast_node_channel::history::WatchedMessage;
use holdfast_node_channel::query::subscription::SubscriptionSearch;
use tokio::time::timeout;

use crate::context::answers::DroppedFor;
use crate::context::nodes::NodeQuestion;
use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// Time by which the search may delay the response.
const SEARCH_MAX: Duration = Duration::from_secs(3);
/// Subscriptions among which the most specific are chosen.
const SUBSCRIPTIONS_MAX: usize = 200;
/// Clients that are traced.
const CLIENTS_MAX: usize = 3;
/// A worker notes one drop of a connection in this time, so the note for an answer may be that much older than its request.
const DROP_SAMPLE_MS: u64 = 5_000;
/// The request and the note have the group times of two nodes, which may differ by this much.
const CLOCK_SKEW_MS: u64 = 500;

/// Why no answer came. Among several clients, the last of these causes applies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    Unknown,
    Absent,
    Forbidden,
    Undelivered,
    Unanswered,
}

impl Cause {
    /// Its name in the API and in metrics.
    pub(super) fn code(self) -> &'static str {
        match self {
            Self::Unknown => "timeout",
            Self::Absent => "absent",
            Self::Forbidden => "forbidden",
            Self::Undelivered => "undelivered",
            Self::Unanswered => "unanswered",
        }
    }

    fn with(self, detail: String) -> Diagnosis {
        Diagnosis { cause: self, detail }
    }
}

/// A cause, and sentences that name the clients.
pub(super) struct Diagnosis {
    pub(super) cause: Cause,
    pub(super) detail: String,
}

/// `request` is the message as this node has seen it in the log.
pub(super) async fn diagnose(
    api: &ApiState,
    request: Option<WatchedMessage>,
    response_topic: &str,
) -> Diagnosis {
    let unknown = |why: &str| Cause::Unknown.with(format!("The cause is not known: {why}."));
    let Some(WatchedMessage { position: Some(position), record, .. }) = request else {
        return unknown("this node has not yet read the request from the log");
    };
    let partition = Partition::new(position.partition);
    let request = LoggedMessage { partition, offset: position.offset, stamp: position.time, record };
    let in_turn = async {
        let _turn = api.live.requests.diagnoses.acquire().await;
        search(api, &request, response_topic).await
    };
    match timeout(SEARCH_MAX, in_turn).await {
        Ok(found) => found.unwrap_or_else(|problem| unknown(problem.detail())),
        Err(_) => unknown("the search took too long; `holdfast trace` follows the request to one client"),
    }
}

async fn search(api: &ApiState, request: &LoggedMessage, response_topic: &str) -> Result<Diagnosis, Problem> {
    // This comes first, because a client of MQTT 3 may have been disconnected for its answer.
    if let Some(client_id) = refused_responder(api, Dropped::NotAuthorized, request, response_topic).await? {
        return Ok(Cause::Forbidden.with(format!("{client_id} may not publish to {response_topic}.")));
    }
    if let Some(client_id) = refused_responder(api, Dropped::TopicRule, request, response_topic).await? {
        let detail = format!("A topic rule refused the answer of {client_id}; `holdfast refusals` names it.");
        return Ok(Cause::Forbidden.with(detail));
    }
    let topic = request.record().topic;
    let subscriptions = subscriptions_of(api, topic).await?;
    let best = subscriptions.iter().map(|subscription| specificity(&subscription.filter)).max();
    if let Some(diagnosis) = refused_subscriber(api, topic, best).await? {
        return Ok(diagnosis);
    }
    if let Some(Subscription { client_id, filter, .. }) =
        subscriptions.first().filter(|_| best == Some(Specificity::default()))
    {
        let detail =
            format!("No subscription names a level of {topic}. {client_id} reads it through {filter}.");
        return Ok(Cause::Absent.with(detail));
    }
    let is_best = |subscription: &Subscription| Some(specificity(&subscription.filter)) == best;
    let filters: BTreeMap<_, _> =
        subscriptions.into_iter().filter(is_best).map(|found| (found.client_id, found.filter)).collect();
    let mut sessions = api.recorded_sessions(filters.keys().cloned().collect(), Some(topic)).await?;
    sessions.sort_by_key(|session| session.client.node.is_none());
    let mut cause = None;
    let mut sentences = Vec::new();
    for client_id in sessions.iter().take(CLIENTS_MAX).map(|session| &session.client.client_id) {
        let diagnosis = of_subscriber(api, client_id, request).await?;
        cause = cause.max(Some(diagnosis.cause));
        sentences.push(diagnosis.detail);
        let wildcard = filters.get(client_id).filter(|filter| *filter != topic);
        sentences.extend(wildcard.map(|filter| format!("Its filter is {filter}.")));
    }
    Ok(match cause {
        Some(cause) => cause.with(sentences.join(" ")),
        None => Cause::Absent.with(format!("No client has a subscription to {topic}.")),
    })
}

/// The first subscriptions that match a topic. Among many sessions a page may end before it has any.
async fn subscriptions_of(api: &ApiState, topic: &str) -> Result<Vec<Subscription>, Problem> {
    let search = SubscriptionSearch { topic: Some(topic.to_owned()), ..SubscriptionSearch::default() };
    let mut found = Vec::new();
    let mut after = None;
    loop {
        let wanted = PageQuery { limit: SUBSCRIPTIONS_MAX - found.len(), after };
        let page = api.subscriptions(&search, wanted).await?.unwrap_or_default();
        found.extend(page.items);
        after = page.next;
        if after.is_none() || found.len() >= SUBSCRIPTIONS_MAX {
            return Ok(found);
        }
    }
}

/// How closely a filter names a topic. The default is that of a filter with nothing but wildcards.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Specificity {
    /// Levels that are no wildcards.
    names: usize,
    /// Those before the first wildcard, so `plant/7/#` of a device comes before `plant/+/command` of an observer.
    leading_names: usize,
}

fn specificity(filter: &str) -> Specificity {
    let is_name = |level: &&str| !matches!(*level, "+" | "#");
    Specificity {
        names: filter.split('/').filter(is_name).count(),
        leading_names: filter.split('/').take_while(is_name).count(),
    }
}

async fn denials(api: &ApiState, cause: &str) -> Result<Vec<DroppedFor>, Problem> {
    let found = api.ask_nodes(NodeQuestion::Drops, cause.to_owned()).await?;
    Ok(found.answers.into_iter().flat_map(|(_, rows)| rows).collect())
}

/// A client whose answer to the request was dropped for this cause.
async fn refused_responder(
    api: &ApiState,
    cause: Dropped,
    request: &LoggedMessage,
    response_topic: &str,
) -> Result<Option<String>, Problem> {
    let mut refused = denials(api, cause.label()).await?;
    refused
        .retain(|denial| denial.topic == response_topic && denial.last.0 + DROP_SAMPLE_MS >= request.stamp);
    let Some(DroppedFor { client_id, last, .. }) = refused.into_iter().max_by_key(|denial| denial.last)
    else {
        return Ok(None);
    };
    // An older note is about an earlier answer. It stands for this one only while its client is connected.
    let follows_request = last.0 + CLOCK_SKEW_MS >= request.stamp;
    Ok((follows_request || is_connected(api, &client_id, request.record().topic).await?).then_some(client_id))
}

async fn is_connected(api: &ApiState, client_id: &str, topic: &str) -> Result<bool, Problem> {
    let sessions = api.recorded_sessions(vec![client_id.to_owned()], Some(topic)).await?;
    Ok(sessions.iter().any(|session| session.client.node.is_some()))
}

/// A connected client whose refused filter matches the topic, and is more specific than `best_granted`.
async fn refused_subscriber(
    api: &ApiState,
    topic: &str,
    best_granted: Option<Specificity>,
) -> Result<Option<Diagnosis>, Problem> {
    let mut refused = denials(api, REFUSED_SUBSCRIPTION).await?;
    // A client that has tried `#` is not the device of every topic.
    let least = best_granted.unwrap_or_default();
    refused.retain(|denial| matches_filter(&denial.topic, topic) && specificity(&denial.topic) > least);
    let Some(DroppedFor { client_id, topic: filter, last, .. }) =
        refused.into_iter().max_by_key(|denial| (specificity(&denial.topic), denial.last))
    else {
        return Ok(None);
    };
    let detail = format!("{client_id} was not allowed to subscribe to {filter} at {last}.");
    Ok(is_connected(api, &client_id, topic).await?.then(|| Cause::Forbidden.with(detail)))
}

async fn of_subscriber(
    api: &ApiState,
    client_id: &str,
    request: &LoggedMessage,
) -> Result<Diagnosis, Problem> {
    let session = api.session(client_id, Some(request.record().topic)).await?;
    let (is_delivered, sentence) = api.trace_request(&session, request).await?;
    Ok(match is_delivered {
        _ if session.cursor.allowed == Some(false) => Cause::Forbidden.with(sentence),
        Some(true) => Cause::Unanswered.with(sentence),
        _ if session.client.node.is_none() => Cause::Absent.with(format!("{client_id} is not connected.")),
        // QoS 0 and shared subscriptions keep no record of a delivery.
        None => Cause::Unanswered.with(sentence),
        Some(false) => Cause::Undelivered.with(format!("{sentence} It may still get the request later.")),
    })
}
