//! Integrations whose file in `integrations.dir` goes missing.

use serde_json::{Value, json};

use super::numbered::{assert_arrive, publish};
use super::site::{Folder, INTEGRATION_FILE, findings, wait_for_finding};
use super::values::assert_mentions;
use crate::helpers::cluster::{Node, node, nodes_with, seconds};

fn folder() -> Folder {
    Folder::with(&[("out.toml", INTEGRATION_FILE)])
}

fn node_with(folder: &Folder) -> Node {
    let node = node(&folder.setting("integrations.dir"));
    node.get_until("integrations/out", |_| true);
    node
}

#[test]
fn an_integration_with_a_backlog_is_paused_while_its_file_is_missing() {
    let folder = folder();
    let node = node_with(&folder);
    let target = node.target("target");
    let out = node.integration("out");
    target.respond_with(503);
    publish(&node, 0..5);
    folder.remove("out.toml");
    // Without a reload the node waits a minute for the file.
    out.wait(|status| status["paused_by"] == "missing_file");
    assert_mentions(&wait_for_finding(&node, "integration_paused", "out")["detail"], "integrations.dir");
    publish(&node, 5..10);
    target.respond_with(200);
    folder.write("out.toml", INTEGRATION_FILE);
    out.wait_for_state("running");
    assert_arrive(&node, &target, 0..10);
    assert!(findings(&node, "integration_paused").is_empty());

    target.respond_with(503);
    publish(&node, 10..11);
    folder.remove("out.toml");
    node.testbed().reload_integrations(node.at);
    out.wait_for_state("paused");
    out.remove();
    assert!(findings(&node, "integration_paused").is_empty());
}

#[test]
fn a_missing_file_does_not_give_up_the_dead_letters_of_its_integration() {
    let folder = folder();
    let node = node_with(&folder);
    let target = node.target("target");
    target.respond_with(400);
    publish(&node, 0..1);
    node.integration("out").wait_for_counts(json!({ "dead_letter": 1 }));
    wait_for_finding(&node, "dead_letters", "out");
    folder.remove("out.toml");
    node.testbed().reload_integrations(node.at);
    node.integration("out").wait_for_state("paused");
    let [letter] = &node.all_items("integrations/out/dead_letters")[..] else { panic!("not one letter") };
    assert!(letter["topic"] == "t/0" && letter["owed"] == true, "{letter}");
}

#[test]
fn a_file_that_one_node_lacks_is_reported_and_deletes_nothing() {
    let folders = [folder(), folder(), folder()];
    let settings = folders
        .each_ref()
        .map(|folder| folder.setting("integrations.dir") + "partitions = 1\nsession_groups = 2");
    let nodes = nodes_with(settings.each_ref().map(String::as_str));
    let last = &nodes[2];
    let reload = || {
        nodes.iter().for_each(|node| node.testbed().reload_integrations(node.at));
        last.sleep(seconds(1));
    };
    let version = last.get_until("integrations/out", |_| true)["version"].clone();
    folders[..2].iter().for_each(|folder| folder.remove("out.toml"));
    reload();
    last.get_until("cluster", |cluster| cluster["integration_files_differ"] == json!([1, 2]));
    reload();
    assert_eq!(nodes[0].get("integrations/out")["version"], version);
    folders[2].remove("out.toml");
    reload();
    last.until(|| last.call("GET", "integrations/out", Value::Null).0, |status| *status == 404);
}
