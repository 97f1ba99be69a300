//! `test`, `preview` and `warnings`, for saved or unsaved settings. They do not touch the session.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::extract::State;
use axum::http::Method;
use axum::{Extension, Json};
use holdfast_codec::{Property, RawProperties};
use holdfast_node_access::{Action, SecurityContext};
use holdfast_node_api::rights::ADMIN;
use holdfast_node_base::cluster_time;
use holdfast_node_base::logged_message::{HistoryPosition, LoggedMessage};
use holdfast_node_base::message::Record;
use holdfast_node_base::offsets::{RECOVERY_GAP, messages_between};
use holdfast_node_base::routing::Partition;
use holdfast_node_base::topic::matches_filter;
use holdfast_node_channel::history::{HistoryCursor, HistoryFilter, HistoryQuery, HistoryRequest, Watch};
use holdfast_node_channel::query::{PublishedMessage, Query};
use holdfast_node_integration::assignment::IntegrationRole;
use holdfast_node_integration::batch::{Message, TargetContext};
use holdfast_node_integration::failure::{Failure, InvalidSetting};
use holdfast_node_integration::logged::{for_target, is_wanted, meets_condition};
use holdfast_node_integration::outcome::Preview;
use holdfast_node_integration::settings::{IntegrationSettings, KindSettings};
use holdfast_node_runner::bridge::probe;
use holdfast_node_runner::republish::renderer::{Rendered, Renderer};
use holdfast_node_runner::target::Target;
use holdfast_node_state::access::Author;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tokio::sync::mpsc;
use utoipa::ToSchema;

use super::remote_tests::test_at;
use super::rows::{NewSettings, audited, check_name, existing, facts, find, log_bounds, outbound};
use super::schemas::Integration;
use super::status::running_node;
use crate::access::role_warnings;
use crate::auth::routes::Routes;
use crate::context::answers::IntegrationTest;
use crate::context::input::{Body, Id, Shared, checked_body, checked_id};
use crate::context::nodes::TestQuestion;
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::openapi::{Operation, RouteHarm};

