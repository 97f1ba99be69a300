//! Parts of the answers of the admin API, and waits for them.

use std::fmt::Debug;

use serde_json::Value;

use super::cluster::{Cluster, Node, nodes};

/// The elements of an array, or the items of a page. Anything else has none.
pub(crate) fn list(value: &Value) -> &[Value] {
    value.as_array().or(value["items"].as_array()).map_or(&[], Vec::as_slice)
}

/// Some fields of an object as an array. `names` has spaces between them.
pub(crate) fn fields(object: &Value, names: &str) -> Value {
    names.split(' ').map(|name| object[name].clone()).collect()
}

/// Some fields of each element.
pub(crate) fn rows(elements: &Value, names: &str) -> Value {
    list(elements).iter().map(|element| fields(element, names)).collect()
}

/// One field of each element.
pub(crate) fn column(elements: &Value, name: &str) -> Value {
    list(elements).iter().map(|element| element[name].clone()).collect()
}

/// The elements whose field `name` has this value.
pub(crate) fn having(elements: &Value, name: &str, value: impl Into<Value>) -> Value {
    let value = value.into();
    list(elements).iter().filter(|element| element[name] == value).cloned().collect()
}

/// The sum of one field of each element.
pub(crate) fn sum(elements: &Value, name: &str) -> f64 {
    list(elements).iter().filter_map(|element| element[name].as_f64()).sum()
}

/// The elements in the order of their JSON.
pub(crate) fn sorted(elements: &Value) -> Value {
    let mut all = list(elements).to_vec();
    all.sort_by_key(Value::to_string);
    all.into()
}

/// A string; empty for anything else.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[track_caller]
pub(crate) fn assert_says(sentence: &Value, words: &str) {
    assert!(text(sentence).contains(words), "{sentence} lacks {words:?}");
}

/// A name or a filter as one segment of a path, or as the value of a parameter.
pub(crate) fn encoded(name: &str) -> String {
    name.bytes().map(|byte| format!("%{byte:02X}")).collect()
}

/// Asks until the answer is the expected one.
#[track_caller]
pub(crate) fn becomes<T: Debug + PartialEq<E>, E>(cluster: &Cluster, ask: impl FnMut() -> T, expected: E) {
    cluster.until(ask, |answer| *answer == expected);
}

/// The finding with this code; null without one.
#[track_caller]
pub(crate) fn finding(node: &Node, code: &str) -> Value {
    having(&node.get("health")["findings"], "code", code)[0].clone()
}

/// The events of the cluster of one kind, the newest first.
#[track_caller]
pub(crate) fn events(node: &Node, kind: &str) -> Value {
    having(&node.get("cluster/events"), "kind", kind)
}

/// The partitions and session groups in an answer of `/cluster`.
pub(crate) fn groups(cluster: &Value) -> impl Iterator<Item = &Value> {
    list(&cluster["partitions"]).iter().chain(list(&cluster["session_groups"]))
}

/// Waits until the leaders stay. One that moves drops QoS 0, and a shared subscription repeats QoS 1.
#[track_caller]
pub(crate) fn wait_for_preferred_leaders(nodes: &[Node]) {
    let stays = |group: &Value| group["leader"].is_u64() && group["leader"] == group["preferred_leader"];
    for node in nodes {
        node.until(
            || groups(&node.get("cluster")).filter(|group| !stays(group)).count(),
            |count| *count == 0,
        );
    }
}

/// Starts a cluster, and waits until its leaders stay.
#[track_caller]
pub(crate) fn settled<const COUNT: usize>(settings: &str) -> [Node; COUNT] {
    let nodes = nodes(settings);
    wait_for_preferred_leaders(&nodes);
    nodes
}
