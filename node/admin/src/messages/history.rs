//! The messages that the log keeps: a list in the order of their times, single messages, and how many there are in each hour.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use bytes::Bytes;
use holdfast_codec::{Property, RawProperties};
use holdfast_node_access::Action;
use holdfast_node_api::answer::{Date, Payload, Time};
use holdfast_node_api::page::cursor;
use holdfast_node_api::rights::{Least, VIEWER};
use holdfast_node_base::cluster_time;
use holdfast_node_base::logged_message::{HistoryPosition, LoggedMessage, parse_time};
use holdfast_node_base::message::Record;
use holdfast_node_base::routing::Partition;
use holdfast_node_base::topic::is_filter;
use holdfast_node_channel::history::{
    HistoryCursor, HistoryFilter, HistoryQuery, HistoryRequest, WatchedMessage,
};
use holdfast_node_channel::query::Query;
use regex::bytes::Regex;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::trace::Receiver;
use crate::auth::requester::Requester;
use crate::auth::routes::Routes;
use crate::auth::topic_access::TopicAccess;
use crate::context::input::{Shared, Url, checked, page_query};
use crate::context::nodes::NodeQuestion;
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::openapi::Operation;

/// Bytes of a payload in a list, at most.
const LISTED_BYTES: usize = 4 * 1024;
/// Bytes of the payload of a single message, at most. A larger one is downloaded.
const SHOWN_BYTES: usize = 1 << 20;
/// Bytes of the messages of a page, about.
const PAGE_BYTES: usize = 1 << 20;
/// Bytes of the log that are read for a page.
const READ_BYTES: u64 = 16 << 20;
/// Time after which a page with few matches ends.
const READ_TIME: Duration = Duration::from_millis(15);
/// Start of a list without `from`.
const FROM: &str = "-1h";

type Place = Result<Path<(u16, u64)>, PathRejection>;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        messages,
        Operation::new(Method::GET, "/api/v1/messages", Least::Payloads)
            .named(
                "messages",
                "Messages in the log, of QoS 1 and 2 and retained ones, in the order of their times.",
            )
            .fails(404, "The log has no message at `partition` and `offset`."),
    );
    routes.add(
        density,
        Operation::new(Method::GET, "/api/v1/messages/density", VIEWER)
            .named("messageDensity", "Number of messages in each hour since the oldest one in the log."),
    );
    routes.add(
        message,
        Operation::new(Method::GET, "/api/v1/messages/{partition}/{offset}", Least::Payloads)
            .named("message", "One message with its properties.")
            .fails(404, "The log does not have the message."),
    );
    routes.add(
        payload,
        Operation::new(Method::GET, "/api/v1/messages/{partition}/{offset}/payload", Least::Payloads)
            .named("payload", "The whole payload of a message.")
            .answers_with("application/octet-stream", "The payload.")
            .fails(404, "The log does not have the message."),
    );
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct MessagesQuery {
    /// Maximum number of items. A page can have fewer although next_cursor is set.
    #[param(minimum = 1, maximum = 1000, default = 100)]
    limit: Option<usize>,
    /// The next_cursor of the previous page.
    cursor: Option<String>,
    /// Only topics that this filter matches.
    filter: Option<String>,
    /// Start time: `-1h`, a time as in RFC 3339, `first` for the oldest message, or the position of the previous message.
    /// Default: `-1h`.
    from: Option<String>,
    /// End time: `-10m` or a time as in RFC 3339.
    until: Option<String>,
    /// With `offset`, instead of `from`: the list begins with this message.
    partition: Option<u16>,
    /// See `partition`.
    offset: Option<u64>,
    /// Only payloads that contain this string.
    contains: Option<String>,
    /// Only messages of this publisher.
    client_id: Option<String>,
}

/// A page of messages.
#[derive(Debug, Serialize, ToSchema)]
struct MessagePage {
    items: Vec<Message>,
    /// For the next page; null at the end.
    #[schema(required)]
    next_cursor: Option<String>,
    /// Messages near this page that no node can read, whether they match or not.
    lost: u64,
    /// All messages before this time were looked at; `null`: all messages.
    #[schema(required)]
    looked_until: Option<Time>,
    /// The log has all messages since this time; `null`: it has all that were ever stored.
    #[schema(required)]
    complete_since: Option<Time>,
    retention: Kept,
}