/// Messages that a preview shows.
const SHOWN_MAX: usize = 10;
/// Offsets at the end of each partition that are searched, step by step until enough messages are found.
const DEPTHS: [u64; 4] = [16, 256, 4_096, 65_536];
/// Time after which the search ends with the messages that it has.
const SEARCH_MAX: Duration = Duration::from_secs(3);
/// Time for which matching messages are counted.
const SAMPLE_TIME: Duration = Duration::from_secs(1);

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        test,
        Operation::new(Method::POST, "/api/v1/integrations/{name}/test", ADMIN)
            .harm(RouteHarm::None)
            .named("testIntegration", "Connects with saved or unsaved settings, from the node that runs the integration or else from this one.")
            .fails(404, "No such integration."),
    );
    routes.add(
        preview,
        Operation::new(Method::POST, "/api/v1/integrations/{name}/preview", ADMIN)
            .harm(RouteHarm::None)
            .named("previewIntegration", "Renders the last 10 matching messages, and sends none.")
            .fails(404, "No such integration."),
    );
    routes.add(
        warnings,
        Operation::new(Method::POST, "/api/v1/integrations/{name}/warnings", ADMIN)
            .harm(RouteHarm::None)
            .named("integrationWarnings", "Names the likely mistakes in saved or unsaved settings.")
            .fails(404, "No such integration."),
    );
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct TestRequest {
    #[schema(value_type = Option<Integration>)]
    settings: Option<Map<String, Value>>,
    /// Also send a test message.
    #[serde(default)]
    send: bool,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct PreviewRequest {
    #[schema(value_type = Option<Integration>)]
    settings: Option<Map<String, Value>>,
}

/// The newest matching messages, as they would be sent.
#[derive(Serialize, ToSchema)]
pub(super) struct IntegrationPreview {
    requests: Vec<PreviewedMessage>,
    messages: usize,
    /// Matching messages per second.
    matching: MatchingRates,
}

/// One message as it would be sent, or why it would not.
#[derive(Serialize, ToSchema)]
struct PreviewedMessage {
    #[serde(flatten)]
    preview: Preview,
    topic: String,
    /// Why the message would be a dead letter, or be skipped.
    #[schema(required)]
    error: Option<String>,
    /// Whether it would be skipped for that error. The body is then its payload.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    skipped: bool,
}

/// Matching messages per second, by QoS.
#[derive(Serialize, ToSchema)]
struct MatchingRates {
    qos0: u64,
    qos1: u64,
    qos2: u64,
}

/// The settings of the request, else the saved ones, and the context of a target that has no epoch.
async fn prepare(
    api: &ApiState,
    name: String,
    unsaved: Option<Map<String, Value>>,
) -> Result<(IntegrationSettings, TargetContext), Problem> {
    check_name(&name)?;
    let settings = match unsaved {
        Some(body) => NewSettings::of_request(api, body, find(api, &name).await?.as_ref())?.parsed,
        None => IntegrationSettings::parse(&existing(api, &name).await?.row.settings)?,
    };
    let cluster = api.ask(|reply| Query::Cluster { reply }).await?;
    let (node, messages_max) = (cluster.node_id, settings.schedule.messages_max);
    Ok((
        settings,
        TargetContext {
            integration: name,
            cluster: cluster.cluster_id,
            node,
            epoch: 0,
            messages_max,
            partitions: cluster.partitions.len() as u16,
            former_partitions: Vec::new(),
        },
    ))
}

async fn test(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    body: Body<TestRequest>,
) -> Result<Json<IntegrationTest>, Problem> {
    let TestRequest { settings, send } = checked_body(body)?;
    let name = checked_id(id)?;
    let (_, context) = prepare(&api, name.clone(), settings.clone()).await?;
    // A test shows secrets to the server that its settings name.
    api.audit(&author, vec![audited(&name, "test")]).await?;
    // Another node has other files, other settings and another way to the target.
    let runner = running_node(&api, &name).await?.filter(|node| *node != context.node);
    let question = TestQuestion { name, settings, send };
    Ok(Json(match runner {
        Some(node) => test_at(&api, node, question).await?,
        None => test_here(&api, question).await?,
    }))
}

/// Connects from this node.
pub(crate) async fn test_here(api: &ApiState, question: TestQuestion) -> Result<IntegrationTest, Problem> {
    let TestQuestion { name, settings, send } = question;
    let (settings, context) = prepare(api, name, settings).await?;
    let (node, sample) = (context.node, test_message(&settings));
    let name = Some("test");
    let message = Message { client_id: name, user: name, common_name: name, ..for_target(&sample) };
    let steps = match &settings.kind {
        KindSettings::Mqtt(bridge) => probe::test(bridge, outbound(api)?, send).await,
        KindSettings::Republish(_) => {
            let reason = "`republish` has no connection to test; `preview` shows what it would publish";
            return Err(InvalidSetting::new("kind", reason).into());
        }
        KindSettings::Target(target) => {
            Target::new(target, context, outbound(api)?)?.test(send.then_some(message)).await
        }
    };
    let ok = steps.iter().all(|step| step.error.is_none());
    Ok(IntegrationTest { ok, node, steps: serde_json::to_value(steps).expect("a step is plain data") })
}

/// The likely mistakes in settings.
#[derive(Serialize, ToSchema)]
pub(super) struct IntegrationWarnings {
    warnings: Vec<String>,
}

async fn warnings(
    State(api): Shared,
    id: Id,
    body: Body<PreviewRequest>,
) -> Result<Json<IntegrationWarnings>, Problem> {
    let (settings, _) = prepare(&api, checked_id(id)?, checked_body(body)?.settings).await?;
    let lists = settings.subscriptions().filter_map(|(filter, _)| role_warnings::of_list(filter));
    Ok(Json(IntegrationWarnings { warnings: lists.chain(settings.warnings()).collect() }))
}

/// A message that the first filter matches.
fn test_message(settings: &IntegrationSettings) -> LoggedMessage {
    let topic = settings.subscriptions().next().map_or("#", |(filter, _)| filter).replace(['+', '#'], "test");
    let payload = br#"{"test":true}"#.to_vec();
    let message = PublishedMessage {
        topic,
        payload,
        qos: 1,
        retain: false,
        expiry: None,
        properties: Vec::new(),
        is_silent: false,
    };
    let (mut record, now) = (Vec::new(), cluster_time::group_time());
    message.record(0).encode(&mut record);
    LoggedMessage { partition: NO_PARTITION, offset: now, stamp: now, record: record.into() }
}

/// Partition in the id of a message that is not in the log. A receiver cannot take it for another message.
const NO_PARTITION: Partition = Partition::new(u16::MAX);

async fn preview(
    State(api): Shared,
    id: Id,
    body: Body<PreviewRequest>,
) -> Result<Json<IntegrationPreview>, Problem> {
    let (settings, context) = prepare(&api, checked_id(id)?, checked_body(body)?.settings).await?;
    let policy = facts(&api).await?.policy;
    let role = IntegrationRole::of(&context.integration, &settings, policy);
    let role = role.map_err(|reason| InvalidSetting::new("role", reason))?;
    let rights = role.as_ref().map(IntegrationRole::context);
    let mut newest =
        Newest { settings: &settings, rights, messages: BTreeMap::new(), failed: BTreeMap::new() };
    tokio::time::timeout(SEARCH_MAX, search_log(&api, &settings, &mut newest)).await.unwrap_or(Ok(()))?;
    let [qos0, qos1, qos2] = sample(&api, &settings, &mut newest).await?;
    let messages: Vec<_> = newest.messages.values().map(for_target).collect();
    let rendered: Vec<_> = match &settings.kind {
        KindSettings::Mqtt(bridge) => newest
            .messages
            .values()
            .map(|one| vec![probe::preview(bridge, &context.cluster, &one.record())])
            .collect(),
        KindSettings::Target(target) => {
            let target = Target::new(target, context, outbound(&api)?)?;
            messages.iter().map(|message| vec![target.preview(message)]).collect()
        }
        KindSettings::Republish(republish) => {
            let mut renderer = Renderer::new(republish, role.as_ref(), context, outbound(&api)?);
            newest.messages.values().map(|message| preview_outputs(renderer.render(message, None))).collect()
        }
    };
    let rendered =
        messages.iter().zip(rendered).flat_map(|(message, all)| std::iter::repeat(message).zip(all));
    let requests = rendered.map(|(message, rendered)| {
        let error = rendered.as_ref().err().map(|failure| failure.reason.clone());
        PreviewedMessage {
            preview: rendered.unwrap_or_default(),
            topic: message.topic.to_owned(),
            error,
            skipped: false,
        }
    });
    let requests = requests.chain(newest.failed.into_values()).collect();
    let matching = MatchingRates { qos0, qos1, qos2 };
    Ok(Json(IntegrationPreview { requests, messages: messages.len(), matching }))
}

/// The first outputs of a republish integration for one message.
fn preview_outputs(rendered: Rendered<'_>) -> Vec<Result<Preview, Failure>> {
    let preview = |output: Record<'_>| {
        let retained = if output.retain { ", retained" } else { "" };
        let properties = RawProperties::new(output.properties);
        let headers = properties.iter().filter_map(|property| match property {
            Property::UserProperty(name, value) => Some((name.to_owned(), value.to_owned())),
            _ => None,
        });
        Ok(Preview {
            destination: format!("{} (QoS {}{retained})", output.topic, output.qos.get()),
            headers: headers.collect(),
            ..Preview::of_body(output.payload)
        })
    };
    match rendered {
        Rendered::Outputs(outputs) => outputs.iter().take(SHOWN_MAX).map(|output| preview(*output)).collect(),
        Rendered::Failed(failure) => vec![Err(failure)],
        Rendered::Skipped(_) | Rendered::EndOfRing => Vec::new(),
    }
}

