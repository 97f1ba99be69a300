//! Lists and cancels delayed messages. The id of a message is `DUE.PARTITION.OFFSET`, and the list has the order of the ids.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use axum::extract::State;
use axum::http::Method;
use axum::{Extension, Json};
use holdfast_node_api::answer::{Payload, Time};
use holdfast_node_api::format::counted;
use holdfast_node_api::page::{Page, PageAnswer, PageQuery};
use holdfast_node_api::rights::{Least, OPERATOR};
use holdfast_node_base::logged_message::HistoryPosition;
use holdfast_node_base::metrics::delayed::count_finished;
use holdfast_node_base::routing::Partition;
use holdfast_node_base::topic::{is_filter, is_wildcard, matches_filter};
use holdfast_node_channel::delayed::{DelayKeys, ListDelayed, ListedMessage};
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::delayed::DelayedQuery;
use holdfast_node_state::access::{AuditedAction, Author};
use holdfast_node_state::partition::delayed::DelayKey;
use holdfast_node_state::partition::topic_digest;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::auth::routes::Routes;
use crate::context::input::{Body, Shared, Url, checked, checked_body, page_query};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::openapi::{Operation, RouteHarm};

/// Messages that all partitions together read for one part of a page, and their bytes. The next part continues.
const READ_MESSAGES_MAX: u64 = 2_048;
const READ_BYTES_MAX: u64 = 4 << 20;
/// Messages that one request may cancel.
const CANCELLED_MAX: usize = 1_000;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        list,
        Operation::new(Method::GET, "/api/v1/delayed", Least::Payloads)
            .named("delayedMessages", "Delayed messages that wait, in the order in which they are due."),
    );
    routes.add(
        cancel,
        Operation::new(Method::POST, "/api/v1/delayed/cancel", OPERATOR)
            .harm(RouteHarm::Always("gives up the delayed messages that it names"))
            .named("cancelDelayedMessages", "Cancels delayed messages. The request can be repeated.")
            .fails(400, "An id is invalid."),
    );
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct ListQuery {
    /// Maximum number of items. A page can have fewer although next_cursor is set.
    #[param(minimum = 1, maximum = 1000, default = 100)]
    limit: Option<usize>,
    /// The next_cursor of the previous page.
    cursor: Option<String>,
    /// Only messages whose target this topic filter matches.
    filter: Option<String>,
}

/// A delayed message that waits.
#[derive(Serialize, ToSchema)]
struct DelayedMessage {
    /// Identifies the message when it is cancelled.
    id: String,
    /// The topic to which it will be published.
    topic: String,
    /// Time at which it will be published.
    due: Time,
    /// Time at which it was stored.
    stored: Time,
    qos: u32,
    retain: bool,
    /// Its publisher; `null` for a message of the API.
    #[schema(required)]
    client_id: Option<String>,
    /// Verified user name of its publisher.
    #[schema(required)]
    user: Option<String>,
    /// Up to 256 bytes from the start of the payload.
    payload: Payload,
    /// Size of the whole payload.
    payload_bytes: u64,
}

impl DelayedMessage {
    fn new(id: HistoryPosition, listed: ListedMessage) -> Self {
        let ListedMessage { key, stamp, topic, qos, retain, client_id, user, payload_bytes, preview } =
            listed;
        Self {
            id: id.to_string(),
            topic,
            due: Time(key.due),
            stored: Time(stamp),
            qos,
            retain,
            client_id,
            user,
            payload: Payload(preview),
            payload_bytes,
        }
    }
}

fn id_of(partition: Partition, key: DelayKey) -> HistoryPosition {
    HistoryPosition { time: key.due, partition: partition.get(), offset: key.offset }
}

/// The lowest key of a partition whose id is not below `first`.
fn first_key(partition: Partition, first: HistoryPosition) -> DelayKey {
    match partition.get().cmp(&first.partition) {
        Ordering::Less => DelayKey { due: first.time.saturating_add(1), offset: 0 },
        Ordering::Equal => DelayKey { due: first.time, offset: first.offset },
        Ordering::Greater => DelayKey { due: first.time, offset: 0 },
    }
}

async fn list(State(api): Shared, url: Url<ListQuery>) -> Result<Json<PageAnswer<DelayedMessage>>, Problem> {
    let ListQuery { limit, cursor, filter } = checked(url)?;
    if filter.as_deref().is_some_and(|filter| !is_filter(filter)) {
        return Err(Problem::bad_request(
            "`filter` must be a topic filter, such as plant/+/command".to_owned(),
        ));
    }
    Ok(Json(read_page(&api, filter.as_deref(), page_query(limit, cursor.as_deref())?).await?.into()))
}

/// The time at which the next delayed message to a topic is due.
pub(super) async fn next_due(api: &ApiState, topic: &str) -> Result<Option<Time>, Problem> {
    let page = read_page(api, Some(topic), PageQuery { limit: 1, after: None }).await?;
    Ok(page.items.first().map(|message| message.due))
}

