//! Publishes a message for a script or an operator. The answer comes when the message is stored on a majority of the nodes.

use axum::Extension;
use axum::extract::State;
use axum::http::{Method, StatusCode};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_codec::Property;
use holdfast_node_api::rights::OPERATOR;
use holdfast_node_base::cluster_time;
use holdfast_node_base::topic::is_wildcard;
use holdfast_node_channel::history::POSITION;
use holdfast_node_channel::query::append::{Append, Writer};
use holdfast_node_channel::query::publish_outcome::PublishOutcome;
use holdfast_node_channel::query::{PublishedMessage, Query};
use holdfast_node_channel::topic_rates::TopicBatch;
use holdfast_node_ingress::{self as ingress, AdmittedEntry, Entrance, Origin, Rejected};
use holdfast_node_integration::topic_rules::Sender;
use holdfast_node_state::access::AuditedAction;
use serde::Deserialize;
use utoipa::ToSchema;

use super::delayed_publish::{delay_header, split_delay};
use super::topic_rules::sender_name;
use crate::auth::requester::Requester;
use crate::auth::routes::Routes;
use crate::context::input::{Body, Shared, checked_body};
use crate::context::state::ApiState;
use crate::http::local_node::message_limits;
use crate::http::problem::Problem;
use crate::openapi::{Operation, RouteHarm};

/// Bytes of a topic, as for clients.
const TOPIC_BYTES_MAX: usize = 4_096;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        publish,
        Operation::new(Method::POST, "/api/v1/publish", OPERATOR).harm(RouteHarm::None)
            .named("publish", "Publishes a message. The response is sent when a majority of the replicas has the message on disk.")
            .answers(204, "It is stored.")
            .fails(400, "The message is invalid, or a topic rule refuses it: then `code` is topic_rule.")
            .fails(403, "The topic roles of the token do not allow its topic, its QoS or its RETAIN flag.")
            .fails(
                503,
                "This node is not serving, or the broker does not respond: the message may be stored or not.",
            )
            .fails(409, "A delayed message needs a higher feature level.")
            .fails(507, "The disk of a node is full."),
    );
}

/// The message.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = NewMessage)]
pub(super) struct Message {
    /// Name of the topic. `$delayed/SECONDS/TOPIC` delays the message.
    pub(super) topic: String,
    /// The payload as text.
    pub(super) payload: Option<String>,
    /// The payload as base64, instead of text.
    pub(super) payload_base64: Option<String>,
    /// Highest QoS with which subscribers get it.
    #[serde(default = "at_least_once")]
    #[schema(maximum = 2, default = 1)]
    pub(super) qos: u8,
    /// Store it as the retained message of the topic. An empty payload deletes the retained message.
    #[serde(default)]
    pub(super) retain: bool,
    /// Seconds until it expires. With 0 it does not expire.
    pub(super) expiry_seconds: Option<u32>,
    pub(super) content_type: Option<String>,
    /// Payload Format Indicator.
    #[serde(default)]
    pub(super) is_text: bool,
    pub(super) response_topic: Option<String>,
    /// As base64.
    pub(super) correlation_data: Option<String>,
    #[serde(default)]
    pub(super) user_properties: Vec<UserProperty>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = MessageUserProperty)]
pub(super) struct UserProperty {
    name: String,
    value: String,
}

pub(super) fn at_least_once() -> u8 {
    1
}

async fn publish(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    body: Body<Message>,
) -> Result<StatusCode, Problem> {
    check_and_store(&api, &requester, checked_body(body)?).await
}

/// Publishes a message in the name of a requester.
pub(super) async fn check_and_store(
    api: &ApiState,
    requester: &Requester,
    body: Message,
) -> Result<StatusCode, Problem> {
    let mut message = message(body).map_err(|detail| Problem::bad_request(detail.to_owned()))?;
    let delay = split_delay(api, &mut message).await?;
    let entry = admit(api, requester, &message, delay).await?;
    let mut counted = TopicBatch::default();
    counted.add(&message.topic, &message.payload, cluster_time::group_time(), 1);
    // A token with topic roles acts as a client. Its messages would push the actions of operators out of the audit records.
    if requester.topic_roles().is_none() {
        api.audit(&requester.author, vec![AuditedAction::new("publish", &message.topic, None)]).await?;
    }
    let writer = if delay.is_some() { Writer::Delayed } else { Writer::Api };
    match api.ask(|reply| Query::Append(Append { entry, writer, reply })).await? {
        PublishOutcome::Stored if delay.is_some() => Ok(StatusCode::NO_CONTENT),
        PublishOutcome::Stored => {
            api.count_topics(counted);
            Ok(StatusCode::NO_CONTENT)
        }
        PublishOutcome::Full => {
            let cluster = api.ask(|reply| Query::Cluster { reply }).await?;
            let is_refusing = cluster.partitions.iter().any(|partition| partition.refuses_messages);
            let cause =
                cluster.nodes.iter().find_map(|node| node.load.storage?.cause(cluster.name_of(node.id)));
            let unknown = "the disk of a node is full, or its memory too low for a retained or delayed message (memory_max, storage.retained_index_bytes)";
            let detail = cause.filter(|_| is_refusing).unwrap_or_else(|| unknown.to_owned());
            Err(Problem::new(StatusCode::INSUFFICIENT_STORAGE, detail))
        }
        PublishOutcome::NotServing => Err(Problem::unavailable("this node is not serving; try another node")),
    }
}