/// The newest messages that an integration would get.
struct Newest<'a> {
    settings: &'a IntegrationSettings,
    rights: Option<SecurityContext>,
    messages: BTreeMap<HistoryPosition, LoggedMessage>,
    /// Those for which `when` fails. They are apart, so that they hide no message that would be sent.
    failed: BTreeMap<HistoryPosition, PreviewedMessage>,
}

impl Newest<'_> {
    fn add(&mut self, message: LoggedMessage) {
        let (record, position) = (message.record(), message.position());
        let is_allowed = self.rights.as_ref().is_none_or(|own| own.decide(Action::Subscribe, record.topic));
        if !is_allowed || !is_wanted(self.settings, &record) {
            return;
        }
        match meets_condition(self.settings, &message) {
            Ok(false) => {}
            Ok(true) => keep_newest(&mut self.messages, position, message),
            Err(error) => {
                let shown = PreviewedMessage {
                    preview: Preview::of_body(record.payload),
                    topic: record.topic.to_owned(),
                    error: Some(error.failure.reason),
                    skipped: !error.is_dead_letter,
                };
                keep_newest(&mut self.failed, position, shown);
            }
        }
    }
}

fn keep_newest<T>(kept: &mut BTreeMap<HistoryPosition, T>, position: HistoryPosition, item: T) {
    kept.insert(position, item);
    if kept.len() > SHOWN_MAX {
        kept.pop_first();
    }
}

