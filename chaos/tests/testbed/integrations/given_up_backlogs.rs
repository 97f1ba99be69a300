//! An integration that gives up a backlog leaves an event, and the seek in that event brings the backlog back.

use std::collections::BTreeSet;
use std::ops::Range;

use serde_json::{Value, json};

use super::numbered::{arrived, large};
use super::site::{Folder, SHORT_HISTORY, crash_and_start, offsets};
use crate::helpers::answers::{list, text};
use crate::helpers::cluster::{Node, node, nodes};
use crate::helpers::integration::{Integration, merged};
use crate::helpers::packets::message;
use crate::helpers::recording::Log;
use crate::helpers::target::Target;

const ORDERS: &str = "erp/+/order";
const MISTYPED: &str = "erp/+/orders";

/// The settings of an integration that sends the orders to the host with its name.
fn settings(name: &str, changes: Value) -> Value {
    let retry = json!({ "delay": "10ms", "delay_max": "500ms" });
    let url = format!("http://{name}");
    merged(json!({ "kind": "http", "url": url, "topics": [ORDERS], "retry": retry, "window": 16 }), changes)
}

#[track_caller]
fn save(node: &Node, name: &str, changes: Value) -> Integration {
    node.integration(name).put(settings(name, changes))
}

/// Saves an integration as `holdfast apply` does. A `document` of null removes it.
#[track_caller]
fn apply(node: &Node, name: &str, document: Value) {
    let answer = node.post(
        "apply",
        json!({ "resources": [{ "kind": "integrations", "name": name, "document": document }] }),
    );
    assert!(answer["results"][0]["error"].is_null(), "{answer}");
}

#[track_caller]
fn order(node: &Node, numbers: Range<u64>) {
    node.publish_all(numbers.map(|number| message(&format!("erp/{}/order", number % 8), number.to_string())));
}

#[track_caller]
fn events(node: &Node, name: &str) -> Vec<String> {
    let client_id = format!("$integration/{name}");
    let all = node.get_until("cluster/events", |_| true);
    let own = list(&all["items"])
        .iter()
        .filter(|one| one["kind"] == "backlog_given_up" && one["client_id"] == client_id);
    own.map(|one| text(&one["detail"]).to_owned()).collect()
}

/// Waits for the event of an integration, which has only one.
#[track_caller]
fn only_event(node: &Node, name: &str) -> String {
    let mut found = node.until(|| events(node, name), |found| !found.is_empty());
    assert_eq!(found.len(), 1, "{found:?}");
    found.remove(0)
}

/// The request of `holdfast integration seek` with an argument such as `0:7,1:12`.
fn seek_request(argument: &str) -> Value {
    let pairs = argument.split(',').map(|pair| pair.split_once(':').expect("a partition and an offset"));
    json!({ "to": Value::from_iter(pairs.map(|(partition, offset)| (partition, offset.parse::<u64>().expect("a number")))) })
}

/// The request of the seek that an event advises.
fn advised_seek(event: &str, name: &str) -> Value {
    let (_, rest) =
        event.split_once(&format!("`holdfast integration seek {name} ")).expect("the event has a seek");
    seek_request(rest.split('`').next().unwrap_or_default())
}

fn distinct(target: &Target) -> BTreeSet<u64> {
    arrived(target).into_iter().collect()
}

#[test]
fn a_mistyped_filter_in_an_apply_is_an_event_on_every_node_and_outlasts_the_one_that_took_it() {
    let [first, second, third] = nodes("");
    let target = first.target("erp");
    let erp = second.integration("erp");
    apply(&first, "erp", settings("erp", json!({})));
    erp.wait_for_state("running");
    target.respond_with(503);
    order(&third, 0..100);
    erp.wait(|status| status["lag"]["messages"] == 100);
    // The 16 unfinished ones are still sent, once the session has committed them.
    let mistyped = settings("erp", json!({ "topics": [MISTYPED] }));
    let question = json!({ "request": { "method": "PUT", "path": "integrations/erp", "body": mistyped } });
    second.until(|| second.post("harm", question.clone()), |harm| harm["messages"] == 84);
    apply(&first, "erp", mistyped);
    target.respond_with(200);
    order(&third, 100..120);
    erp.wait(|status| status["lag"]["messages"] == 0);

    first.kill();
    let event = only_event(&second, "erp");
    assert!(event.contains("gave up a backlog of 84 messages, because its topic filters changed"), "{event}");
    assert_eq!(only_event(&third, "erp"), event);
    erp.wait(|status| status["state"] == "running" && status["node"] != 1);
    second.until(|| second.call("PUT", &erp.path, settings("erp", json!({}))).0, |status| *status < 300);
    assert_eq!(distinct(&target).len(), 16);
    third.integration("erp").post("seek", advised_seek(&event, "erp"));
    third.until(|| distinct(&target), |found| found.iter().copied().eq(0..120));
}

/// A way to give up a backlog of 40 messages, which the integration `name` has.
struct Way<'a> {
    name: &'a str,
    cause: &'a str,
    lost: u64,
    change: Box<dyn Fn(&str) + 'a>,
    undo: Box<dyn Fn(&str) + 'a>,
}

impl<'a> Way<'a> {
    fn new(
        name: &'a str,
        cause: &'a str,
        lost: u64,
        change: impl Fn(&str) + 'a,
        undo: impl Fn(&str) + 'a,
    ) -> Self {
        Self { name, cause, lost, change: Box::new(change), undo: Box::new(undo) }
    }

