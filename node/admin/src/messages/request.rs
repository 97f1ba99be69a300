//! Publishes a request to a device, and returns its first answer. MQTT 5.0, 4.10.
//!
//! A request is state of one HTTP handler only. It has no session, and ends with its connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::{Extension, Json};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_node_access::Action;
use holdfast_node_api::format::counted;
use holdfast_node_api::rights::{Least, OPERATOR};
use holdfast_node_base::message::Record;
use holdfast_node_base::metrics::{count_device_request, record_device_answer};
use holdfast_node_base::topic::is_reserved;
use holdfast_node_channel::history::{Correlation, HistoryFilter, Watch, WatchedMessage};
use holdfast_node_channel::query::Query;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use utoipa::ToSchema;

use super::history::{Message, Properties};
use super::publish::{self, UserProperty, at_least_once, is_name};
use super::unanswered;
use crate::auth::admission::Admission;
use crate::auth::requester::Requester;
use crate::auth::routes::Routes;
use crate::auth::topic_access::TopicAccess;
use crate::context::input::{Body, Shared, checked_body};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::openapi::{Operation, RouteHarm};

const TIMEOUT_SECONDS_DEFAULT: u32 = 5;
/// With the publish and the search for a cause, it fits the 30 seconds that the server gives each request.
const TIMEOUT_SECONDS_MAX: u32 = 20;
/// Time that an answer waits for the client id of its publisher.
const NAME_WAIT: Duration = Duration::from_millis(500);

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        request,
        Operation::new(Method::POST, "/api/v1/request", OPERATOR)
            .harm(RouteHarm::None)
            .named(
                "request",
                "Publishes a request, and returns the first answer. It also needs the permission `payloads`.",
            )
            .answers(200, "The answer.")
            .fails(400, "The request is invalid, or a topic rule refuses it.")
            .fails(429, "Too many requests are open. This one was not published.")
            .fails(503, "This node is not serving: the request may be published or not.")
            .fails(
                504,
                "No answer came. `code` is `absent`, `forbidden`, `undelivered`, `unanswered` or `timeout`.",
            )
            .fails(507, "The disk of a node is full."),
    );
}

/// The request.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct DeviceRequest {
    /// Name of the topic.
    topic: String,
    /// The payload as text.
    payload: Option<String>,
    /// The payload as base64, instead of text.
    payload_base64: Option<String>,
    /// Highest QoS with which subscribers get it.
    #[serde(default = "at_least_once")]
    #[schema(maximum = 2, default = 1)]
    qos: u8,
    /// Seconds to wait for the answer. The request expires after the same time.
    #[schema(minimum = 1, maximum = 20, default = 5)]
    timeout_seconds: Option<u32>,
    /// Topic of the answer. With it, an answer needs no Correlation Data. Default: `response/` and the topic.
    response_topic: Option<String>,
    /// The mount point of the device, with which both topics begin. Default: that of the token's topic roles.
    mount_point: Option<String>,
    content_type: Option<String>,
    /// Payload Format Indicator.
    #[serde(default)]
    is_text: bool,
    #[serde(default)]
    user_properties: Vec<UserProperty>,
}

/// The answer, with its whole payload.
#[derive(Serialize, ToSchema)]
struct DeviceAnswer {
    #[serde(flatten)]
    message: Message,
    properties: Properties,
}

/// The topic of the answer.
struct ResponseTopic {
    full: String,
    /// Without the mount point, which the broker adds to what the device publishes.
    for_device: String,
}

