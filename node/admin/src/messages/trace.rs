//! What has become of a message for one client: the first step that fails is the answer.

use std::collections::BTreeSet;

use axum::Json;
use axum::extract::State;
use axum::http::Method;
use holdfast_codec::Qos;
use holdfast_node_api::answer::{DeliveryState, Time};
use holdfast_node_api::page::{Page, PageQuery};
use holdfast_node_api::rights::VIEWER;
use holdfast_node_base::cluster_time;
use holdfast_node_base::logged_message::{HistoryPosition, LoggedMessage, parse_time};
use holdfast_node_base::routing::{Partition, Routing};
use holdfast_node_base::topic::is_wildcard;
use holdfast_node_channel::dropped_deliveries::DropCause;
use holdfast_node_channel::history::HistoryRequest;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::status::{CursorSubscription, SessionCursor, SessionStatus, StatusQuery};
use holdfast_node_channel::reception::Reception;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use utoipa::{IntoParams, ToSchema};

use super::delayed::next_due;
use super::delivery_end::{DeliveryEnd, Drops};
use super::republish_trace::republished;
use crate::auth::routes::Routes;
use crate::backlog::{Backlog, MessageCount};
use crate::context::input::{Id, Shared, Url, checked, checked_id};
use crate::context::sessions::is_unrecorded;
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::openapi::Operation;

/// Sessions that the answer to one message names.
const RECEIVERS_MAX: usize = 20;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        trace,
        Operation::new(Method::GET, "/api/v1/clients/{client_id}/trace", VIEWER)
            .named("trace", "Whether a client received the last message on a topic, and if not, why.")
            .answers(200, "The steps up to the first one that fails.")
            .fails(404, "No such session."),
    );
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct TraceQuery {
    /// Name of the topic.
    topic: String,
    /// The last message up to this time: `-1h` or a time as in RFC 3339. Default: now. The position of a message names exactly
    /// that one, also among several of one millisecond.
    at: Option<String>,
}

/// The message of a topic that a trace is about.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WantedMessage {
    Last,
    /// The last one up to this group time.
    LastUntil(u64),
    At(HistoryPosition),
}

impl WantedMessage {
    fn of(TraceQuery { topic, at }: &TraceQuery) -> Result<Self, Problem> {
        let parse = |at: &str| {
            let time = || parse_time(at, cluster_time::group_time()).map(Self::LastUntil);
            at.parse().ok().map(Self::At).or_else(time)
        };
        let wanted = at.as_deref().map_or(Some(Self::Last), parse);
        let detail = "`topic` must be a topic name, and `at` a time such as -1h or 2026-12-31T12:00:00Z, or the position of a message";
        wanted
            .filter(|_| !topic.is_empty() && !is_wildcard(topic))
            .ok_or_else(|| Problem::bad_request(detail.to_owned()))
    }

    /// The latest group time that it can have.
    fn until(self) -> u64 {
        match self {
            // The clocks of nodes and operators differ a little.
            Self::Last => u64::MAX,
            Self::LastUntil(time) | Self::At(HistoryPosition { time, .. }) => time,
        }
    }

    /// The message, and whether the search was complete.
    async fn find(self, api: &ApiState, topic: &str) -> Result<(Option<LoggedMessage>, bool), Problem> {
        let Self::At(HistoryPosition { partition, offset, .. }) = self else {
            return api
                .read(|reply| HistoryRequest::Last { topic: topic.to_owned(), until: self.until(), reply })
                .await;
        };
        let found =
            api.read(|reply| HistoryRequest::Message(Partition::new(partition), offset, reply)).await?;
        Ok((found.filter(|found| found.record().topic == topic), true))
    }

    fn words(self, topic: &str) -> String {
        match self {
            Self::Last => format!("the last stored message on {topic}"),
            Self::LastUntil(_) => format!("the last stored message on {topic} up to that time"),
            Self::At(_) => format!("one message on {topic}"),
        }
    }
}