/// The messages that the log keeps.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Retention)]
struct Kept {
    /// `retention.age`. Limits in bytes may remove messages earlier.
    age_seconds: u64,
    /// Says which messages the log holds.
    holds: &'static str,
}

/// A message as lists show it.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Message {
    /// `None`, as `offset` and `position`, for a message of QoS 0, which is not stored.
    #[schema(required)]
    partition: Option<u16>,
    /// Offset in the partition.
    #[schema(required)]
    offset: Option<u64>,
    /// Position for `holdfast-from`.
    #[schema(required)]
    position: Option<String>,
    /// Time at which it was stored.
    time: Time,
    topic: String,
    /// QoS with which it was published.
    #[schema(maximum = 2)]
    qos: u8,
    retain: bool,
    /// Client id of the publisher, if it is known.
    #[schema(required)]
    client_id: Option<String>,
    /// Why there is no client id.
    #[serde(skip_serializing_if = "Option::is_none")]
    publisher_note: Option<&'static str>,
    /// Bytes of the payload.
    payload_bytes: usize,
    /// The payload, or its beginning.
    payload: Payload,
    /// When it expires; null if it does not.
    #[schema(required)]
    expires: Option<Time>,
}

/// A message with its properties.
#[derive(Debug, Serialize, ToSchema)]
struct WholeMessage {
    #[serde(flatten)]
    message: Message,
    properties: Properties,
    /// Durable sessions that get it.
    receivers: Vec<Receiver>,
    /// Whether there may be more of them.
    more_receivers: bool,
}

/// Properties of a message that are forwarded. MQTT 5.0, 3.3.2.3.
#[derive(Debug, Default, Serialize, ToSchema)]
pub(super) struct Properties {
    /// Whether the publisher says that the payload is text.
    is_text: bool,
    #[schema(required)]
    content_type: Option<String>,
    #[schema(required)]
    response_topic: Option<String>,
    /// Correlation data of a request.
    #[schema(required)]
    correlation_data: Option<Payload>,
    user_properties: Vec<UserProperty>,
}

#[derive(Debug, Serialize, ToSchema)]
struct UserProperty {
    name: String,
    value: String,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct DensityQuery {
    /// Length of a step; `hour` is the default. `auto` gives up to 200 steps.
    #[serde(default)]
    #[param(inline)]
    step: StepLength,
}

#[derive(Default, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum StepLength {
    #[default]
    Hour,
    Auto,
}

/// Messages of each step of time.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = MessageDensity)]
struct Density {
    step_seconds: u64,
    items: Vec<DensityStep>,
    retention: Kept,
    /// The log has all messages since this time; null if it has all that were ever stored.
    #[schema(required)]
    complete_since: Option<Time>,
}

#[derive(Debug, Serialize, ToSchema)]
struct DensityStep {
    /// Start of the step.
    #[schema(value_type = Time)]
    time: Date,
    /// Messages that were stored in it, about.
    messages: u64,
}

async fn messages(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    url: Url<MessagesQuery>,
) -> Result<Json<MessagePage>, Problem> {
    let url = checked(url)?;
    let rules = api.topic_access(requester.topic_roles()).await?;
    let page = page_query(url.limit, url.cursor.as_deref())?;
    let now = cluster_time::group_time();
    let from = match (page.after, url.partition, url.offset) {
        (Some(cursor), ..) => cursor.parse::<HistoryCursor>().ok(),
        (None, Some(partition), Some(offset)) if url.from.is_none() => {
            let first = api.message(Ok(Path((partition, offset))), &rules).await?;
            Some(first.position().previous().into())
        }
        (None, Some(_), _) | (None, _, Some(_)) => {
            return Err(Problem::bad_request(
                "`partition` and `offset` go together, and instead of `from`".to_owned(),
            ));
        }
        (None, None, None) => {
            let from = url.from.as_deref().unwrap_or(FROM);
            HistoryPosition::parse_start(from, now).map(HistoryCursor::from)
        }
    };
    let until = url.until.as_deref().map_or(Some(u64::MAX), |until| parse_time(until, now));
    let (Some(from), Some(until)) = (from, until) else {
        let detail = "`from` and `until` must be times such as -1h or 2026-12-31T12:00:00Z; `from` may also be first, or the \
         position of a message";
        return Err(Problem::bad_request(detail.to_owned()));
    };
    let query = HistoryQuery {
        filter: api.history_filter(url.filter, url.contains, url.client_id, rules).await?,
        from,
        until,
        below: Vec::new(),
        messages_max: page.limit,
        bytes_max: PAGE_BYTES,
        read_max: READ_BYTES,
        time_max: READ_TIME,
    };
    let found = api.read(|reply| HistoryRequest::Page(Box::new(query), reply)).await?;
    let publishers = found.messages.iter().map(|message| message.record().author());
    let names = api.publisher_names(publishers.collect()).await?;
    Ok(Json(MessagePage {
        items: found.messages.iter().map(|message| Message::of(message, &names, LISTED_BYTES)).collect(),
        next_cursor: found.next.map(|next| cursor(&next.to_string())),
        lost: found.lost,
        looked_until: found.looked_until.map(Time),
        complete_since: found.complete_since.map(Time),
        retention: api.kept(),
    }))
}