async fn read_page(
    api: &ApiState,
    filter: Option<&str>,
    page: PageQuery,
) -> Result<Page<DelayedMessage>, Problem> {
    let read = |part| async move { read_part(api, filter, part).await.map(Some) };
    Ok(api.collect_page(page, |_| 0, read).await?.unwrap_or_default())
}

async fn read_part(
    api: &ApiState,
    filter: Option<&str>,
    page: PageQuery,
) -> Result<Page<DelayedMessage>, Problem> {
    let first = page.after.map_or(Ok(HistoryPosition::default()), |id| id.parse());
    let first = first.map_err(|_| Problem::bad_request("`cursor` is not from this list".to_owned()))?;
    let shared = api.shared().await?;
    let cover = shared.route.covers(filter.unwrap_or("#"));
    let partitions: Vec<_> =
        shared.route.open_partitions().filter(|partition| cover.contains(*partition)).collect();
    // The index has only digests of topics, so a wildcard is matched here, against all messages.
    let wanted = if filter.is_some_and(is_wildcard) { READ_MESSAGES_MAX } else { page.limit as u64 };
    let query = |partition| ListDelayed {
        first: first_key(partition, first),
        topic: filter.filter(|filter| !is_wildcard(filter)).map(topic_digest),
        items_max: wanted.min(READ_MESSAGES_MAX.div_ceil(partitions.len() as u64)),
        bytes_max: READ_BYTES_MAX / partitions.len() as u64,
    };
    let queries = partitions.iter().map(|partition| (partition.group(), query(*partition))).collect();
    let parts = api.ask(|reply| Query::Delayed(DelayedQuery::List(queries, reply))).await?;

    // The page is complete only up to the first message that a partition has left out.
    let end: Option<HistoryPosition> = parts.iter().filter_map(|part| part.next.as_ref()?.parse().ok()).min();
    let mut found = BTreeMap::new();
    for (partition, part) in partitions.into_iter().zip(parts) {
        found.extend(part.items.into_iter().map(|item| (id_of(partition, item.key), item)));
    }
    found.retain(|id, _| end.is_none_or(|end| *id < end));
    found.retain(|_, item| filter.is_none_or(|filter| matches_filter(filter, &item.topic)));
    let next = found.keys().nth(page.limit).or(end.as_ref()).map(ToString::to_string);
    let items = found.into_iter().take(page.limit).map(|(id, item)| DelayedMessage::new(id, item)).collect();
    Ok(Page { items, next })
}

/// The messages to cancel.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct DelayedIds {
    /// Their ids.
    #[schema(min_items = 1, max_items = 1000)]
    ids: Vec<String>,
}

/// The result of a cancellation.
#[derive(Default, Serialize, ToSchema)]
struct CancelledMessages {
    /// Ids of the messages that will never be published. The others were no longer waiting.
    cancelled: Vec<String>,
}

async fn cancel(
    State(api): Shared,
    Extension(author): Extension<Author>,
    body: Body<DelayedIds>,
) -> Result<Json<CancelledMessages>, Problem> {
    let DelayedIds { ids } = checked_body(body)?;
    if !(1..=CANCELLED_MAX).contains(&ids.len()) {
        return Err(Problem::bad_request(format!("`ids` must have from 1 to {CANCELLED_MAX} ids")));
    }
    let shared = api.shared().await?;
    let mut wanted: BTreeMap<Partition, DelayKeys> = BTreeMap::new();
    for text in &ids {
        let invalid = || Problem::bad_request(format!("{text:?} is not the id of a delayed message"));
        let id: HistoryPosition = text.parse().map_err(|_| invalid())?;
        let partition = shared.route.numbered(id.partition.into()).ok_or_else(invalid)?;
        if shared.route.is_sealed(id.partition) {
            let detail = format!("the id {text} is from before a reshape; list the delayed messages again");
            return Err(Problem::bad_request(detail));
        }
        wanted.entry(partition).or_default().keys.push(DelayKey { due: id.time, offset: id.offset });
    }
    let mut answer = CancelledMessages::default();
    let name = if let [id] = &ids[..] { id.clone() } else { counted(ids.len() as u64, "message") };
    api.audit(&author, vec![AuditedAction::new("cancel_delayed", &name, None)]).await?;
    for (partition, keys) in &wanted {
        api.ask(|reply| Query::Delayed(DelayedQuery::Cancel(*partition, keys.clone(), reply))).await?;
    }
    // A commit does not say whether a message was published first.
    let queries = wanted.iter().map(|(partition, keys)| (partition.group(), keys.clone())).collect();
    let discarded = api.ask(|reply| Query::Delayed(DelayedQuery::Discarded(queries, reply))).await?;
    for (partition, DelayKeys { keys }) in wanted.into_keys().zip(discarded) {
        answer.cancelled.extend(keys.into_iter().map(|key| id_of(partition, key).to_string()));
    }
    count_finished("cancelled", answer.cancelled.len() as u64);
    Ok(Json(answer))
}