/// The steps of a message on its way to a client.
#[derive(Debug, Default, Serialize, ToSchema)]
pub(crate) struct Trace {
    /// The result as a sentence.
    sentence: String,
    /// The message; `null` if none was found.
    #[schema(required)]
    position: Option<String>,
    /// Time at which it was stored.
    #[schema(required)]
    time: Option<Time>,
    /// Its publisher, if that has a session.
    #[schema(required)]
    client_id: Option<String>,
    /// QoS of the message.
    #[schema(required)]
    qos: Option<u8>,
    /// Up to the first one that fails.
    steps: Vec<Step>,
    /// Which message it is about, which ones cannot be traced, and the topic rules for the topic.
    scope: String,
}

#[derive(Debug, Serialize, ToSchema)]
#[schema(as = TraceStep)]
struct Step {
    #[schema(pattern = "^(published|committed|matches|allowed|delivered|republished)$")]
    step: &'static str,
    /// `null`: not known.
    #[schema(required)]
    passed: Option<bool>,
    detail: String,
}

/// A durable session that gets a message.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Receiver {
    client_id: String,
    state: ReceiverState,
    /// Messages of the partition that wait for the session before it, at least.
    before: u64,
}

/// What has become of a message for a session. `dropped`: it was too large, or the client has refused it. `unknown`: the session
/// has passed it, and no node knows how.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = DeliveryState)]
enum ReceiverState {
    Acknowledged,
    Sent,
    Waiting,
    Dropped,
    Expired,
    Unknown,
}

impl Trace {
    fn add(&mut self, step: &'static str, passed: Option<bool>, detail: impl Into<String>) {
        let detail = detail.into();
        self.sentence.clone_from(&detail);
        self.steps.push(Step { step, passed, detail });
    }

    /// Adds the steps `matches` and `allowed`. Returns the subscription that gets the message, unless a step fails.
    fn add_subscription<'a>(
        &mut self,
        session: &'a SessionStatus,
        message: &LoggedMessage,
        route: Routing,
    ) -> Option<&'a CursorSubscription> {
        let client_id = &session.client.client_id;
        let is_own = self.client_id.as_ref() == Some(client_id);
        let (passed, detail, found) = match best_match(&session.cursor, message, is_own, route) {
            _ if is_unrecorded(&session.client) && session.connection.is_none() => (
                None,
                format!("Only the node of {client_id} knows its subscriptions, and it does not respond."),
                None,
            ),
            None => (Some(false), format!("No subscription of {client_id} matches the topic."), None),
            Some((how, one)) => {
                let (passed, rest) = match how {
                    Match::Plain | Match::Shared | Match::Missed => (Some(true), ""),
                    Match::Replayed => (Some(true), ", with a replay that includes the message"),
                    Match::MaybeReplayed => {
                        (None, " later, with a replay that may have begun after the message")
                    }
                    Match::MaybeLater => (
                        None,
                        ", and the message does not wait for it. Since the reshape there is no record of whether it was delivered, \
                         or is older than the subscription",
                    ),
                    Match::NoLocal => (Some(false), " with No Local, and the message is its own"),
                    Match::Later if message.record().retain => {
                        (None, " later, and may have got it as a retained message")
                    }
                    Match::Later => (Some(false), " after the message was sent"),
                };
                (passed, format!("{client_id} has subscribed to {}{rest}.", one.filter), Some(one))
            }
        };
        self.add("matches", passed, detail);
        let found = found.filter(|_| passed == Some(true))?;
        let detail = match session.cursor.allowed {
            Some(true) => format!("{client_id} may read the topic."),
            Some(false) => format!("{client_id} may not read the topic."),
            None => format!("The permissions of {client_id} come from its authentication provider."),
        };
        self.add("allowed", session.cursor.allowed, detail);
        (session.cursor.allowed != Some(false)).then_some(found)
    }
}

