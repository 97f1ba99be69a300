//! Consumer groups, and the listeners at which consumers connect.

use std::time::Duration;

use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::{Extension, Json};
use holdfast_node_api::kafka::{ConsumerGroup, KafkaListener};
use holdfast_node_api::page::{Page, PageAnswer};
use holdfast_node_api::rights::{ADMIN, OPERATOR, VIEWER};
use holdfast_node_channel::kafka::{GroupChange, GroupRefusal, KafkaQuery};
use holdfast_node_channel::query::Query;
use holdfast_node_state::access::AuditedAction;
use serde::Deserialize;
use tokio::time::{Instant, timeout};
use utoipa::ToSchema;

use crate::auth::requester::Requester;
use crate::auth::routes::Routes;
use crate::backlog::{Backlog, MessageCount};
use crate::context::input::{
    Body, Id, OnlyPageQuery, Shared, Url, checked, checked_body, checked_id, checked_page,
};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::openapi::{Operation, RouteHarm};
use crate::shared::reset_offsets;

/// Time in which a response counts the backlogs.
const COUNT_MAX: Duration = Duration::from_millis(400);

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    let change = |method, path, least| {
        Operation::new(method, path, least)
            .answers(204, "It is stored.")
            .fails(404, "No such group.")
            .fails(409, "The group has members.")
    };
    routes.add(
        listeners,
        Operation::new(Method::GET, "/api/v1/kafka/listeners", VIEWER)
            .named("kafkaListeners", "The Kafka listeners of the nodes that serve."),
    );
    routes.add(
        list,
        Operation::new(Method::GET, "/api/v1/kafka/groups", VIEWER)
            .named("consumerGroups", "Kafka consumer groups with their lag, in the order of their ids."),
    );
    routes.add(
        get_one,
        Operation::new(Method::GET, "/api/v1/kafka/groups/{id}", VIEWER)
            .named("consumerGroup", "One group with its members and offsets.")
            .fails(404, "No such group."),
    );
    routes.add(
        reset,
        change(Method::POST, "/api/v1/kafka/groups/{id}/reset", OPERATOR)
            .harm(RouteHarm::GroupReset)
            .named("resetConsumerGroup", "Resets the offsets of a group."),
    );
    routes.add(
        release,
        change(Method::POST, "/api/v1/kafka/groups/{id}/release", ADMIN)
            .harm(RouteHarm::Always("gives the Kafka group to the next user who joins it"))
            .named("releaseConsumerGroup", "Gives a group with its offsets to the next user who joins it."),
    );
    routes.add(
        delete,
        change(Method::DELETE, "/api/v1/kafka/groups/{id}", OPERATOR)
            .harm(RouteHarm::GroupReset)
            .named("removeConsumerGroup", "Removes a group with its offsets."),
    );
}

async fn listeners(State(api): Shared) -> Result<Json<PageAnswer<KafkaListener>>, Problem> {
    Ok(Json(
        Page { items: api.ask(|reply| Query::Kafka(KafkaQuery::Listeners(reply))).await?, next: None }.into(),
    ))
}

async fn list(
    State(api): Shared,
    url: Url<OnlyPageQuery>,
) -> Result<Json<PageAnswer<ConsumerGroup>>, Problem> {
    let page = checked_page(url)?;
    let mut items = api.ask(|reply| Query::Kafka(KafkaQuery::Groups { is_fresh: true, reply })).await?;
    items.retain(|group| Some(&group.id) > page.after.as_ref());
    let next = (items.len() > page.limit).then(|| items[page.limit - 1].id.clone());
    items.truncate(page.limit);
    let deadline = Instant::now() + COUNT_MAX;
    for group in &mut items {
        set_waiting(&api, group, deadline).await;
    }
    Ok(Json(Page { items, next }.into()))
}

async fn get_one(State(api): Shared, id: Id) -> Result<Json<ConsumerGroup>, Problem> {
    let id = checked_id(id)?;
    let found = api.ask(|reply| Query::Kafka(KafkaQuery::Group(id.clone(), reply))).await?;
    let mut group = found.map_err(|refusal| problem(&id, refusal))?;
    set_waiting(&api, &mut group, Instant::now() + COUNT_MAX).await;
    Ok(Json(group))
}