/// The record for the log. `delay` is in seconds.
async fn admit(
    api: &ApiState,
    requester: &Requester,
    message: &PublishedMessage,
    delay: Option<u32>,
) -> Result<AdmittedEntry, Problem> {
    let rights = api.topic_access(requester.topic_roles()).await?;
    let shared = api.shared().await?;
    // No client has an empty client id, so No Local concerns nobody.
    let publisher = api.ask(|reply| Query::PublisherHash { client_id: String::new(), reply }).await?;
    let limits = message_limits(&api.node.get()?.config);
    let checked =
        ingress::check(&limits, Origin::new(Entrance::Api, rights.0.as_deref()), message.record(publisher));
    let checked = checked.map_err(|rejected| match rejected {
        Rejected::Forbidden => rights.refusal_of_message(&message.topic),
        _ => Problem::bad_request(rejected.to_string()),
    })?;
    let user = sender_name(requester);
    let sender = Sender { user: user.as_deref(), ..Sender::default() };
    let mut rules = shared.topic_rules.applier();
    let admitted = checked.admit(&mut rules, sender, cluster_time::date()).map_err(|refusal| {
        let (rejected, address) = (Rejected::from(refusal), requester.author.address.parse().ok());
        shared.report_rejection(&rejected, sender, address, &message.topic, cluster_time::group_time());
        Problem::bad_request(rejected.to_string()).with_code("topic_rule")
    })?;
    let Some(seconds) = delay else { return Ok(AdmittedEntry::new(shared.route, admitted)) };
    let header = delay_header(requester, &rights, &checked, seconds)?;
    Ok(AdmittedEntry::new(
        shared.route,
        admitted.with_header(header.waiting_record(*admitted, &mut Vec::new())),
    ))
}

/// Whether a string is a Topic Name.
pub(super) fn is_name(topic: &str) -> bool {
    (1..=TOPIC_BYTES_MAX).contains(&topic.len()) && !topic.contains('\0') && !is_wildcard(topic)
}

/// Checks the form of a message, as the codec checks a PUBLISH.
pub(super) fn message(message: Message) -> Result<PublishedMessage, &'static str> {
    let Message { topic, payload, payload_base64, qos, retain, expiry_seconds, .. } = message;
    if !is_name(&topic) || !message.response_topic.as_deref().is_none_or(is_name) {
        return Err("`topic` and `response_topic` must have from 1 to 4096 bytes, and no wildcard");
    }
    if qos > 2 {
        return Err("`qos` must be 0, 1 or 2");
    }
    let payload = match (payload, payload_base64) {
        (text, None) => text.unwrap_or_default().into_bytes(),
        (None, Some(text)) => STANDARD.decode(text).map_err(|_| "`payload_base64` is not base64")?,
        (Some(_), Some(_)) => return Err("a message may have either `payload` or `payload_base64`"),
    };
    let mut properties = Vec::new();
    let texts = message.user_properties.iter().flat_map(|one| [&one.name, &one.value]);
    let is_text = |text: &String| text.len() <= usize::from(u16::MAX) && !text.contains('\0');
    if !texts.chain(&message.content_type).all(is_text) {
        return Err("a property may have at most 65535 bytes, and no U+0000");
    }
    if message.is_text {
        std::str::from_utf8(&payload).map_err(|_| "the payload is not UTF-8, although `is_text` says so")?;
        Property::PayloadFormatIndicator(true).encode(&mut properties);
    }
    if let Some(topic) = &message.response_topic {
        Property::ResponseTopic(topic).encode(&mut properties);
    }
    if let Some(text) = &message.correlation_data {
        let data = STANDARD.decode(text).ok().filter(|data| data.len() <= usize::from(u16::MAX));
        Property::CorrelationData(&data.ok_or("`correlation_data` must be base64 of at most 65535 bytes")?)
            .encode(&mut properties);
    }
    if let Some(kind) = &message.content_type {
        Property::ContentType(kind).encode(&mut properties);
    }
    for UserProperty { name, value } in message.user_properties.iter().filter(|one| one.name != POSITION) {
        Property::UserProperty(name, value).encode(&mut properties);
    }
    Ok(PublishedMessage { topic, payload, qos, retain, expiry: expiry_seconds, properties, is_silent: false })
}
