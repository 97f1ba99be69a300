//! `/api/v1/apply`: checks or changes many resources of one kind.

use std::collections::BTreeSet;

use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::{Extension, Json};
use futures_util::future::join_all;
use holdfast_node_access::Credential;
use holdfast_node_api::resources::{
    ApplyAction, ApplyAnswer, ApplyRequest, ApplyResult, BATCH_MAX, IMPLIED_PROVIDER, ResourceKind,
};
use holdfast_node_api::rights::ADMIN;
use holdfast_node_channel::query::{AccessScope, Query};
use holdfast_node_state::access::{AccessChange, AccessKind, AccessOp, Author};

use super::plan::{Plan, plan};
use crate::access::import;
use crate::access::providers::{Providers, stored_names};
use crate::access::resource::NamedResource;
use crate::auth::changes::CHANGE_MAX;
use crate::auth::routes::Routes;
use crate::context::input::{Body, Shared, checked_body};
use crate::context::removals::Removals;
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::openapi::{Operation, RouteHarm};

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        apply,
        Operation::new(Method::POST, "/api/v1/apply", ADMIN).harm(RouteHarm::Apply)
            .named("apply", "Saves or removes resources of one kind, and leaves those alone that are stored like this already.")
            .description("In the place of a secret, `***` keeps the stored one. A request without resources asks which nodes have not confirmed all that is stored.")
            .fails(409, "There are too many, or no provider would be left.")
            .fails(412, "Somebody else has changed one of them meanwhile.")
            .fails(429, "Too many changes in this second."),
    );
}

async fn apply(
    State(api): Shared,
    Extension(author): Extension<Author>,
    body: Body<ApplyRequest>,
) -> Result<Json<ApplyAnswer>, Problem> {
    let ApplyRequest { resources, dry_run, mut planned_roles } = checked_body(body)?;
    let kind = resources.first().map(|resource| resource.kind);
    if resources.len() > BATCH_MAX || resources.iter().any(|resource| Some(resource.kind) != kind) {
        return Err(Problem::bad_request(format!("a request has up to {BATCH_MAX} resources of one kind")));
    }
    if !dry_run {
        planned_roles.clear();
    }
    let plans = join_all(resources.into_iter().map(|resource| plan(&api, resource, &planned_roles))).await;
    let mut plans = plans.into_iter().collect::<Result<Vec<_>, _>>()?;
    let mut names = BTreeSet::new();
    for Plan { result, .. } in &mut plans {
        if !names.insert(result.name.clone()) {
            refuse(result, "it is named twice");
        }
    }
    let mut pending = Vec::new();
    if dry_run {
        // Nothing is changed.
    } else if plans.iter().any(|plan| plan.result.error.is_some()) {
        plans.iter_mut().for_each(|plan| plan.result.action = ApplyAction::None);
    } else if kind.is_none() {
        pending = api.unconfirmed(AccessScope::All).await?;
    } else if kind == Some(ResourceKind::Users) {
        pending = change_users(&api, &author, &mut plans).await?;
    } else {
        pending = change_together(&api, &author, &mut plans).await?;
    }
    Ok(Json(ApplyAnswer { results: plans.into_iter().map(|plan| plan.result).collect(), pending }))
}

fn refuse(result: &mut ApplyResult, cause: &str) {
    result.action = ApplyAction::None;
    result.error = Some(cause.to_owned());
}

/// Makes all changes in one operation, after which every node builds its policy once. Returns the nodes that have not confirmed it.
async fn change_together(
    api: &ApiState,
    author: &Author,
    plans: &mut Vec<Plan>,
) -> Result<Vec<u64>, Problem> {
    let wanted: Vec<AccessChange> = plans.iter_mut().filter_map(|plan| plan.change.take()).collect();
    let count = wanted.len();
    if count == 0 {
        return api.unconfirmed(AccessScope::Meta).await;
    }
    let changes = Providers::complete(api, wanted).await?;
    keep_a_provider(api, &changes).await?;
    if let Some(implied) = changes.get(count) {
        let action = if implied.document.is_some() { ApplyAction::Create } else { ApplyAction::Remove };
        let result = ApplyResult { name: IMPLIED_PROVIDER.to_owned(), action, ..ApplyResult::default() };
        plans.push(Plan { result, ..Plan::default() });
    }
    Ok(api.change(Some(author), changes).await?.pending)
}

/// Without any provider a node may admit clients that do not authenticate.
async fn keep_a_provider(api: &ApiState, changes: &[AccessChange]) -> Result<(), Problem> {
    let removes_provider =
        |change: &AccessChange| change.kind() == AccessKind::Provider && change.document.is_none();
    if changes.iter().all(removes_provider) && stored_names(api).await?.len() <= changes.len() {
        let detail = "this would remove the last provider; only its own route does that";
        return Err(Problem::new(StatusCode::CONFLICT, detail).with_code("last_provider"));
    }
    Ok(())
}

/// Users are in different groups, so each has an operation of its own.
async fn change_users(api: &ApiState, author: &Author, plans: &mut [Plan]) -> Result<Vec<u64>, Problem> {
    let documents = plans.iter().filter_map(|plan| plan.change.as_ref()?.document.as_deref());
    let new: Vec<Credential> = documents.filter_map(|text| serde_json::from_str(text).ok()).collect();
    if !new.is_empty() {
        import::begin(api, author, new.iter().any(|credential| credential.no_password)).await?;
    }
    let unchanged = plans.iter().filter(|plan| plan.change.is_none());
    let unchanged: Vec<String> = unchanged.map(|plan| plan.result.name.clone()).collect();
    // Before the changes, because an error would hide which of them were made.
    let mut pending = BTreeSet::from_iter(api.unconfirmed(AccessScope::Credentials(unchanged)).await?);
    let removed = Removals::owners(plans.iter().filter_map(|plan| plan.change.as_ref()));
    let changes = plans.iter_mut().map(|Plan { result, change, .. }| async move {
        let change = change.take()?;
        // No client has the rights of a new user yet, so no node has to confirm it.
        let confirm = result.action != ApplyAction::Create;
        let op = AccessOp { changes: vec![change], author: Some(author.clone()), ..AccessOp::default() };
        let answer = api.ask_within(CHANGE_MAX, |reply| Query::ChangeAccess { op, confirm, reply }).await;
        answer.and_then(|answer| Ok(answer?)).inspect_err(|problem| refuse(result, problem.detail())).ok()
    });
    let answers = join_all(changes).await.into_iter().flatten();
    pending.extend(answers.flat_map(|answer| answer.pending));
    api.removals.end_sessions(removed).await;
    Ok(Vec::from_iter(pending))
}
