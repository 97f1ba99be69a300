//! The dead letters of topic rules. They outlast their rule, because its removal may be what makes them valid.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::{Extension, Json};
use holdfast_node_api::page::{PageAnswer, PageQuery};
use holdfast_node_api::rights::{ADMIN, Least};
use holdfast_node_base::cluster_time;
use holdfast_node_base::logged_message::LoggedMessage;
use holdfast_node_channel::delayed::DelayedSender;
use holdfast_node_channel::history::{HistoryCursor, HistoryFilter};
use holdfast_node_channel::query::Query;
use holdfast_node_ingress::{self as ingress, Entrance, MessageLimits, Origin, Permission};
use holdfast_node_integration::dead_letter::RULE_TOPIC_PREFIX;
use holdfast_node_integration::topic_rules::{RefusedMessage, RuleApplier, dead_letter_topic};
use holdfast_node_state::access::{AccessKind, AuditedAction, Author};
use holdfast_node_state::partition::delayed::DelayHeader;
use serde::Serialize;
use utoipa::ToSchema;

use super::dead_letters::{DeadLetterQuery, Discard, Discarded, ListedLetter, Retried, Retry};
use crate::auth::requester::Requester;
use crate::auth::routes::Routes;
use crate::context::input::{Body, Id, Shared, Url, checked, checked_body, checked_id, checked_name};
use crate::context::state::ApiState;
use crate::http::local_node::message_limits;
use crate::http::problem::Problem;
use crate::openapi::{Operation, RouteHarm};

/// Dead letters that are read at once.
const PAGE_LETTERS: usize = 1_024;

/// The group time at which the retained message of each topic was published.
type RetainedTimes = BTreeMap<String, Option<u64>>;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        list,
        Operation::new(Method::GET, "/api/v1/access/topic_rules/{name}/dead_letters", Least::Payloads)
            .named("topicRuleDeadLetters", "The dead letters of a topic rule, the oldest first.")
            .fails(404, "No such rule, and no dead letter of a former one."),
    );
    routes.add(
        retry,
        Operation::new(Method::POST, "/api/v1/access/topic_rules/{name}/dead_letters/retry", ADMIN)
            .harm(RouteHarm::None)
            .named(
                "retryTopicRuleDeadLetters",
                "Publishes the dead letters of a topic rule that the rules accept now.",
            )
            .fails(404, "No such rule, and no dead letter of a former one."),
    );
    routes.add(
        discard,
        Operation::new(Method::POST, "/api/v1/access/topic_rules/{name}/dead_letters/discard", ADMIN)
            .harm(RouteHarm::Discard(RULE_TOPIC_PREFIX, ""))
            .named(
                "discardTopicRuleDeadLetters",
                "Gives up dead letters of a topic rule, so that retention deletes them.",
            )
            .fails(404, "No such rule, and no dead letter of a former one."),
    );
}

/// The name in the path, or a problem with status 404.
async fn known_rule(api: &ApiState, id: Id) -> Result<String, Problem> {
    let name = checked_name(checked_id(id)?)?;
    check_known(api, &name).await?;
    Ok(name)
}

async fn check_known(api: &ApiState, name: &str) -> Result<(), Problem> {
    let exists = api.row(AccessKind::TopicRule, name).await?.is_some();
    if exists || api.has_dead_letters(&dead_letter_topic(name)).await? {
        return Ok(());
    }
    Err(Problem::new(
        StatusCode::NOT_FOUND,
        format!("there is no topic rule \"{name}\", and no dead letter of one"),
    ))
}

async fn list(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    id: Id,
    url: Url<DeadLetterQuery>,
) -> Result<Json<PageAnswer<ListedLetter>>, Problem> {
    let name = checked_name(checked_id(id)?)?;
    // This comes first, because it refuses a requester who may not read the letters.
    let page = api.list_dead_letters(&requester, dead_letter_topic(&name), checked(url)?).await?;
    check_known(&api, &name).await?;
    Ok(Json(page.into()))
}

async fn discard(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    body: Body<Discard>,
) -> Result<Json<Discarded>, Problem> {
    let range = checked_body(body)?.range()?;
    let name = known_rule(&api, id).await?;
    api.audit(&author, vec![AuditedAction::new("topic_rule_discard", &name, None)]).await?;
    api.discard_dead_letters(dead_letter_topic(&name), range).await.map(Json)
}