/// Relation of a message to a subscription that matches its topic. Those that deliver it come first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Match {
    Plain,
    Replayed,
    Shared,
    /// It would be sent at QoS 0, and was stored while the client was absent.
    Missed,
    /// The replay began at a time relative to the SUBSCRIBE, which is not kept.
    MaybeReplayed,
    /// Nothing is left to read in the sealed partition of the message, and a reshape keeps no start in such a partition.
    MaybeLater,
    NoLocal,
    /// The subscription is younger than the message.
    Later,
}

/// The subscription that is most likely to deliver a message. `is_own`: the client has published it.
fn best_match<'a>(
    cursor: &'a SessionCursor,
    found: &LoggedMessage,
    is_own: bool,
    route: Routing,
) -> Option<(Match, &'a CursorSubscription)> {
    let message = found.position();
    let is_in_flight = cursor.flights.contains(&(message.partition, message.offset));
    let relation = |one: &CursorSubscription| {
        let from = one.replayed_from.as_deref();
        let replayed = from.and_then(|from| HistoryPosition::parse_start(from, cluster_time::group_time()));
        if one.is_shared() {
            Match::Shared
        } else if is_own && one.has_no_local() {
            Match::NoLocal
        } else if is_missed(cursor, one, found) {
            Match::Missed
        } else if message.offset >= offset_in(&one.starts, message) {
            Match::Plain
        } else if replayed.into_iter().chain(one.replayed_to).any(|start| start < message) {
            Match::Replayed
        } else if from.is_some_and(|from| from.starts_with('-')) {
            Match::MaybeReplayed
        } else if may_have_drained(one, message, route) {
            if is_in_flight { Match::Plain } else { Match::MaybeLater }
        } else {
            Match::Later
        }
    };
    cursor.subscriptions.iter().map(|one| (relation(one), one)).min_by_key(|(how, one)| (*how, &one.filter))
}

/// Whether a subscription has not come to a message, and will pass it because an absent session keeps nothing at QoS 0.
fn is_missed(cursor: &SessionCursor, subscription: &CursorSubscription, found: &LoggedMessage) -> bool {
    let partition = found.partition.index();
    let first_owed = cursor.first_owed(subscription, partition, found.record().qos);
    !subscription.is_shared() && (cursor.next_of(subscription, partition)..first_owed).contains(&found.offset)
}

/// Whether a subscription may have read all of the sealed partition of a message. It may also have begun behind the message.
fn may_have_drained(subscription: &CursorSubscription, message: HistoryPosition, route: Routing) -> bool {
    // A reshape gives a subscription the first offsets of the new partitions.
    let is_after_first = |open: Partition| {
        subscription.starts.get(open.index()).is_some_and(|start| *start > route.first_offset())
    };
    let is_newer_than_reshape = route.open_partitions().any(is_after_first);
    route.is_drained(message.partition.into(), offset_in(&subscription.starts, message))
        && !is_newer_than_reshape
}

/// The one of the offsets of all partitions that concerns a message.
fn offset_in(offsets: &[u64], message: HistoryPosition) -> u64 {
    offsets.get(usize::from(message.partition)).copied().unwrap_or(0)
}

/// State of a message for a subscription that is not shared.
fn state(
    cursor: &SessionCursor,
    subscription: &CursorSubscription,
    message: HistoryPosition,
) -> DeliveryState {
    let next = cursor.next_of(subscription, message.partition.into());
    let is_in_flight = cursor.flights.contains(&(message.partition, message.offset));
    if !is_in_flight && subscription.replayed_to.is_some_and(|sent| sent < message) {
        return DeliveryState::Waiting;
    }
    DeliveryState::of(is_in_flight, message.offset, next)
}

fn has_expired(message: &LoggedMessage) -> bool {
    message.record().expiry_left(message.stamp, cluster_time::group_time()).is_none()
}

