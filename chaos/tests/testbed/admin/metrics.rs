//! What some series of the metrics count.

use crate::helpers::answers::becomes;
use crate::helpers::cluster::node;
use crate::helpers::recording::Series;
use crate::helpers::sessions::{leave_session, repeated};

#[test]
fn acknowledgements_that_leave_together_are_counted_one_by_one() {
    let series = Series::begin();
    let node = node("");
    node.publish_all(repeated("t", 20));
    becomes(&node, || series.value(r#"holdfast_packets_total{type="puback",direction="out"}"#), Some(20.0));
}

#[test]
fn the_backlog_counts_what_absent_sessions_and_shared_subscriptions_have_still_to_get() {
    let series = Series::begin();
    let node = node("");
    let backlog = |of| series.value(&format!("holdfast_backlog_messages{{of=\"{of}\"}}"));
    let backlogs = || ["sessions", "shared_subscriptions"].map(backlog);
    leave_session(node.client("plain"), "t");
    leave_session(node.client("member"), "$share/g/t");
    node.publish_all(repeated("t", 7));
    becomes(&node, backlogs, [Some(7.0); 2]);
    for id in ["plain", "member"] {
        let mut client = node.client(id).durable().connect();
        client.payloads(7);
        client.disconnect();
    }
    becomes(&node, backlogs, [Some(0.0); 2]);
}
