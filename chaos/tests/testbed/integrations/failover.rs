//! Integrations over kills, and their health in a cluster.

use std::collections::BTreeSet;

use holdfast_chaos::sim::{TargetAnswer, TargetRequest};
use serde_json::json;

use super::numbered::{assert_arrive, fail_for, publish};
use super::site::{crash_and_start, findings, http};
use super::values::{assert_mentions, column};
use crate::helpers::answers::text;
use crate::helpers::cluster::{node, nodes, seconds};

fn epoch(request: &TargetRequest) -> u64 {
    request.header("holdfast-epoch").and_then(|epoch| epoch.parse().ok()).expect("an epoch")
}

#[test]
fn an_integration_loses_nothing_over_five_kills() {
    const PART: u64 = 100;
    let node = node("");
    let target = node.target("target");
    http(&node, "out", &target, json!({ "window": 25 }));
    for first in (0..5).map(|kills| kills * PART) {
        // The last messages of each part are unfinished at the kill.
        fail_for(&target, first + PART * 9 / 10..u64::MAX, TargetAnswer::status(503));
        let accepted = target.accepted().len();
        publish(&node, first..first + PART);
        target.wait_for_accepted(accepted + PART as usize / 2);
        // Some kills hit the run while it delivers, and the others after it has stored what is unfinished.
        node.sleep(seconds(first / PART % 2 * 2));
        crash_and_start(&node);
    }
    target.respond_with(200);
    assert_arrive(&node, &target, 0..5 * PART);
    assert_eq!(BTreeSet::from_iter(target.requests().iter().map(epoch)).len(), 6);
}

#[test]
fn the_health_of_each_node_names_the_integrations_that_cannot_deliver() {
    let nodes: [_; 3] = nodes("");
    let target = nodes[0].target("target");
    target.script(|request| TargetAnswer::status(request.path[1..].parse().unwrap()));
    for status in ["200", "401", "503"] {
        http(
            &nodes[0],
            status,
            &target,
            json!({ "url": format!("http://target/{status}"), "retry": { "delay_max": "2s" } }),
        );
    }
    publish(&nodes[0], 0..1);
    for node in &nodes {
        let failing = || findings(node, "integration_failing");
        for finding in node.until(failing, |found| column(found, "subject") == ["401", "503"]) {
            let name = text(&finding["subject"]);
            assert_eq!(finding["detail"], format!("Integration {name} cannot deliver."));
            assert_mentions(&finding["advice"], name);
        }
    }
    nodes[0].integration("401").command("pause");
    target.respond_with(200);
    for node in &nodes {
        node.until(|| findings(node, "integration_failing"), Vec::is_empty);
    }
}
