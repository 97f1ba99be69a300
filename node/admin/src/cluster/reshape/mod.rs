//! The route that gives a running cluster more groups or other routing rules.

mod effects;
mod target;
mod warnings;

use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::{Extension, Json};
use holdfast_node_api::answer::{ReshapeAnswer, Shape, SharedSubscription};
use holdfast_node_api::page::PageQuery;
use holdfast_node_api::rights::ADMIN;
use holdfast_node_channel::query::Query;
use holdfast_node_state::access::AuditedAction;
use holdfast_node_state::meta::reshape::ReshapePlan;

use super::nodes::accepted;
use crate::auth::requester::Requester;
use crate::auth::routes::Routes;
use crate::context::input::{Body, Shared, checked_body};
use crate::context::nodes::NodeQuestion;
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::openapi::{Operation, RouteHarm};
use effects::ShareLosses;
use target::ReshapeRequest;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        reshape,
        Operation::new(Method::POST, "/api/v1/cluster/reshape", ADMIN)
            .harm(RouteHarm::Reshape)
            .named(
                "reshape",
                "Raises the number of partitions or session groups, or changes the routing rules.",
            )
            .description("The cluster pauses once. For clients that is a restart of all nodes.")
            .answers(200, "What the reshape does, and whether it has begun.")
            .fails(400, "The cluster cannot get this shape.")
            .fails(409, "It cannot begin now, with the reasons.")
            .fails(
                503,
                "The node does not serve. If it served before the request, the reshape may have begun.",
            ),
    );
}

async fn reshape(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    body: Body<ReshapeRequest>,
) -> Result<Json<ReshapeAnswer>, Problem> {
    let (request, cluster) = (checked_body(body)?, api.cluster().await?);
    let from = Shape::of(&cluster);
    let to = request.target(&from).map_err(Problem::bad_request)?;
    let mut answer = ReshapeAnswer {
        from,
        to,
        pause_seconds: 0,
        effects: Vec::new(),
        warnings: Vec::new(),
        obstacles: Vec::new(),
        begun: false,
    };
    if answer.from == answer.to {
        return Ok(Json(answer));
    }
    answer.obstacles = effects::obstacles(&cluster);
    if answer.obstacles.is_empty() {
        answer.obstacles = unstartable_nodes(&api).await?;
    }
    // Without a leader the shared subscriptions cannot be listed, which an obstacle explains better.
    let shares = if answer.obstacles.is_empty() { share_losses(&api).await? } else { ShareLosses::default() };
    answer.pause_seconds = effects::pause_seconds(&cluster);
    answer.effects = effects::effects(&cluster, &answer.to, &shares);
    if request.dry_run {
        answer.warnings = warnings::find(&api, &answer.from, &answer.to).await;
        return Ok(Json(answer));
    }
    if !answer.obstacles.is_empty() {
        return Err(Problem::new(StatusCode::CONFLICT, answer.obstacles.join(" ")));
    }
    api.audit(&requester.author, vec![AuditedAction::new("reshape", &answer.to.to_string(), None)]).await?;
    let plan = plan(&answer.from, &answer.to);
    accepted(api.ask(|reply| Query::Reshape { plan, reply }).await?)?;
    Ok(Json(ReshapeAnswer { begun: true, ..answer }))
}

/// Each node starts anew in a reshape, and reads its files again. One that is broken on all nodes would end the whole cluster.
async fn unstartable_nodes(api: &ApiState) -> Result<Vec<String>, Problem> {
    let found = api.ask_nodes(NodeQuestion::SettingsMistakes, ()).await?;
    let broken = found.answers.iter().filter_map(|(node, mistakes)| {
        let first = mistakes.first()?.split_whitespace().collect::<Vec<_>>().join(" ");
        Some(format!(
            "Node {} would not start with its present settings: {}.",
            api.name_of(*node),
            first.trim_end_matches('.')
        ))
    });
    Ok(broken
        .chain(found.missing.iter().map(|node| format!("Node {} does not respond.", api.name_of(*node))))
        .collect())
}

fn plan(from: &Shape, to: &Shape) -> ReshapePlan {
    let mut plan = ReshapePlan {
        partitions: (to.sealed_partitions > from.sealed_partitions).then_some(to.partitions),
        session_groups: to.session_groups,
        routing_rules: to.routing_rules.clone(),
        ..ReshapePlan::default()
    };
    plan.from.partitions = from.partitions + from.sealed_partitions;
    plan.from.session_groups = from.session_groups;
    plan
}

async fn share_losses(api: &ApiState) -> Result<ShareLosses, Problem> {
    let (mut losses, mut after) = (ShareLosses::default(), None);
    loop {
        let page = api.page(PageQuery { limit: 1_000, after }, |page, reply| Query::SharedSubscriptions {
            page,
            reply,
        });
        let page = page.await?.unwrap_or_default();
        page.items.iter().for_each(|share: &SharedSubscription| losses.add(share));
        after = page.next;
        if after.is_none() {
            return Ok(losses);
        }
    }
}
