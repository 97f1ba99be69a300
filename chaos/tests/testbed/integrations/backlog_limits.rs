//! What retention keeps for an integration.

use serde_json::json;

use super::numbered::{LARGE_BYTES, assert_arrive, large, publish};
use super::site::{SHORT_HISTORY, crash_and_start, http, offsets};
use super::values::{column, mentions, number};
use crate::helpers::answers::{list, text};
use crate::helpers::cluster::{node, nodes};
use crate::helpers::packets::message;

// Each test restarts its nodes before it resumes, because a worker may still have deleted messages in memory.

#[test]
fn retention_cuts_a_backlog_above_its_limit_and_the_gap_is_counted() {
    const LIMIT: u64 = 3 << 20;
    const COUNT: u64 = 192;
    let size = LARGE_BYTES as u64;
    let node = node(&format!("partitions = 1\n{SHORT_HISTORY}"));
    let target = node.target("target");
    let out = http(&node, "out", &target, json!({ "backlog_max": LIMIT, "fields": ["id"] }));
    out.command("pause");
    node.publish_all((0..COUNT).map(|number| large("t/a", number)));
    let lost = node.until(|| offsets(&node, "first_offset")[0], |first| (COUNT - first) * size <= LIMIT);
    let status = out.wait(|status| status["messages"]["lost"] == lost);
    let [gap] = list(&status["gaps"]) else { panic!("{status}") };
    assert_eq!(["partition", "from", "to"].map(|field| number(&gap[field])), [0, 0, lost]);
    node.get_until("health", |health| {
        mentions(health, "beyond backlog_max") && mentions(health, "$integration/out")
    });
    // The limit also counts the headers of records and entries.
    assert!((COUNT - lost) * (size + 128) > LIMIT - (1 << 20), "{lost} are lost");

    crash_and_start(&node);
    out.command("resume");
    out.wait_for_counts(json!({ "lost": 0, "delivered": COUNT - lost }));
    let ids = column(&target.messages(), "id");
    let delivered = ids.iter().map(|id| text(id).rsplit('-').next().unwrap().parse::<u64>().unwrap());
    assert_eq!(Vec::from_iter(delivered), Vec::from_iter(lost..COUNT));
}

#[test]
fn retention_cuts_a_backlog_only_when_it_is_older_than_its_limit() {
    let node = node(&format!("partitions = 1\n{SHORT_HISTORY}"));
    let target = node.target("target");
    let [old, young] = [("old", "1s"), ("young", "1h")].map(|(name, age)| {
        let integration = http(&node, name, &target, json!({ "backlog_age": age, "fields": ["id"] }));
        integration.command("pause");
        node.publish_all((0..48).map(|number| large("t/a", number)));
        integration
    });
    node.until(|| offsets(&node, "first_offset")[0], |first| *first >= 48);
    old.wait(|status| status["messages"]["lost"] == 48);
    crash_and_start(&node);
    for integration in [old, young] {
        integration.command("resume");
        integration.wait_for_counts(json!({ "delivered": 48, "lost": 0 }));
    }
}

#[test]
fn an_integration_holds_only_the_messages_that_it_matches() {
    let nodes: [_; 3] = nodes(&format!("partitions = 1\nsession_groups = 2\n{SHORT_HISTORY}"));
    let [node, other, _] = &nodes;
    let target = node.target("target");
    let out = http(node, "out", &target, json!({}));
    out.command("pause");
    publish(node, 0..40);
    node.publish_all([message("t/0", "40").qos(0), message("other", "")]);
    other.publish_all((0..100).map(|number| large("camera", number)));
    node.until(|| offsets(node, "first_offset")[0], |first| *first > 41);
    let retention = node.get_until("retention", |retention| retention["holders"] != json!([]));
    assert_eq!(column(list(&retention["holders"]), "name"), ["$integration/out"]);
    nodes.iter().for_each(crash_and_start);
    node.until(|| node.call("POST", "integrations/out/resume", json!({})).0, |status| *status < 300);
    assert_arrive(node, &target, 0..41);
    assert_eq!(out.status()["messages"]["lost"], 0);
}
