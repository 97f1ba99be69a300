//! Commands for an integration: pause, resume, seek and skip.

use std::collections::BTreeMap;
use std::ops::Range;

use axum::Extension;
use axum::extract::State;
use axum::http::{Method, StatusCode};
use holdfast_node_api::rights::{ADMIN, OPERATOR};
use holdfast_node_channel::query::access_answer::AccessAnswer;
use holdfast_node_integration::row::{CursorCommand, MessagePosition};
use holdfast_node_state::access::Author;
use serde::Deserialize;
use serde_json::Value;
use utoipa::ToSchema;

use super::restored::wait_until_paused;
use super::rows::{StoredIntegration, existing, hold_logs, log_bounds, offsets_at, session, update};
use super::schemas::SeekTarget;
use crate::auth::routes::Routes;
use crate::context::input::{Body, Id, Shared, checked_body, checked_id};
use crate::context::state::ApiState;
use crate::given_up_backlogs::seek_argument;
use crate::http::problem::Problem;
use crate::openapi::{Operation, RouteHarm};

/// Commands that may wait for the leader of the session group.
const COMMANDS_MAX: usize = 8;

type Changed = Result<AccessAnswer, Problem>;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        pause,
        Operation::new(Method::POST, "/api/v1/integrations/{name}/pause", OPERATOR)
            .harm(RouteHarm::None)
            .named(
                "pauseIntegration",
                "Pauses an integration. No request to the target starts after the response.",
            )
            .fails(404, "No such integration."),
    );
    routes.add(
        resume,
        Operation::new(Method::POST, "/api/v1/integrations/{name}/resume", OPERATOR)
            .harm(RouteHarm::None)
            .named("resumeIntegration", "Resumes an integration at its cursor.")
            .fails(404, "No such integration."),
    );
    routes.add(
        seek,
        Operation::new(Method::POST, "/api/v1/integrations/{name}/seek", ADMIN)
            .harm(RouteHarm::IntegrationSeek)
            .named("seekIntegration", "Moves the cursor, and forgets unfinished messages.")
            .fails(404, "No such integration."),
    );
    routes.add(
        skip,
        Operation::new(Method::POST, "/api/v1/integrations/{name}/skip", ADMIN)
            .harm(RouteHarm::IntegrationSkip)
            .named("skipIntegrationMessage", "Finishes one message without sending it.")
            .fails(404, "No such integration.")
            .fails(409, "The message is not unfinished."),
    );
}

async fn pause(State(api): Shared, Extension(author): Extension<Author>, id: Id) -> Changed {
    update(&api, &author, &checked_id(id)?, "pause", set_paused(true)).await
}

/// An integration that is not paused starts anew, so it tries a failed target at once.
async fn resume(State(api): Shared, Extension(author): Extension<Author>, id: Id) -> Changed {
    wait_until_paused(&api).await?;
    update(&api, &author, &checked_id(id)?, "resume", set_paused(false)).await
}

fn set_paused(paused: bool) -> impl Fn(&mut StoredIntegration) -> Result<(), Problem> {
    move |stored| {
        stored.row.paused = paused;
        stored.row.paused_by = None;
        Ok(())
    }
}

fn add_command(command: CursorCommand) -> impl Fn(&mut StoredIntegration) -> Result<(), Problem> {
    move |stored| {
        if stored.row.commands.len() >= COMMANDS_MAX {
            return Err(Problem::unavailable("earlier commands wait for a node that runs the integration"));
        }
        stored.row.commands.insert(stored.version, command.clone());
        Ok(())
    }
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Seek {
    #[schema(value_type = SeekTarget)]
    to: Value,
}

async fn seek(State(api): Shared, Extension(author): Extension<Author>, id: Id, body: Body<Seek>) -> Changed {
    let offsets = seek_offsets(&api, checked_body(body)?.to).await?;
    let offsets = hold_logs(&api, offsets).await?;
    update(&api, &author, &checked_id(id)?, "seek", add_command(CursorCommand::Seek(offsets))).await
}

/// The offsets by partition that the `to` of a seek names.
pub(crate) async fn seek_offsets(api: &ApiState, to: Value) -> Result<BTreeMap<u32, u64>, Problem> {
    match to {
        Value::String(position) => Ok((0..).zip(offsets_at(api, &position).await?).collect()),
        other => checked_offsets(api, other).await,
    }
}

async fn checked_offsets(api: &ApiState, to: Value) -> Result<BTreeMap<u32, u64>, Problem> {
    let offsets: BTreeMap<u32, u64> = serde_json::from_value(to).unwrap_or_default();
    if offsets.is_empty() {
        let detail = "`to` must be `now`, `earliest`, a time, or offsets by partition such as {\"3\": 1200}";
        return Err(Problem::bad_request(detail.to_owned()));
    }
    let bounds = log_bounds(api).await?;
    for (partition, offset) in &offsets {
        let detail = match bounds.get(*partition as usize) {
            None => format!("there is no partition {partition}"),
            Some(has) if (has.start..=has.end).contains(offset) => continue,
            Some(has) if *offset < has.start => format!(
                "the offsets of partition {partition} are from {} to {}; the rest of these messages begins at {}",
                has.start,
                has.end,
                seek_argument(&within_logs(&offsets, &bounds))
            ),
            Some(has) => {
                format!("the offsets of partition {partition} are from {} to {}", has.start, has.end)
            }
        };
        return Err(Problem::bad_request(detail));
    }
    Ok(offsets)
}

/// Raises offsets to the starts of their logs.
fn within_logs(offsets: &BTreeMap<u32, u64>, bounds: &[Range<u64>]) -> BTreeMap<u32, u64> {
    let start = |partition: u32| bounds.get(partition as usize).map_or(0, |has| has.start);
    offsets.iter().map(|(&partition, &offset)| (partition, offset.max(start(partition)))).collect()
}

async fn skip(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    body: Body<MessagePosition>,
) -> Changed {
    let (name, position) = (existing(&api, &checked_id(id)?).await?.name, checked_body(body)?);
    if !is_unfinished(&api, &name, position).await? {
        let detail = "this is not an unfinished message of the integration; its status names the oldest one";
        return Err(Problem::new(StatusCode::CONFLICT, detail).with_code("not_unfinished"));
    }
    let action = format!("skip/{}/{}", position.partition, position.offset);
    update(&api, &author, &name, &action, add_command(CursorCommand::Skip(position))).await
}

/// Whether the committed window has a message. The runner can name one before it commits its window, so it waits a second.
async fn is_unfinished(api: &ApiState, name: &str, position: MessagePosition) -> Result<bool, Problem> {
    for _ in 0..10 {
        if session(api, name).await?.unfinished.contains(&position) {
            return Ok(true);
        }
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    Ok(false)
}
