//! A trace on a node whose replica is behind.

use serde_json::Value;

use crate::helpers::answers::{assert_says, list, settled, text};
use crate::helpers::cluster::seconds;
use crate::helpers::packets::message;
use crate::helpers::sessions::leave_session;

#[test]
fn a_node_with_a_slow_disk_traces_the_message_that_another_node_has_just_acknowledged() {
    let nodes = settled::<3>("partitions = 1\nsession_groups = 1");
    let cluster = nodes[0].get("cluster");
    let leaders = ["partitions", "session_groups"]
        .map(|kind| cluster[kind][0]["leader"].as_u64().unwrap() as usize - 1);
    let leader = &nodes[leaders[0]];
    let laggard = nodes.iter().rfind(|node| !leaders.contains(&node.at)).unwrap();
    leave_session(leader.client("away"), "t");
    let mut publisher = leader.client("publisher").connect();
    leader.testbed().set_sync_time(laggard.at, seconds(1));

    for place in ["the next message", "behind 1 older message", "behind 2 older messages"] {
        publisher.publish_all([message("t", "")]);
        let position = list(&leader.get("messages?filter=t&from=first")).last().unwrap()["position"].clone();
        for query in [String::new(), format!("&at={}", text(&position))] {
            // A node may say that it has no answer, but not give a wrong one.
            let ask = || laggard.call("GET", &format!("clients/away/trace?topic=t{query}"), Value::Null);
            let (_, trace) = laggard.until(ask, |(status, _)| *status != 503);
            assert_eq!(trace["position"], position, "{trace}");
            assert_says(&trace["sentence"], &format!("It is {place} in its partition"));
        }
    }
}
