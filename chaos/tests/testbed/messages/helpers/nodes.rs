//! Clusters whose leaders stay. A leader that moves drops QoS 0, and a shared subscription then repeats QoS 1.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;

use crate::helpers::answers::{finding, groups, list, text};
use crate::helpers::cluster::{Node, nodes};
use crate::helpers::packets::message;

/// What the second node sends takes this time longer, so that messages pass each other on their different ways.
const DETOUR: Duration = Duration::from_millis(5);
const LONG_DETOUR: Duration = Duration::from_millis(100);

/// All nodes of a cluster.
pub(crate) struct Nodes(Vec<Node>);

/// Runs a test on one node and on three.
pub(crate) fn on_one_node_and_three(settings: &str, test: impl Fn(&Nodes)) {
    run_on("one node", &Nodes::start::<1>(settings), &test);
    run_on("three nodes", &Nodes::start::<3>(settings).with_detour(), &test);
}

/// The same, and on three nodes that get all records from the leaders, as those of a large cluster do.
pub(crate) fn on_each_cluster(settings: &str, test: impl Fn(&Nodes)) {
    on_one_node_and_three(settings, &test);
    run_on(
        "three nodes without replicas",
        &Nodes::start::<3>(settings).without_replicas().with_detour(),
        &test,
    );
}

#[allow(clippy::print_stdout, reason = "a failure has to name its cluster")]
fn run_on(name: &str, nodes: &Nodes, test: &impl Fn(&Nodes)) {
    println!("on {name}");
    test(nodes);
}

impl Nodes {
    pub(crate) fn start<const COUNT: usize>(settings: &str) -> Self {
        Self::of(nodes::<COUNT>(settings))
    }

    pub(crate) fn of(nodes: impl Into<Vec<Node>>) -> Self {
        let nodes = Self(nodes.into());
        nodes.settle();
        nodes
    }

    pub(crate) fn without_replicas(self) -> Self {
        self.iter().for_each(|node| node.testbed().ignore_local_replicas(node.at));
        self.restart();
        self
    }

    pub(crate) fn with_detour(self) -> Self {
        self.iter().filter(|to| to.at != 1).for_each(|to| to.testbed().slow_down(1, to.at, DETOUR));
        self
    }

    /// Delays one link of a cluster by far more than some commits take, and no other. The nodes take turns.
    pub(crate) fn delay_only(&self, from: usize, to: usize) {
        if self.len() > 1 {
            self[0].testbed().heal();
            self[0].testbed().slow_down(self.nth(from).at, self.nth(to).at, LONG_DETOUR);
        }
    }

    /// Kills all at once, and starts them again.
    pub(crate) fn restart(&self) {
        self.iter().for_each(Node::kill);
        self.iter().for_each(|node| node.testbed().restart(node.at));
        self.iter().for_each(Node::wait_until_ready);
        self.settle();
    }

    /// Waits until replicas and leaders are in their places.
    pub(crate) fn settle(&self) {
        let is_settled = |view: &Value| {
            let leaders: BTreeSet<_> =
                list(&view["partitions"]).iter().map(|one| one["leader"].as_u64()).collect();
            groups(view)
                .all(|group| !group["leader"].is_null() && group["leader"] == group["preferred_leader"])
                && leaders.len() == self.len().min(list(&view["partitions"]).len())
                && view["moves"]["running"] == 0
                && view["moves"]["waiting"] == 0
        };
        for node in self.iter() {
            node.get_until("cluster", is_settled);
        }
    }

    /// The nodes take turns, so that a test also runs on a single one.
    pub(crate) fn nth(&self, turn: usize) -> &Node {
        &self[turn % self.len()]
    }

    pub(crate) fn last(&self) -> &Node {
        &self[self.len() - 1]
    }

    /// The node with a number that the API has shown.
    pub(crate) fn numbered(&self, number: &Value) -> &Node {
        &self[number.as_u64().expect("the number of a node") as usize - 1]
    }

    pub(crate) fn except(&self, gone: &[usize]) -> Vec<Node> {
        self.iter().filter(|node| !gone.contains(&node.at)).cloned().collect()
    }

    /// Stores a message in each of `root`/0, `root`/1, ... and returns the partition of each topic.
    pub(crate) fn partitions_of_topics(&self, root: &str, count: usize) -> BTreeMap<String, usize> {
        self[0].publish_all((0..count).map(|number| message(&format!("{root}/{number}"), "probe")));
        let path = format!("messages?filter={root}/%23");
        let stored = self[0].until(|| self[0].all_items(&path), |stored| stored.len() == count);
        stored.iter().map(|one| (text(&one["topic"]).to_owned(), number(&one["partition"]))).collect()
    }
}

impl std::ops::Deref for Nodes {
    type Target = [Node];

    fn deref(&self) -> &[Node] {
        &self.0
    }
}

/// Whether all these nodes, by their indexes, have a replica of a group of the cluster's view.
pub(crate) fn is_on(group: &Value, nodes: &[usize]) -> bool {
    nodes.iter().all(|at| list(&group["replicas"]).iter().any(|replica| replica["node"] == at + 1))
}

#[track_caller]
pub(crate) fn wait_for_finding(node: &Node, code: &str) -> Value {
    node.until(|| finding(node, code), Value::is_object)
}

/// Why a client has or has not got the last message of a topic.
pub(crate) fn trace(node: &Node, client_id: &str, topic: &str) -> Value {
    node.get(&format!("clients/{client_id}/trace?topic={topic}"))["sentence"].clone()
}

#[track_caller]
pub(crate) fn number(number: &Value) -> usize {
    number.as_u64().expect("a number") as usize
}

/// Reshapes a single node, and waits until it serves with its new number of open partitions.
pub(crate) fn reshape(node: &Node, shape: Value) {
    let partitions = number(&shape["partitions"]);
    node.post("cluster/reshape", shape);
    node.get_until("cluster", |view| {
        view["reshape"].is_null()
            && list(&view["partitions"]).len() - number(&view["sealed_partitions"]) == partitions
    });
    node.wait_until_ready();
}

/// Kills a node, and starts it with other settings.
pub(crate) fn restart_with(node: &Node, settings: &str) {
    node.kill();
    node.testbed().set_settings(node.at, settings);
    node.start();
}