/// The words for the number of messages that come before one in its partition.
fn place_in_line(before: MessageCount) -> String {
    if before.is_none() {
        "the next message in its partition".to_owned()
    } else {
        format!("behind {} in its partition", before.words("older message"))
    }
}

/// Whether a session stands below the offset up to which retention has deleted owed messages of a partition.
fn has_lost_messages(cursor: &SessionCursor, partition: usize, lost_below: u64) -> bool {
    let mut plain = cursor.subscriptions.iter().filter(|subscription| !subscription.is_shared());
    plain.any(|subscription| cursor.first_owed(subscription, partition, Qos::ExactlyOnce) < lost_below)
}

/// The answer for a topic without a stored message, in a partition whose oldest messages are deleted.
fn removed_sentence(client_id: &str, has_time: bool, has_lost: bool) -> String {
    let time = if has_time { " up to that time" } else { "" };
    let unread = if has_lost { format!(", and {client_id} had not read that far") } else { String::new() };
    format!(
        "No message is stored for this topic{time}. If there was one with QoS 1, QoS 2 or RETAIN, it was removed by retention{unread}."
    )
}

async fn trace(State(api): Shared, id: Id, url: Url<TraceQuery>) -> Result<Json<Trace>, Problem> {
    let client_id = checked_id(id)?;
    let query = checked(url)?;
    let wanted = WantedMessage::of(&query)?;
    let mut trace = trace_stored(&api, &client_id, &query.topic, wanted).await?;
    if wanted == WantedMessage::Last
        && let Some(due) = next_due(&api, &query.topic).await?
    {
        let sentence = format!(" A delayed message to this topic waits, and is due at {due}.");
        if let (None, Some(step)) = (&trace.position, trace.steps.last_mut()) {
            step.detail = format!("No published message was found.{sentence}");
            trace.sentence.clone_from(&step.detail);
        } else {
            trace.scope.push_str(&sentence);
        }
    }
    Ok(Json(trace))
}

/// Traces a message that was published to the topic.
async fn trace_stored(
    api: &ApiState,
    client_id: &str,
    topic: &str,
    wanted: WantedMessage,
) -> Result<Trace, Problem> {
    let (found, complete) = wanted.find(api, topic).await?;
    let session = api.session(client_id, Some(topic)).await?;
    let rules = api.describe_topic_rules(topic, wanted.until()).await?;
    let mut trace = Trace { scope: rules.trim_start().to_owned(), ..Trace::default() };
    let shared = api.shared().await?;
    // The partition of the topic in each generation, with the offset at which it has begun.
    let homes =
        || shared.route.generations().map(|route| (route.partition(topic).index(), route.first_offset()));
    let has_lost =
        homes().any(|(at, _)| has_lost_messages(&session.cursor, at, shared.cleaned[at].counted_below()));
    let Some(found) = found else {
        let logs = api.cluster().await?.partitions;
        let is_cut =
            homes().any(|(at, began_at)| logs.get(at).is_some_and(|log| log.first_offset > began_at));
        if matches!(wanted, WantedMessage::At(_)) {
            let detail =
                "The log has no message on this topic at that position. Retention may have removed it.";
            trace.add("published", Some(false), detail);
        } else if complete && is_cut {
            trace.add(
                "published",
                Some(false),
                removed_sentence(client_id, wanted != WantedMessage::Last, has_lost),
            );
        } else if complete {
            let detail =
                "No message is stored for this topic. Only QoS 1, QoS 2 and retained messages are stored.";
            trace.add("published", Some(false), detail);
        } else {
            let detail = "No message on this topic is among the newest stored messages. To trace an older one, give its time.";
            trace.add("published", None, detail);
        }
        return Ok(trace);
    };
    let time = Time(found.stamp);
    let away = if session.client.node.is_none() {
        format!(" {client_id} does not get QoS 0 messages while it is not connected.")
    } else {
        String::new()
    };
    trace.scope = format!(
        "This is {}, published at {time}. QoS 0 is not stored, so it cannot be traced.{away}{rules}",
        wanted.words(topic)
    );
    (trace.position, trace.time) = (Some(found.position().to_string()), Some(time));
    let (publisher, qos) = (found.record().author(), found.record().qos.get());
    (trace.client_id, trace.qos) =
        (api.publisher_names([publisher].into()).await?.remove(&publisher), Some(qos));
    let by = trace.client_id.as_ref().map_or_else(String::new, |publisher| format!(" by {publisher}"));
    trace.add("published", Some(true), format!("The message was published{by} with QoS {qos} at {time}."));
    let (partition, offset) = (found.partition.get(), found.offset);
    trace.add("committed", Some(true), format!("It is stored in partition {partition} at offset {offset}."));
    if let Some(subscription) = trace.add_subscription(&session, &found, shared.route) {
        let (passed, detail) = api.delivery(&session, subscription, &found, has_expired(&found)).await?;
        let earlier = if has_lost {
            " Earlier messages in its partition were removed by retention before the client read them."
        } else {
            ""
        };
        trace.add("delivered", passed, detail + earlier);
        if passed != Some(false)
            && let Some((has_outputs, detail)) = republished(api, client_id, &found).await?
        {
            trace.add("republished", if has_outputs { passed } else { Some(false) }, detail);
        }
    }
    Ok(trace)
}