/// The Topic Filter of a question; without one, all topics.
fn checked_filter(filter: Option<String>) -> Result<String, Problem> {
    let filter = filter.unwrap_or_else(|| "#".to_owned());
    if is_filter(&filter) {
        return Ok(filter);
    }
    Err(Problem::bad_request(format!("`{filter}` is not a topic filter")))
}

async fn density(State(api): Shared, url: Url<DensityQuery>) -> Result<Json<Density>, Problem> {
    let step = (checked(url)?.step == StepLength::Hour).then_some(3_600_000);
    let found = api.read(|reply| HistoryRequest::Density(step, reply)).await?;
    let steps = (0u64..).zip(found.counts);
    let steps =
        steps.map(|(at, messages)| DensityStep { time: Date(found.first + at * found.step), messages });
    Ok(Json(Density {
        step_seconds: found.step / 1_000,
        items: steps.collect(),
        retention: api.kept(),
        complete_since: found.complete_since.map(Time),
    }))
}

async fn message(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    place: Place,
) -> Result<Json<WholeMessage>, Problem> {
    let rules = api.topic_access(requester.topic_roles()).await?;
    let found = api.message(place, &rules).await?;
    let names = api.publisher_names([found.record().author()].into()).await?;
    let properties = Properties::of(&found.record());
    let (receivers, more_receivers) = match requester.topic_roles() {
        // No rule lets a client see the subscriptions of others.
        Some(_) => (Vec::new(), true),
        None => api.receivers(&found, names.values().next()).await?,
    };
    let message = Message::of(&found, &names, SHOWN_BYTES);
    Ok(Json(WholeMessage { message, properties, receivers, more_receivers }))
}