/// Dead letters of a topic rule that are published.
#[derive(Serialize, ToSchema)]
struct RetriedOfRule {
    #[serde(flatten)]
    retried: Retried,
    /// Those that are still refused. They stay dead letters.
    refused: usize,
}

async fn retry(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    body: Body<Retry>,
) -> Result<Json<RetriedOfRule>, Problem> {
    let range = checked_body(body)?.range()?;
    let name = known_rule(&api, id).await?;
    let topic = dead_letter_topic(&name);
    api.audit(&author, vec![AuditedAction::new("topic_rule_retry", &name, None)]).await?;
    let retained = retained_times(&api, &topic).await?;
    let limits = message_limits(&api.node.get()?.config);
    let rules = Mutex::new(api.shared().await?.topic_rules.applier());
    let refused = AtomicUsize::new(0);
    let retried = api.retry_dead_letters(topic, range, |letter| {
        let mut rules = rules.lock().unwrap_or_else(PoisonError::into_inner);
        let record = readmit(letter, &retained, &limits, &mut rules);
        refused.fetch_add(record.is_none().into(), Ordering::Relaxed);
        record
    });
    Ok(Json(RetriedOfRule { retried: retried.await?, refused: refused.load(Ordering::Relaxed) }))
}

/// Looks up the topics of the letters with RETAIN. It comes before the retry, whose own messages would count as newer ones.
async fn retained_times(api: &ApiState, letters: &str) -> Result<RetainedTimes, Problem> {
    let mut times = RetainedTimes::new();
    let mut next = Some(HistoryCursor::default());
    while let Some(from) = next {
        let query = api.dead_letter_query(HistoryFilter::topics(letters), from, PAGE_LETTERS);
        let page = api.read_dead_letters(query).await?.page;
        let messages = page.messages.iter().filter_map(|letter| RefusedMessage::of(letter.record()));
        times.extend(messages.filter(|message| message.retain).map(|message| (message.topic, None)));
        next = page.next;
    }
    for (topic, time) in &mut times {
        let query = |page, reply| Query::Retained { filter: Some(topic.clone()), page, reply };
        let found = api.page(PageQuery { limit: 1, after: None }, query).await?;
        *time = found.and_then(|page| Some(page.items.first()?.published.0));
    }
    Ok(times)
}

/// The encoded record that publishes the message of a letter. `None`: it is still refused.
fn readmit(
    letter: &LoggedMessage,
    retained: &RetainedTimes,
    limits: &MessageLimits,
    rules: &mut RuleApplier,
) -> Option<Vec<u8>> {
    let message = RefusedMessage::of(letter.record())?;
    let sender = message.sender();
    // The publisher had the permission when the message arrived.
    let checked =
        ingress::check(limits, Origin::new(Entrance::Api, Permission::Any), message.record()).ok()?;
    let mut record = *checked.admit(rules, sender, message.date).ok()?;
    let is_outdated = retained.get(&message.topic).is_some_and(|time| *time > Some(letter.stamp));
    // The deletion on a topic with a control character keeps its flag, because it is nothing else.
    record.retain &= !is_outdated || checked.is_silent();
    let due = letter.stamp + u64::from(message.delay.unwrap_or(0)) * 1_000;
    let seconds_left = due.saturating_sub(cluster_time::group_time()).div_ceil(1_000);
    let mut bytes = Vec::new();
    if message.delay.is_some() && seconds_left > 0 {
        let sender = DelayedSender {
            client_id: sender.client_id.map(str::to_owned),
            user: sender.user.map(str::to_owned),
            common_name: sender.common_name.map(str::to_owned),
            ..DelayedSender::default()
        };
        let seconds = u32::try_from(seconds_left).ok()?;
        let header = DelayHeader {
            seconds,
            retain: record.retain,
            sender: sender.to_bytes(),
            ..DelayHeader::default()
        };
        header.waiting_record(record, &mut Vec::new()).encode(&mut bytes);
    } else {
        record.encode(&mut bytes);
    }
    Some(bytes)
}