impl ApiState {
    /// Result and sentence of the last step that a request has reached. It expires just now, so it was not skipped for that.
    pub(super) async fn trace_request(
        &self,
        session: &SessionStatus,
        request: &LoggedMessage,
    ) -> Result<(Option<bool>, String), Problem> {
        let mut trace = Trace::default();
        match trace.add_subscription(session, request, self.shared().await?.route) {
            Some(subscription) => self.delivery(session, subscription, request, false).await,
            None => Ok((Some(false), trace.sentence)),
        }
    }

    /// Result and sentence of the step `delivered`.
    async fn delivery(
        &self,
        session: &SessionStatus,
        subscription: &CursorSubscription,
        found: &LoggedMessage,
        has_expired: bool,
    ) -> Result<(Option<bool>, String), Problem> {
        let (client_id, message) = (&session.client.client_id, found.position());
        let away = if session.client.node.is_some() { "" } else { ", which is not connected" };
        let drops = Drops::find(self, vec![client_id.clone()], message).await?;
        let end = drops.end(self, session, found, has_expired);
        let detail = match state(&session.cursor, subscription, message) {
            // The drop may not be committed yet.
            _ if drops.has(client_id) => return Ok(end.await?.step(session)),
            DeliveryState::Sent => {
                format!("The message was sent, and not acknowledged by {client_id}{away}.")
            }
            _ if subscription.is_shared() => {
                return self.shared_delivery(subscription, message, has_expired).await;
            }
            DeliveryState::Acknowledged => return Ok(end.await?.step(session)),
            _ if is_missed(&session.cursor, subscription, found) => format!(
                "{client_id} gets the message with QoS 0, so it was not kept while the client was offline. \
                 Publish and subscribe with QoS 1 or 2."
            ),
            _ if has_expired => format!("The message has expired while it waited for {client_id}{away}."),
            _ if subscription.replayed_to.is_some() => {
                format!("The message waits for {client_id}{away}, until its replay has come that far.")
            }
            _ => {
                let before = self
                    .count_before(Backlog::of_session(&self.session(client_id, None).await?), message)
                    .await?;
                format!("The message waits for {client_id}{away}. It is {}.", place_in_line(before))
            }
        };
        Ok((Some(false), detail))
    }