impl DeviceRequest {
    /// Checks both topics.
    fn response_topic(&self, rules: &TopicAccess, levels_max: usize) -> Result<ResponseTopic, &'static str> {
        let of_token = rules.0.as_ref().and_then(|context| context.mount_point());
        let mount_point = self.mount_point.as_deref().or(of_token).unwrap_or_default();
        if !mount_point.is_empty() && !mount_point.ends_with('/') {
            return Err("`mount_point` must end with `/`");
        }
        let outside = "`topic` and `response_topic` must begin with the mount point";
        let topic = self.topic.strip_prefix(mount_point).ok_or(outside)?;
        let for_device = match &self.response_topic {
            Some(named) => named.strip_prefix(mount_point).ok_or(outside)?.to_owned(),
            None => format!("response/{topic}"),
        };
        let full = format!("{mount_point}{for_device}");
        if !is_name(&self.topic) || !is_name(&full) {
            Err("`topic` and `response_topic` must have from 1 to 4096 bytes, and no wildcard")
        } else if [&self.topic, &full]
            .into_iter()
            .any(|topic| is_reserved(topic) || topic.starts_with("$delayed/"))
        {
            Err("`topic` and `response_topic` must not be reserved or delayed topics")
        } else if full.split('/').count() > levels_max {
            Err("the response topic has more levels than mqtt.topic_levels_max")
        } else if full == self.topic {
            Err("`response_topic` must differ from `topic`, or the request would be its own answer")
        } else {
            Ok(ResponseTopic { full, for_device })
        }
    }

    fn into_message(self, response_topic: String, correlation_data: &str, seconds: u32) -> publish::Message {
        publish::Message {
            topic: self.topic,
            payload: self.payload,
            payload_base64: self.payload_base64,
            qos: self.qos,
            retain: false,
            expiry_seconds: Some(seconds),
            content_type: self.content_type,
            is_text: self.is_text,
            response_topic: Some(response_topic),
            correlation_data: Some(STANDARD.encode(correlation_data)),
            user_properties: self.user_properties,
        }
    }
}

/// Receives the first message of a request on one topic.
struct Inbox {
    messages: mpsc::Receiver<WatchedMessage>,
    ignored: Arc<AtomicU64>,
}

impl Inbox {
    /// Returns when messages of all nodes reach it.
    async fn open(api: &ApiState, topic: &str, correlation: Correlation) -> Result<Self, Problem> {
        let (feed, messages) = mpsc::channel(1);
        let ignored = Arc::default();
        let filter = HistoryFilter::topics(topic);
        let skipped = Arc::clone(&ignored);
        let correlation = Some(correlation);
        api.ask(|reply| Query::Watch(Watch { filter, feed, skipped, started: Some(reply), correlation }))
            .await?;
        Ok(Self { messages, ignored })
    }

    /// Forgets what has come so far.
    fn clear(&mut self) {
        drop(self.messages.try_recv());
        self.ignored.store(0, Ordering::Relaxed);
    }

    /// A sentence on the messages that were no answers; empty if there were none.
    fn ignored_note(&self, topic: &str) -> String {
        match self.ignored.load(Ordering::Relaxed) {
            0 => String::new(),
            count => format!(
                " {} on {topic} had the retain flag, or lacked the Correlation Data of this request.",
                counted(count, "message")
            ),
        }
    }
}

async fn request(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    Extension(admission): Extension<Admission>,
    body: Body<DeviceRequest>,
) -> Result<Json<DeviceAnswer>, Problem> {
    let result = exchange(&api, &requester, &admission, checked_body(body)?).await;
    count_device_request(match &result {
        Ok(_) => "answered",
        Err(problem) if problem.status() == StatusCode::GATEWAY_TIMEOUT => {
            problem.code().unwrap_or("timeout")
        }
        Err(problem) if problem.status() == StatusCode::TOO_MANY_REQUESTS => "busy",
        Err(_) => "failed",
    });
    result.map(Json)
}