async fn payload(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    place: Place,
) -> Result<Response, Problem> {
    let rules = api.topic_access(requester.topic_roles()).await?;
    let found = api.message(place, &rules).await?;
    // A browser saves it: a payload that is a web page must not run as one of this node.
    let head = [
        (header::CONTENT_TYPE, "application/octet-stream"),
        (header::CONTENT_DISPOSITION, "attachment"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    Ok((head, Bytes::copy_from_slice(found.record().payload)).into_response())
}

impl ApiState {
    /// The filter of a request.
    pub(crate) async fn history_filter(
        &self,
        topics: Option<String>,
        contains: Option<String>,
        client_id: Option<String>,
        rules: TopicAccess,
    ) -> Result<HistoryFilter, Problem> {
        let topics = checked_filter(topics)?;
        rules.check_filter(&topics)?;
        let publisher = match client_id {
            Some(client_id) => Some(self.ask(|reply| Query::PublisherHash { client_id, reply }).await?),
            None => None,
        };
        let contains = contains.map(|text| Regex::new(&regex::escape(&text)));
        let contains =
            contains.transpose().map_err(|_| Problem::bad_request("`contains` is too long".to_owned()))?;
        Ok(HistoryFilter { contains, publisher, reader: rules.0, ..HistoryFilter::topics(&topics) })
    }

    fn kept(&self) -> Kept {
        let holds = "The log holds messages of QoS 1 and 2, and retained ones. Other messages of QoS 0 are not in it.";
        Kept { age_seconds: self.monitor.retention_age.as_secs(), holds }
    }

    /// The message with this partition and offset. One that the rules forbid is not found.
    async fn message(&self, place: Place, rules: &TopicAccess) -> Result<LoggedMessage, Problem> {
        let Path((partition, offset)) =
            place.map_err(|rejection| Problem::bad_request(rejection.body_text()))?;
        let partition = Partition::new(partition);
        let found = self.read(|reply| HistoryRequest::Message(partition, offset, reply)).await?;
        found.filter(|found| rules.allow(Action::Subscribe, found.record().topic)).ok_or_else(|| {
            let detail =
                "the log has no such message; it may have been deleted, see `retention` in the settings";
            Problem::new(StatusCode::NOT_FOUND, detail)
        })
    }

    /// Client ids of the publishers, by their hashes. Nodes remember the last ones whose sessions have ended.
    pub(crate) async fn publisher_names(
        &self,
        hashes: BTreeSet<u64>,
    ) -> Result<HashMap<u64, String>, Problem> {
        if hashes.is_empty() {
            return Ok(HashMap::new());
        }
        let mut names = self.ask(|reply| Query::Publishers { hashes: hashes.clone(), reply }).await?;
        let ended: BTreeSet<u64> =
            hashes.into_iter().filter(|hash| *hash != 0 && !names.contains_key(hash)).collect();
        if !ended.is_empty() {
            let found = self.ask_nodes(NodeQuestion::Publishers, ended).await?;
            names.extend(found.answers.into_iter().flat_map(|(_, names)| names));
        }
        Ok(names)
    }
}

impl Message {
    /// A message of the log. `payload_max`: bytes of the payload that are shown.
    fn of(logged: &LoggedMessage, names: &HashMap<u64, String>, payload_max: usize) -> Self {
        let record = logged.record();
        let shown = &record.payload[..record.payload.len().min(payload_max)];
        let payload_bytes = record.payload.len();
        Self {
            payload_bytes,
            ..Self::new(Some(logged.position()), logged.stamp, &Record { payload: shown, ..record }, names)
        }
    }

    /// A message that comes now.
    pub(crate) fn watched(
        watched: &WatchedMessage,
        record: &Record<'_>,
        names: &HashMap<u64, String>,
    ) -> Self {
        let payload_bytes = watched.payload_bytes;
        Self { payload_bytes, ..Self::new(watched.position, watched.time, record, names) }
    }

    fn new(
        position: Option<HistoryPosition>,
        time: u64,
        record: &Record<'_>,
        names: &HashMap<u64, String>,
    ) -> Self {
        let client_id = names
            .get(&record.author())
            .map(String::as_str)
            .or(record.extension.client_id())
            .map(str::to_owned);
        Self {
            partition: position.map(|position| position.partition),
            offset: position.map(|position| position.offset),
            position: position.map(|position| position.to_string()),
            time: Time(time),
            topic: record.topic.to_owned(),
            qos: record.qos.get(),
            retain: record.retain,
            publisher_note: client_id.is_none().then_some(if record.epoch == 0 {
                "the API or the broker"
            } else {
                "its session has expired"
            }),
            client_id,
            payload_bytes: record.payload.len(),
            payload: Payload(Bytes::copy_from_slice(record.payload)),
            expires: record.expiry.map(|seconds| Time(time + u64::from(seconds) * 1_000)),
        }
    }
}

impl Properties {
    pub(super) fn of(record: &Record<'_>) -> Self {
        let mut properties = Self::default();
        for property in RawProperties::new(record.properties).iter() {
            match property {
                Property::PayloadFormatIndicator(is_text) => properties.is_text = is_text,
                Property::ContentType(text) => properties.content_type = Some(text.to_owned()),
                Property::ResponseTopic(topic) => properties.response_topic = Some(topic.to_owned()),
                Property::CorrelationData(data) => {
                    properties.correlation_data = Some(Payload(Bytes::copy_from_slice(data)));
                }
                Property::UserProperty(name, value) => {
                    let (name, value) = (name.to_owned(), value.to_owned());
                    properties.user_properties.push(UserProperty { name, value });
                }
                _ => {}
            }
        }
        properties
    }
}
