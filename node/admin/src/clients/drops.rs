//! The clients whose messages were dropped for one cause.

use axum::Json;
use axum::extract::State;
use axum::http::Method;
use holdfast_node_api::answer::Time;
use holdfast_node_api::rights::VIEWER;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::auth::routes::Routes;
use crate::context::answers::DroppedFor;
use crate::context::input::{Shared, Url, checked};
use crate::context::nodes::NodeQuestion;
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::openapi::Operation;

const CLIENTS_MAX: usize = 200;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        list,
        Operation::new(Method::GET, "/api/v1/drops", VIEWER)
            .named("drops", "Why messages are dropped, and the most recently affected clients."),
    );
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct DropsQuery {
    /// A key of `dropped_by_reason` in the rates.
    #[serde(default)]
    reason: String,
}

/// A sample of the clients, newest first.
#[derive(Serialize, ToSchema)]
struct Drops {
    /// The reason in words.
    detail: &'static str,
    items: Vec<DroppedFor>,
    missing_nodes: Vec<u64>,
}

async fn list(State(api): Shared, url: Url<DropsQuery>) -> Result<Json<Drops>, Problem> {
    let DropsQuery { reason } = checked(url)?;
    let detail = in_words(&reason);
    let found = api.ask_nodes(NodeQuestion::Drops, reason).await?;
    let mut items: Vec<_> = found.answers.into_iter().flat_map(|(_, items)| items).collect();
    // A client has a row for each node, address and process.
    items.sort_by(|one, other| one.client_id.cmp(&other.client_id).then(other.last.cmp(&one.last)));
    items.dedup_by(|older, kept| {
        let is_same = older.client_id == kept.client_id;
        if is_same {
            kept.first = kept.first.min(older.first);
        }
        is_same
    });
    items.sort_by_key(|item| std::cmp::Reverse(item.last));
    items.truncate(CLIENTS_MAX);
    Ok(Json(Drops { detail, items, missing_nodes: found.missing }))
}

pub(crate) async fn of_this_node(api: &ApiState, reason: &str) -> Result<Vec<DroppedFor>, Problem> {
    let rows = api.shared().await?.logins.drops(reason, CLIENTS_MAX).into_iter();
    Ok(rows
        .map(|mut row| DroppedFor {
            client_id: row.client.client_id,
            topic: row.reasons.swap_remove(0).reason,
            first: Time(row.first),
            last: Time(row.last),
        })
        .collect())
}

pub(super) fn in_words(reason: &str) -> &'static str {
    match reason {
        "not_authorized" => "the client has no permission for the topic",
        "topic_rule" => "the message does not meet a topic rule",
        "outgoing_full" => "the subscriber reads QoS 0 more slowly than it arrives",
        "expired" => "the Message Expiry Interval had passed",
        "packet_too_large" => {
            "the message is larger than the subscriber accepts, or than mqtt.payload_bytes_max"
        }
        "retention_gap" => "retention removed messages before the subscriber read them",
        "disconnected" => "the subscriber was not connected, and QoS 0 is not stored",
        "no_leader" => "the partition had no leader, and QoS 0 does not wait",
        "leader_moved" => {
            "the leader of the partition changed, or the link to it broke, while QoS 0 was under way"
        }
        "queue_full" => "a node was overloaded, and QoS 0 does not wait",
        "session_ended" => "a member of a shared subscription ended its session while it held the message",
        "reserved_topic" => "the topic is reserved for the broker",
        "limited" => "the client is above a rate limit",
        "integration_copy" => "the log did not take the copy of QoS 0 for an integration",
        "lifecycle_event" => "the log did not take a lifecycle event",
        "birth_certificate" => "the log did not take the copy of a Sparkplug birth",
        "refused" => "the subscriber answered with a reason code of 0x80 or above",
        _ => "the reason is not known",
    }
}