async fn set_waiting(api: &ApiState, group: &mut ConsumerGroup, deadline: Instant) {
    let count = if group.behind == 0 {
        MessageCount::exactly(0)
    } else if Instant::now() < deadline {
        let count = count_group(api, &group.id, None, |_| Some(u64::MAX), deadline);
        // A partition without a leader must not hold up the list.
        timeout(4 * COUNT_MAX, count).await.ok().and_then(Result::ok).unwrap_or(MessageCount::UNCOUNTED)
    } else {
        MessageCount::UNCOUNTED
    };
    group.waiting = count.messages;
    group.waiting_is_more = count.is_partial;
}

/// The records that wait for a group before `target`, its new offset in a partition. It counts in one view, or else in all.
pub(crate) async fn count_group(
    api: &ApiState,
    id: &str,
    view: Option<&str>,
    target: impl Fn(u16) -> Option<u64> + Copy,
    deadline: Instant,
) -> Result<MessageCount, Problem> {
    let mut views = match api.ask(|reply| Query::Kafka(KafkaQuery::Group(id.to_owned(), reply))).await? {
        Ok(group) => group.views,
        Err(GroupRefusal::Unknown) => Vec::new(),
        Err(_) => return Err(Problem::unavailable("the coordinator of a Kafka group does not respond")),
    };
    views.retain(|lag| view.is_none_or(|view| view == lag.view));
    let mut count = MessageCount::default();
    for lag in &views {
        count += Backlog::of_view(api, lag).await?.passed(target).count(api, deadline).await?;
    }
    Ok(count)
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct GroupReset {
    /// `now`, `first`, a time, or the position of a message.
    #[schema(example = "-1h")]
    to: String,
    /// Without it: each view in which the group has offsets.
    view: Option<String>,
}

async fn reset(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    id: Id,
    body: Body<GroupReset>,
) -> Result<StatusCode, Problem> {
    let GroupReset { to, view } = checked_body(body)?;
    change(&api, &requester, id, GroupChange::Reset { view, offsets: reset_offsets(&api, &to).await? }).await
}

async fn release(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    id: Id,
) -> Result<StatusCode, Problem> {
    change(&api, &requester, id, GroupChange::Release).await
}

#[derive(Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct RemoveQuery {
    /// Removes only its offsets in this view. For that it may have members.
    view: Option<String>,
}

async fn delete(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    id: Id,
    url: Url<RemoveQuery>,
) -> Result<StatusCode, Problem> {
    change(&api, &requester, id, checked(url)?.view.map_or(GroupChange::Delete, GroupChange::DeleteOffsets))
        .await
}

async fn change(
    api: &ApiState,
    requester: &Requester,
    id: Id,
    change: GroupChange,
) -> Result<StatusCode, Problem> {
    let id = checked_id(id)?;
    let action = match change {
        GroupChange::Reset { .. } | GroupChange::DeleteOffsets(_) => "group_reset",
        GroupChange::Release => "group_release",
        GroupChange::Delete => "group_remove",
    };
    api.audit(&requester.author, vec![AuditedAction::new(action, &id, None)]).await?;
    let result = api.ask(|reply| Query::Kafka(KafkaQuery::Change(id.clone(), change, reply))).await?;
    result.map(|()| StatusCode::NO_CONTENT).map_err(|refusal| problem(&id, refusal))
}

fn problem(id: &str, refusal: GroupRefusal) -> Problem {
    match refusal {
        GroupRefusal::Unknown => {
            Problem::new(StatusCode::NOT_FOUND, format!("there is no consumer group \"{id}\""))
        }
        GroupRefusal::NoView => {
            Problem::bad_request("view: it does not exist, or the group has no offsets in it".into())
        }
        GroupRefusal::NotEmpty => Problem::new(
            StatusCode::CONFLICT,
            format!("the group \"{id}\" has members; stop its consumers first"),
        )
        .with_code("group_not_empty"),
        GroupRefusal::Unavailable => {
            Problem::unavailable("the coordinator of the group does not respond; try again")
        }
    }
}
