//! Makes a dead letter of a message that keeps failing. Its attempts count only while other messages succeed, so on an idle queue
//! nothing else ends it.

use axum::Extension;
use axum::extract::State;
use axum::http::{Method, StatusCode};
use holdfast_node_api::rights::OPERATOR;
use holdfast_node_channel::query::Query;
use holdfast_node_state::access::{AuditedAction, Author};
use serde::Deserialize;
use utoipa::ToSchema;

use super::subscriptions::{find_shares, full_name};
use crate::auth::changes::CHANGE_MAX;
use crate::auth::routes::Routes;
use crate::context::input::{Body, Id, Shared, checked_body, checked_id};
use crate::http::problem::Problem;
use crate::openapi::{Operation, RouteHarm};

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        give_up,
        Operation::new(Method::POST, "/api/v1/shared_subscriptions/{name}/give_up", OPERATOR)
            .harm(RouteHarm::None)
            .named("giveUpSharedMessage", "Makes a dead letter of the `failing_message` of a shared subscription.")
            .description("`name`: `$share/name/filter`, percent-encoded.")
            .answers(202, "It is not tried again. If a member holds it now, it becomes a dead letter when it comes back.")
            .fails(404, "No such shared subscription.")
            .fails(409, "It is not the `failing_message`, or it is a delivery at QoS 2."),
    );
}

/// The message, so that no other one is given up that has begun to fail meanwhile.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct GivenUpMessage {
    partition: u32,
    offset: u64,
}

async fn give_up(
    State(api): Shared,
    Extension(author): Extension<Author>,
    name: Id,
    body: Body<GivenUpMessage>,
) -> Result<StatusCode, Problem> {
    let share = checked_id(name)?;
    let GivenUpMessage { partition, offset } = checked_body(body)?;
    let found = find_shares(&api, "", |found| full_name(found) == share).await?.pop();
    let missing =
        || Problem::new(StatusCode::NOT_FOUND, format!("there is no shared subscription \"{share}\""));
    let failing = found.ok_or_else(missing)?.failing_message;
    let conflict = |detail: &str| Err(Problem::new(StatusCode::CONFLICT, detail));
    match failing.filter(|failing| failing.partition == partition && failing.offset == offset) {
        None if failing.is_none() => return conflict("no message keeps failing in this subscription"),
        None => return conflict("this is not the message that fails most often in the subscription now"),
        Some(failing) if failing.is_bound => {
            return conflict(
                "a delivery at QoS 2 ends only with the session of its member; remove that session",
            );
        }
        Some(_) => {}
    }
    let message = format!("{partition}:{offset} of {share}");
    api.audit(&author, vec![AuditedAction::new("shared_give_up", &message, None)]).await?;
    api.ask_within(CHANGE_MAX, |reply| Query::GiveUpShared { share, partition, offset, reply }).await?;
    Ok(StatusCode::ACCEPTED)
}
