//! The harm of the requests that end a session or move a cursor.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_node_api::answer::SessionState;
use holdfast_node_api::harm::PlannedRequest;
use holdfast_node_channel::query::status::{SessionCursor, SessionStatus};
use serde_json::Value;

use super::planning::Target;
use super::report::Report;
use super::{consumers, integrations, sessions};
use crate::backlog::MessageCount;
use crate::clients::actions::CLIENTS_MAX;
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::integrations::seek_offsets;
use crate::shared::reset_offsets;

pub(super) async fn find(
    api: &ApiState,
    request: &PlannedRequest,
    report: &mut Report,
) -> Result<(), Problem> {
    let target = Target::parse(&request.path);
    let segments = target.segments();
    let body = request.body.as_ref().unwrap_or(&Value::Null);
    let to = body["to"].as_str().unwrap_or_default();
    match (request.method.as_str(), &segments[..]) {
        ("DELETE", ["clients", id]) => {
            of_disconnect(api, vec![(*id).to_owned()], target.parameter("forget") == Some("true"), report)
                .await
        }
        ("POST", ["disconnect"]) => {
            let ids = serde_json::from_value::<Vec<String>>(body["client_ids"].clone()).ok();
            let invalid =
                || Problem::bad_request(format!("`client_ids` must be up to {CLIENTS_MAX} strings"));
            let ids = ids.filter(|ids| ids.len() <= CLIENTS_MAX).ok_or_else(invalid)?;
            of_disconnect(api, ids, body["forget"] == true, report).await
        }
        ("DELETE", ["clients", id, "subscriptions"]) => {
            of_unsubscribe(api, id, target.parameter("filter").unwrap_or_default(), report).await
        }
        ("POST", ["integrations", name, "seek"]) => {
            let offsets = seek_offsets(api, body["to"].clone()).await?;
            integrations::of_seek(api, name, Some(&offsets), report).await
        }
        ("POST", ["integrations", name, "skip"]) => {
            report.gives_up_messages(MessageCount::exactly(1), &format!("the integration {name}"));
            Ok(())
        }
        ("POST", ["shared_subscriptions", name, "reset"]) => {
            let offsets = reset_offsets(api, to).await?;
            consumers::of_share_reset(api, name, offsets.as_deref(), report).await
        }
        ("POST", ["kafka", "groups", id, "reset"]) => {
            let offsets = reset_offsets(api, to).await?;
            consumers::of_group(api, id, body["view"].as_str(), offsets.as_deref(), report).await
        }
        ("DELETE", ["kafka", "groups", id]) => {
            consumers::of_group(api, id, target.parameter("view"), None, report).await
        }
        _ => Ok(()),
    }
}

async fn of_disconnect(
    api: &ApiState,
    client_ids: Vec<String>,
    forgets: bool,
    report: &mut Report,
) -> Result<(), Problem> {
    let found = api.recorded_sessions(client_ids, None).await?;
    let connected = found.iter().filter(|session| session.client.state == SessionState::Connected);
    report.disconnects(connected.count() as u64);
    let is_durable = |session: &&SessionStatus| session.client.session_expiry_seconds != Some(0);
    let durable = found.iter().filter(is_durable).map(|session| session.client.client_id.clone());
    let ended: Vec<String> = if forgets { durable.collect() } else { Vec::new() };
    report.gives_up_sessions(ended.len() as u64);
    let count = sessions::count_messages(api, &ended, &BTreeMap::new(), report).await?;
    report.gives_up_messages(count, if ended.len() == 1 { "that session" } else { "those sessions" });
    let leaving = found.iter().filter(|session| (forgets || !is_durable(session)) && may_be_member(session));
    let leaving = leaving.map(|session| session.client.client_id.as_str()).collect();
    consumers::of_departures(api, &leaving, None, report).await
}

/// Whether a session may have a shared subscription. Its cursor has only its first subscriptions.
fn may_be_member(SessionStatus { client, cursor, .. }: &SessionStatus) -> bool {
    client.subscriptions > SessionCursor::SUBSCRIPTIONS_MAX as u64
        || cursor.subscriptions.iter().any(|subscription| subscription.filter.starts_with("$share/"))
}

async fn of_unsubscribe(api: &ApiState, id: &str, filter: &str, report: &mut Report) -> Result<(), Problem> {
    if filter.starts_with("$share/") {
        return consumers::of_departures(api, &BTreeSet::from([id]), Some(filter), report).await;
    }
    let only = BTreeMap::from([(id.to_owned(), vec![filter.to_owned()])]);
    let count = sessions::count_messages(api, &[id.to_owned()], &only, report).await?;
    report.gives_up_messages(count, &format!("the client {id}"));
    Ok(())
}
