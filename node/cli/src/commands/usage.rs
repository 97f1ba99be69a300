//! The lines of `holdfast status` about clients, message rates and disks.

use holdfast_node_api::answer::{Cluster, Node, NodeState, StorageLimit};
use holdfast_node_api::format::{counted, number, printable, rate, size};
use holdfast_node_api::node_names::NodeNames;
use holdfast_node_api::retention::RetentionUsage;
use serde_json::Value;

/// `step` is the last step of `/api/v1/rates`, if there is one.
pub(super) fn usage(
    cluster: &Cluster,
    names: &NodeNames,
    step: Option<&Value>,
    retention: Option<&RetentionUsage>,
) -> String {
    let mut lines = vec![("clients", clients(cluster))];
    match step {
        Some(step) => {
            let per_second = |name: &str| step[name].as_f64().unwrap_or_default();
            let [published, delivered, dropped] =
                ["published", "delivered", "dropped"].map(|name| rate(per_second(name)));
            let [bytes_in, bytes_out] = ["bytes_in", "bytes_out"].map(|name| size(per_second(name) as u64));
            lines.push(("messages", format!("{published} in, {delivered} out, {dropped} dropped")));
            lines.push(("traffic", format!("{bytes_in}/s in, {bytes_out}/s out")));
        }
        None => lines.push(("messages", "no rates yet; they are measured every 10 seconds".to_owned())),
    }
    let members = cluster.nodes.iter().filter(|node| node.state != NodeState::Removed);
    lines.extend(members.map(|node| ("disk", format!("node {}: {}", names.of(node.id), disk(node)))));
    lines.extend(retention.into_iter().flat_map(stored));
    lines.iter().map(|(name, text)| format!("{name:<10}{text}\n")).collect()
}

/// What the logs hold, and for whom.
fn stored(retention: &RetentionUsage) -> Vec<(&'static str, String)> {
    let history = size(retention.history_bytes);
    let owed = size(retention.owed_bytes);
    let mut lines = vec![("stored", format!("{history} of history, {owed} owed to sessions"))];
    for holder in &retention.holders {
        lines.push(("owed", format!("{} to {}", size(holder.bytes), printable(&holder.name))));
    }
    for keeper in &retention.keepers {
        let reason = printable(&keeper.description);
        lines.push(("kept", format!("{} of history beyond the limits, for {reason}", size(keeper.bytes))));
    }
    lines
}

/// A silent node reports no clients, so they are not counted.
fn clients(cluster: &Cluster) -> String {
    let connected: u64 = cluster.nodes.iter().filter_map(|node| node.load.clients).sum();
    format!("{} connected, {}", number(connected), counted(cluster.sessions.disconnected, "offline session"))
}

fn disk(node: &Node) -> String {
    let load = &node.load;
    let (Some(stored), Some(free), Some(total)) = (load.stored_bytes, load.disk_free_bytes, load.disk_bytes)
    else {
        return "no report".to_owned();
    };
    let limit = load.storage.and_then(|storage| storage.bytes_max);
    let limit = limit.map(|bytes| format!(" of {} allowed", size(bytes))).unwrap_or_default();
    let full = match load.storage.and_then(|storage| storage.limit_reached) {
        Some(StorageLimit::BytesMax) => ", full (storage.bytes_max)",
        Some(StorageLimit::ReserveBytes) => ", full (storage.reserve_bytes)",
        None if node.disk_full => ", full",
        None => "",
    };
    format!("{} stored{limit}, {} free of {}{full}", size(stored), size(free), size(total))
}

#[cfg(test)]
mod tests {
    use holdfast_node_api::retention::{HistoryKeeper, RetentionHolder};

    use super::*;

    #[test]
    fn the_status_names_who_is_owed_messages_and_what_keeps_history() {
        let retention = RetentionUsage {
            holders: vec![RetentionHolder { name: "billing".into(), shared: false, bytes: 9 << 19 }],
            keepers: vec![HistoryKeeper { description: "the replay of viewer".into(), bytes: 3 << 19 }],
            ..RetentionUsage::default()
        };
        let owed = ("owed", "4.5 MiB to billing".to_owned());
        let kept = ("kept", "1.5 MiB of history beyond the limits, for the replay of viewer".to_owned());
        assert_eq!(stored(&retention)[1..], [owed, kept]);
    }
}