async fn exchange(
    api: &ApiState,
    requester: &Requester,
    admission: &Admission,
    request: DeviceRequest,
) -> Result<DeviceAnswer, Problem> {
    let _open = api.live.requests.admit(&requester.author.name, api.connections_max).map_err(|bound| {
        Problem::new(StatusCode::TOO_MANY_REQUESTS, format!("{bound}; try again, or use another node"))
            .with_code("busy")
    })?;
    let _pinned = admission.pin_connection();
    let response_topic = check(api, requester, &request).await?;
    let seconds = request.timeout_seconds.unwrap_or(TIMEOUT_SECONDS_DEFAULT);
    let data = new_correlation_data()?;
    let correlation = |is_optional| Correlation { data: data.clone().into(), is_optional };
    // The request is watched too: its position in the log tells later who has received it.
    let (mut published, mut answers) = tokio::try_join!(
        Inbox::open(api, &request.topic, correlation(false)),
        Inbox::open(api, &response_topic.full, correlation(request.response_topic.is_some())),
    )?;
    answers.clear();
    let began = Instant::now();
    let message = request.into_message(response_topic.for_device, &data, seconds);
    publish::check_and_store(api, requester, message).await?;
    let answer = timeout(Duration::from_secs(seconds.into()), answers.messages.recv()).await;
    if answer == Ok(None) {
        return Err(Problem::unavailable(
            "the request is published, but this node stopped serving before an answer came",
        ));
    }
    // Permissions may have been withdrawn during the wait.
    if !admission.is_valid().await {
        return Err(not_allowed("the request is published, but your login or token is no longer accepted"));
    }
    check_read(&api.topic_access(requester.topic_roles()).await?, &response_topic.full)?;
    if let Ok(Some(answer)) = answer {
        record_device_answer(began.elapsed());
        return show(api, &answer).await;
    }
    // Such a token acts as a client, which learns nothing about other clients.
    if requester.topic_roles().is_some() {
        return Err(Problem::new(StatusCode::GATEWAY_TIMEOUT, "timeout").with_code("timeout"));
    }
    let ignored = answers.ignored_note(&response_topic.full);
    let diagnosis = unanswered::diagnose(api, published.messages.try_recv().ok(), &response_topic.full).await;
    let detail = format!("no answer within {seconds} s. {}{ignored}", diagnosis.detail);
    Err(Problem::new(StatusCode::GATEWAY_TIMEOUT, detail).with_code(diagnosis.cause.code()))
}

/// Nobody can guess it, so only a receiver of the request can send it back. It is short text, for small devices.
fn new_correlation_data() -> Result<String, Problem> {
    let mut bytes = [0; 12];
    getrandom::fill(&mut bytes)
        .map_err(|_| Problem::unavailable("the system's random number generator failed"))?;
    Ok(STANDARD.encode(bytes))
}

/// The checks that come before the topics are watched.
async fn check(
    api: &ApiState,
    requester: &Requester,
    request: &DeviceRequest,
) -> Result<ResponseTopic, Problem> {
    if !Least::Payloads.is_met_by(requester.rights) {
        return Err(not_allowed("reading the answer needs the permission `payloads`"));
    }
    if request.timeout_seconds.is_some_and(|seconds| !(1..=TIMEOUT_SECONDS_MAX).contains(&seconds)) {
        return Err(Problem::bad_request(format!(
            "the timeout must be from 1 to {TIMEOUT_SECONDS_MAX} seconds"
        )));
    }
    let rules = api.topic_access(requester.topic_roles()).await?;
    rules.check_publish(&request.topic)?;
    let levels_max = api.node.get()?.config.mqtt.topic_levels_max;
    let response_topic =
        request.response_topic(&rules, levels_max).map_err(|fault| Problem::bad_request(fault.to_owned()))?;
    check_read(&rules, &response_topic.full)?;
    Ok(response_topic)
}

fn check_read(rules: &TopicAccess, topic: &str) -> Result<(), Problem> {
    if rules.allow(Action::Subscribe, topic) {
        return rules.check_filter(topic);
    }
    Err(not_allowed(&format!("the topic roles of this token may not subscribe to {topic}")))
}

fn not_allowed(detail: &str) -> Problem {
    Problem::new(StatusCode::FORBIDDEN, detail).with_code("not_allowed")
}

async fn show(api: &ApiState, answer: &WatchedMessage) -> Result<DeviceAnswer, Problem> {
    let (record, _) =
        Record::decode(&answer.record).ok_or_else(|| Problem::unavailable("the answer cannot be read"))?;
    // A session group without a leader must not cost the answer.
    let names = timeout(NAME_WAIT, api.publisher_names([record.publisher].into())).await;
    let names = names.ok().and_then(Result::ok).unwrap_or_default();
    Ok(DeviceAnswer {
        message: Message::watched(answer, &record, &names),
        properties: Properties::of(&record),
    })
}
