//! The finding about MQTT 3.x clients that are disconnected for refused messages. They reconnect and send the same message again,
//! so none of their later messages arrives.

use std::collections::BTreeMap;

use holdfast_node_access::logins::REFUSED_PUBLISH;
use holdfast_node_api::answer::Time;
use holdfast_node_api::findings::Finding;
use holdfast_node_api::format::listed;

use crate::context::answers::RefusedPublisher;
use crate::context::nodes::NodeQuestion;
use crate::context::state::ApiState;
use crate::findings::FindingCode;
use crate::http::problem::Problem;

/// Time for which a client counts after its last disconnect, ms.
const RECENT_MS: u64 = 60_000;
/// Disconnects of those clients from which they need attention. A device may take a new client id for each connection.
const DISCONNECTS_MIN: u64 = 2;
/// Clients that a node reports.
const CLIENTS_MAX: usize = 1_000;

/// The clients that this node has recently disconnected.
pub(crate) async fn of_this_node(api: &ApiState) -> Result<Vec<RefusedPublisher>, Problem> {
    let since = api.monitor.state().sample.time.saturating_sub(RECENT_MS);
    let rows = api.shared().await?.logins.drops(REFUSED_PUBLISH, CLIENTS_MAX);
    let publishers = rows.into_iter().filter(|row| row.last > since).map(|mut row| RefusedPublisher {
        client_id: row.client.client_id,
        topic: row.reasons.swap_remove(0).reason,
        disconnects: row.count,
        last: Time(row.last),
    });
    Ok(publishers.collect())
}

/// The finding, from the answers of all nodes.
pub(super) async fn finding(api: &ApiState) -> Result<Option<Finding>, Problem> {
    let found = api.ask_nodes(NodeQuestion::RefusedPublishers, ()).await?;
    Ok(describe(found.answers.into_iter().flat_map(|(_, publishers)| publishers).collect()))
}

fn describe(mut publishers: Vec<RefusedPublisher>) -> Option<Finding> {
    if publishers.iter().map(|one| one.disconnects).sum::<u64>() < DISCONNECTS_MIN {
        return None;
    }
    // The last topic of a client replaces those that other nodes know.
    publishers.sort_by_key(|one| one.last);
    let topics: BTreeMap<&str, &str> = publishers.iter().map(|one| (&*one.client_id, &*one.topic)).collect();
    let named: Vec<String> =
        topics.iter().map(|(client_id, topic)| format!("{client_id} on {topic}")).collect();
    let detail =
        format!("MQTT 3.x clients keep being disconnected for refused messages: {}.", listed(&named));
    Some(FindingCode::PublishRefused.finding(topics.keys().next()?, detail))
}