/// The offset at which the last `count` messages of a partition begin. The gap of a recovery has none.
fn start_of_last(partition: u32, stored: &std::ops::Range<u64>, count: u64) -> u64 {
    let mut start = stored.end.saturating_sub(count);
    while start > stored.start && messages_between(partition, start, stored.end) < count {
        start = start.saturating_sub(RECOVERY_GAP);
    }
    start.max(stored.start)
}

async fn search_log(
    api: &ApiState,
    settings: &IntegrationSettings,
    newest: &mut Newest<'_>,
) -> Result<(), Problem> {
    let bounds = log_bounds(api).await?;
    let mut below: Vec<u64> = bounds.iter().map(|has| has.end).collect();
    for depth in DEPTHS {
        let starts: Vec<u64> =
            (0..).zip(&bounds).map(|(partition, has)| start_of_last(partition, has, depth)).collect();
        for (filter, _) in settings.subscriptions() {
            let mut next = Some(HistoryCursor { next: starts.clone(), ..HistoryCursor::default() });
            while let Some(from) = next {
                let query = HistoryQuery {
                    filter: HistoryFilter::topics(filter),
                    from,
                    until: u64::MAX,
                    below: below.clone(),
                    messages_max: 1_024,
                    bytes_max: 1 << 20,
                    read_max: 16 << 20,
                    time_max: api.answer_max / 5,
                };
                let page = api.read(|reply| HistoryRequest::Page(Box::new(query), reply)).await?;
                page.messages.into_iter().for_each(|message| newest.add(message));
                next = page.next;
            }
        }
        if newest.messages.len() == SHOWN_MAX {
            break;
        }
        below = starts;
    }
    Ok(())
}

/// Watches the filters for a second. Returns the matching messages a second by QoS, and adds those that the log lacks.
/// A reader sees only the first messages of a second; the others are assumed to be like them.
async fn sample(
    api: &ApiState,
    settings: &IntegrationSettings,
    newest: &mut Newest<'_>,
) -> Result<[u64; 3], Problem> {
    let _permit =
        api.live.admit().ok_or_else(|| Problem::unavailable("too many readers of live messages"))?;
    let mut readers = Vec::new();
    for (filter, _) in &settings.filters {
        let ((feed, messages), skipped) = (mpsc::channel(256), Arc::new(AtomicU64::new(0)));
        readers.push((messages, Arc::clone(&skipped)));
        (api.broker.send)(Query::Watch(Watch {
            filter: HistoryFilter::topics(filter),
            feed,
            skipped,
            started: None,
            correlation: None,
        }));
    }
    tokio::time::sleep(SAMPLE_TIME).await;
    let (mut rates, mut offset) = ([0.0; 3], 0);
    for (at, (mut messages, skipped)) in readers.into_iter().enumerate() {
        messages.close();
        let weight = 1.0 + skipped.load(Ordering::Relaxed) as f64 / messages.len().max(1) as f64;
        while let Ok(seen) = messages.try_recv() {
            offset += 1;
            let message =
                LoggedMessage { partition: NO_PARTITION, offset, stamp: seen.time, record: seen.record };
            let record = message.record();
            if settings.filters[..at].iter().any(|(earlier, _)| matches_filter(earlier, record.topic)) {
                continue;
            }
            rates[usize::from(record.qos.get())] += weight;
            if seen.position.is_none() && seen.payload_bytes == record.payload.len() {
                newest.add(message);
            }
        }
    }
    Ok(rates.map(|rate: f64| rate.round() as u64))
}