    fn assert_seek_brings_backlog_back(&self, node: &Node, log: &Log) {
        let Self { name, cause, lost, .. } = *self;
        let target = node.target(name);
        let integration = node.integration(name);
        (self.change)(name);
        let event = only_event(node, name);
        assert!(
            event.contains(&format!(
                "Integration {name} gave up a backlog of {lost} messages, because {cause}."
            )),
            "{event}"
        );
        node.until(|| log.text().contains(&event), |is_logged| *is_logged);
        if cause != "it was removed" {
            integration.command("resume");
            integration.wait(|status| status["state"] == "running" && status["lag"]["messages"] == 0);
        }
        (self.undo)(name);
        assert_eq!(distinct(&target).len() as u64, 40 - lost, "{name}");
        integration.post("seek", advised_seek(&event, name));
        node.until(|| distinct(&target), |found| found.iter().copied().eq(0..40));
    }
}

#[test]
fn each_way_to_give_up_a_backlog_leaves_a_seek_that_brings_it_back() {
    let log = Log::begin();
    let folder = Folder::with(&[]);
    let node = &node(&format!("partitions = 4\n{}", folder.setting("integrations.dir")));
    // A role that denies seven of the eight topics still selects five messages.
    let put_role = |name: &str, denied: u64| {
        let denials =
            (0..denied).map(|level| json!({ "deny": "subscribe", "topic": format!("erp/{level}/order") }));
        let rules = Vec::from_iter(denials.chain([json!({ "allow": "subscribe", "topic": "#" })]));
        node.put(&format!("access/roles/{name}"), json!({ "rules": rules }));
    };
    let write_file = |topic: &str| {
        folder.write(
            "filed.toml",
            &format!("kind = \"http\"\nurl = \"http://filed\"\ntopics = [\"{topic}\"]\n"),
        );
        node.testbed().reload_integrations(node.at);
        node.get_until("integrations/filed", |filed| filed["topics"] == json!([topic]));
    };
    let saving = |changes: Value| move |name: &str| drop(save(node, name, changes.clone()));
    let restore = &saving(json!({}));
    let seek = |name: &str| drop(node.integration(name).post("seek", json!({ "to": "now" })));
    let ways = [
        Way::new(
            "set",
            "its topic filters changed",
            35,
            saving(json!({ "topics": ["erp/1/order"] })),
            restore,
        ),
        Way::new("when", "its `when` changed", 40, saving(json!({ "when": "qos == 2" })), restore),
        Way::new("given", "its role changed", 35, saving(json!({ "role": "part" })), restore),
        Way::new("ruled", "its role changed", 35, |_| put_role("own", 7), |_| put_role("own", 0)),
        Way::new("sought", "a seek passed it", 40, seek, |_| ()),
        Way::new("removed", "it was removed", 40, |name| node.integration(name).remove(), restore),
        Way::new("pruned", "it was removed", 40, |name| apply(node, name, Value::Null), restore),
        Way::new("filed", "its topic filters changed", 40, |_| write_file(MISTYPED), |_| write_file(ORDERS)),
    ];
    order(node, 100..110);
    put_role("own", 0);
    put_role("part", 7);
    for way in &ways {
        match way.name {
            "filed" => write_file(ORDERS),
            "ruled" => drop(save(node, way.name, json!({ "role": "own" }))),
            name => restore(name),
        }
        node.integration(way.name).command("pause");
    }
    order(node, 0..40);
    ways.iter().for_each(|way| way.assert_seek_brings_backlog_back(node, &log));
    let before = only_event(node, "removed");
    crash_and_start(node);
    assert_eq!(only_event(node, "removed"), before);
}

#[test]
fn a_change_that_keeps_the_backlog_leaves_no_event_and_a_lowered_limit_leaves_one() {
    let node = node("");
    node.put("access/roles/all", json!({ "rules": [{ "allow": "subscribe", "topic": "#" }] }));
    let erp = save(&node, "erp", json!({}));
    erp.command("pause");
    save(&node, "erp", json!({ "topics": [MISTYPED] }));
    save(&node, "erp", json!({}));
    order(&node, 0..40);
    save(&node, "erp", json!({ "topics": ["erp/#"], "role": "all", "backlog_max": "1GiB", "window": 7 }));
    erp.post("seek", json!({ "to": "earliest" }));
    assert!(events(&node, "erp").is_empty());
    save(&node, "erp", json!({ "topics": ["erp/#"], "backlog_max": 100 }));
    assert!(
        only_event(&node, "erp").contains("its backlog of 40 messages, because `backlog_max` was lowered")
    );
}

#[test]
fn the_correction_of_a_mistyped_filter_leaves_no_second_event() {
    let node = node("");
    let erp = save(&node, "erp", json!({}));
    erp.command("pause");
    erp.wait_for_state("paused");
    order(&node, 0..40);
    save(&node, "erp", json!({ "topics": [MISTYPED] }));
    let event = only_event(&node, "erp");
    order(&node, 40..50);
    save(&node, "erp", json!({}));
    assert_eq!(only_event(&node, "erp"), event);
}

#[test]
fn a_seek_to_deleted_messages_names_the_position_of_the_rest() {
    let node = node(&format!("partitions = 1\n{SHORT_HISTORY}"));
    let erp = save(&node, "erp", json!({}));
    erp.command("pause");
    node.publish_all((0..100).map(|number| large("erp/1/order", number)));
    erp.post("seek", json!({ "to": "now" }));
    let seek = advised_seek(&only_event(&node, "erp"), "erp");
    node.until(|| offsets(&node, "first_offset")[0], |first| Some(*first) > seek["to"]["0"].as_u64());
    let (status, refusal) = node.call("POST", "integrations/erp/seek", seek);
    assert_eq!(status, 400);
    let (_, rest) = text(&refusal["detail"]).split_once("the rest of these messages begins at ").unwrap();
    erp.post("seek", seek_request(rest.split_whitespace().next().unwrap()));
}
