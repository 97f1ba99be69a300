//! The dead letters of a share name.

use std::collections::BTreeSet;

use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::{Extension, Json};
use holdfast_node_api::page::PageAnswer;
use holdfast_node_api::rights::{ADMIN, Least};
use holdfast_node_base::topic::SHARED_DEAD_LETTERS;
use holdfast_node_channel::share_policy::check_share_name;
use holdfast_node_integration::dead_letter::encode_shared_retry;
use holdfast_node_state::access::{AuditedAction, Author};

use super::subscriptions::{full_name, subscriptions_of};
use crate::auth::requester::Requester;
use crate::auth::routes::Routes;
use crate::context::input::{Body, Id, Shared, Url, checked, checked_body, checked_id};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::messages::dead_letters::{DeadLetterQuery, Discard, Discarded, ListedLetter, Retried, Retry};
use crate::openapi::{Operation, RouteHarm};

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        list,
        Operation::new(Method::GET, "/api/v1/shared_dead_letters/{name}", Least::Payloads)
            .named("sharedDeadLetters", "The dead letters of a share name, the oldest first.")
            .fails(404, "No shared subscription, policy or dead letter has this share name."),
    );
    routes.add(
        retry,
        Operation::new(Method::POST, "/api/v1/shared_dead_letters/{name}/retry", ADMIN)
            .harm(RouteHarm::None)
            .named(
                "retrySharedDeadLetters",
                "Sends the dead letters of a share name again, each to its own subscription alone.",
            )
            .description("Dead letters of a subscription that no longer exists are left out.")
            .fails(409, "All dead letters are of subscriptions that no longer exist.")
            .fails(404, "No shared subscription has this share name."),
    );
    routes.add(
        discard,
        Operation::new(Method::POST, "/api/v1/shared_dead_letters/{name}/discard", ADMIN)
            .harm(RouteHarm::Discard(SHARED_DEAD_LETTERS, "/#"))
            .named(
                "discardSharedDeadLetters",
                "Gives up dead letters of a share name, so that retention deletes them.",
            )
            .fails(404, "No shared subscription, policy or dead letter has this share name."),
    );
}

/// The Topic Filter for the dead letters of a Share Name.
fn topics_of(name: &str) -> String {
    format!("{SHARED_DEAD_LETTERS}{name}/#")
}

async fn list(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    id: Id,
    url: Url<DeadLetterQuery>,
) -> Result<Json<PageAnswer<ListedLetter>>, Problem> {
    let name = checked_id(id)?;
    check_share_name(&name).map_err(Problem::bad_request)?;
    let page = api.list_dead_letters(&requester, topics_of(&name), checked(url)?).await?;
    if page.items.is_empty() {
        check_known(&api, &name).await?;
    }
    Ok(Json(page.into()))
}

async fn discard(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    body: Body<Discard>,
) -> Result<Json<Discarded>, Problem> {
    let name = checked_id(id)?;
    check_share_name(&name).map_err(Problem::bad_request)?;
    let range = checked_body(body)?.range()?;
    check_known(&api, &name).await?;
    api.audit(&author, vec![AuditedAction::new("shared_discard", &name, None)]).await?;
    api.discard_dead_letters(topics_of(&name), range).await.map(Json)
}

async fn check_known(api: &ApiState, name: &str) -> Result<(), Problem> {
    let is_known = api.shared().await?.share_policies.get().0.contains_key(name)
        || !subscriptions_of(api, name).await?.is_empty()
        || api.has_dead_letters(&topics_of(name)).await?;
    if !is_known {
        let detail = format!("no shared subscription, policy or dead letter has the share name \"{name}\"");
        return Err(Problem::new(StatusCode::NOT_FOUND, detail));
    }
    Ok(())
}

async fn retry(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    body: Body<Retry>,
) -> Result<Json<Retried>, Problem> {
    let name = checked_id(id)?;
    check_share_name(&name).map_err(Problem::bad_request)?;
    let range = checked_body(body)?.range()?;
    let subscriptions: BTreeSet<_> = subscriptions_of(&api, &name).await?.iter().map(full_name).collect();
    if subscriptions.is_empty() {
        let detail = format!("no shared subscription has the share name \"{name}\"; start a member first");
        return Err(Problem::new(StatusCode::NOT_FOUND, detail));
    }
    api.audit(&author, vec![AuditedAction::new("shared_retry", &name, None)]).await?;
    let retried = api.retry_dead_letters(topics_of(&name), range, |letter| {
        let (subscription, record) = encode_shared_retry(&letter.record())?;
        subscriptions.contains(&subscription).then_some(record)
    });
    retried.await?.unless_in_vain().map(Json)
}