    /// The same for a member of a shared subscription that does not hold the message.
    async fn shared_delivery(
        &self,
        subscription: &CursorSubscription,
        message: HistoryPosition,
        has_expired: bool,
    ) -> Result<(Option<bool>, String), Problem> {
        let share = &subscription.filter;
        let query = |reply| Query::Status(StatusQuery::Share { share: share.clone(), message, reply });
        Ok(match self.ask(query).await? {
            Some((DeliveryState::Waiting, _)) if has_expired => {
                (Some(false), format!("The message has expired while it waited for a member of {share}."))
            }
            Some((DeliveryState::Waiting, next)) => {
                let unread = Backlog::of_filters(
                    [subscription.plain()],
                    vec![(message.partition, next..u64::MAX)],
                    Reception::of_receiver(share),
                );
                let place = place_in_line(self.count_before(unread, message).await?);
                (Some(false), format!("The message waits for a member of {share}. It is {place}."))
            }
            Some((DeliveryState::Sent, _)) => {
                (Some(false), format!("No member of {share} has acknowledged the message yet."))
            }
            _ => (
                None,
                format!(
                    "{share} has passed the message. Only one member gets a message, and there is no record of which."
                ),
            ),
        })
    }

    /// The unread messages of a backlog that come before a message in its partition.
    async fn count_before(
        &self,
        backlog: Backlog,
        message: HistoryPosition,
    ) -> Result<MessageCount, Problem> {
        let before = backlog.passed(|partition| (partition == message.partition).then_some(message.offset));
        let found = before.find_unread(self, Instant::now()).await?;
        Ok(MessageCount { messages: found.total, is_partial: found.is_partial })
    }

    /// Durable sessions that get a message, and whether there may be more. `publisher` is its client id.
    pub(crate) async fn receivers(
        &self,
        found: &LoggedMessage,
        publisher: Option<&String>,
    ) -> Result<(Vec<Receiver>, bool), Problem> {
        let (topic, message) = (found.record().topic, found.position());
        let page = PageQuery { limit: 4 * RECEIVERS_MAX, after: None };
        let Page { items, next } = self.recorded_subscriptions(topic, page).await?;
        let clients: BTreeSet<String> = items.into_iter().map(|one| one.client_id).collect();
        let clients = Vec::from_iter(clients);
        let sessions = self.recorded_sessions(clients.clone(), Some(topic)).await?;
        let drops = Drops::find(self, clients, message).await?;
        let route = self.shared().await?.route;
        let mut receivers = Vec::new();
        let mut has_more = next.is_some();
        for session in &sessions {
            let SessionStatus { client, cursor, .. } = session;
            let is_own = publisher == Some(&client.client_id);
            let Some((how, subscription)) = best_match(cursor, found, is_own, route) else { continue };
            has_more |= how == Match::MaybeLater;
            if how > Match::Replayed || cursor.allowed == Some(false) {
                continue;
            }
            if receivers.len() == RECEIVERS_MAX {
                return Ok((receivers, true));
            }
            let mut before = 0;
            let state = match state(cursor, subscription, message) {
                DeliveryState::Sent => ReceiverState::Sent,
                DeliveryState::Waiting if has_expired(found) => ReceiverState::Expired,
                DeliveryState::Waiting => {
                    if let Some(whole) =
                        self.recorded_sessions(vec![client.client_id.clone()], None).await?.pop()
                    {
                        before = self.count_before(Backlog::of_session(&whole), message).await?.messages;
                    }
                    ReceiverState::Waiting
                }
                DeliveryState::Acknowledged => {
                    match drops.end(self, session, found, has_expired(found)).await? {
                        DeliveryEnd::Acknowledged => ReceiverState::Acknowledged,
                        DeliveryEnd::Dropped(DropCause::Expired) => ReceiverState::Expired,
                        DeliveryEnd::Dropped(_) => ReceiverState::Dropped,
                        DeliveryEnd::Unknown(_) => ReceiverState::Unknown,
                    }
                }
            };
            receivers.push(Receiver { client_id: client.client_id.clone(), state, before });
        }
        Ok((receivers, has_more))
    }
}
