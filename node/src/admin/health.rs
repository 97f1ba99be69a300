//! The health of the cluster in words: one sentence, what may still fail, and what needs attention.

use std::collections::BTreeSet;

use axum::Json;
use axum::extract::State;
use serde::{Deserialize, Serialize};

use super::answer::{Client, Cluster, Node, NodeState, Partition, Reason, ReplicaState, SessionState};
use super::broker::{Query, Setup};
use super::input::Shared;
use super::page::PageQuery;
use super::problem::Problem;

/// Messages behind which a connected client needs attention.
const BEHIND_MAX: u64 = 10_000;
/// Clients of the answer that are behind.
const CLIENTS_MAX: usize = 5;

/// Answer of `/api/v1/health`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    /// How bad it is.
    pub level: Level,
    /// The most important fact.
    pub sentence: String,
    /// What may still fail.
    pub detail: String,
    /// What needs attention, the worst first.
    pub findings: Vec<Finding>,
}

/// How bad something is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    /// Clients notice it.
    Bad,
    /// It needs somebody.
    Warn,
    /// It is intended.
    Plain,
    /// All is well.
    Good,
}

/// Something that needs attention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// Name of the kind, for programs.
    pub code: String,
    /// How bad it is.
    pub level: Level,
    /// What it concerns: a node, a partition or a client id.
    pub subject: String,
    /// A sentence.
    pub detail: String,
}

pub(super) async fn health(State(setup): Shared) -> Result<Json<Health>, Problem> {
    Ok(Json(setup.health().await?))
}

impl Setup {
    /// The health of the cluster, as this node sees it.
    ///
    /// # Errors
    /// [`Problem`] with status 503 if the broker does not answer.
    pub(super) async fn health(&self) -> Result<Health, Problem> {
        let cluster = self.ask(|reply| Query::Cluster { reply }).await?;
        let reasons = self.ask(|reply| Query::Ready { reply }).await?;
        Ok(assess(&cluster, &reasons, &self.furthest_behind().await?))
    }

    /// Sessions that are furthest behind.
    async fn furthest_behind(&self) -> Result<Vec<Client>, Problem> {
        let page = PageQuery { limit: 10 * CLIENTS_MAX, after: None };
        Ok(self.ask(|reply| Query::FurthestBehind { page, reply }).await?.items)
    }
}

/// Health of a cluster. `reasons`: why the node that answers is not ready. `behind`: the sessions that are furthest behind.
fn assess(cluster: &Cluster, reasons: &[Reason], behind: &[Client]) -> Health {
    let mut findings = Vec::new();
    let mut add = |code: &str, level, subject: String, detail: String| {
        findings.push(Finding { code: code.to_owned(), level, subject, detail });
    };
    let own = cluster.node_id;
    for reason in reasons.iter().filter(|reason| reason.code != "no_leader") {
        let detail = format!("Node {own} does not serve clients: {}.", reason.detail);
        add("not_serving", Level::Bad, own.to_string(), detail);
    }
    let leaderless: Vec<&Partition> = cluster.partitions.iter().filter(|one| one.leader.is_none()).collect();
    if let Some(first) = leaderless.first() {
        let detail = match leaderless.len() {
            1 => format!("Partition {} has no leader: its messages wait.", first.id),
            count => format!("{count} partitions have no leader: their messages wait."),
        };
        add("no_leader", Level::Bad, first.id.to_string(), detail);
    }
    for node in &cluster.nodes {
        if node.disk_full {
            let detail = format!("New messages are refused: the disk of node {} is full.", node.id);
            add("disk_full", Level::Bad, node.id.to_string(), detail);
        }
    }
    let others = if leaderless.is_empty() { " The others serve everything." } else { "" };
    for node in &cluster.nodes {
        let (code, level, detail) = match node.state {
            NodeState::Dead => ("node_down", Level::Warn, format!("Node {} is down.{others}", node.id)),
            NodeState::Joining => ("node_joining", Level::Plain, format!("Node {} is joining.", node.id)),
            NodeState::Draining => ("node_draining", Level::Plain, format!("Node {} is drained.", node.id)),
            NodeState::Alive | NodeState::Removed => continue,
        };
        add(code, level, node.id.to_string(), detail);
    }
    for partition in cluster.partitions.iter().filter(|partition| partition.lost_entries > 0) {
        let (id, count) = (partition.id, partition.lost_entries);
        let detail =
            format!("Messages of partition {id} are lost: no node can read {count} entries of its log.");
        add("messages_lost", Level::Warn, id.to_string(), detail);
    }
    for client in behind.iter().filter(|client| is_slow(client)).take(CLIENTS_MAX) {
        let detail =
            format!("Client {} is connected, and {} messages behind.", client.client_id, client.backlog);
        add("client_behind", Level::Warn, client.client_id.clone(), detail);
    }
    let versions: BTreeSet<&str> = alive(cluster).map(|node| node.version.as_str()).collect();
    if versions.len() > 1 {
        let versions: Vec<&str> = versions.into_iter().collect();
        add(
            "versions_differ",
            Level::Plain,
            String::new(),
            format!("Nodes run the versions {}.", versions.join(" and ")),
        );
    }
    if cluster.fsync != "always" {
        let detail = "Messages are acknowledged before they are on disk (storage.fsync).";
        add("unsafe_fsync", Level::Warn, String::new(), detail.to_owned());
    }
    findings.sort_by_key(|finding| finding.level);
    let level = findings.first().map_or(Level::Good, |worst| worst.level);
    let sentence = findings.first().map_or("All is well.", |worst| worst.detail.as_str()).to_owned();
    Health { level, sentence, detail: reserve(cluster), findings }
}

fn is_slow(client: &Client) -> bool {
    client.state == SessionState::Connected && client.backlog > BEHIND_MAX
}

fn alive(cluster: &Cluster) -> impl Iterator<Item = &Node> {
    cluster.nodes.iter().filter(|node| matches!(node.state, NodeState::Alive | NodeState::Draining))
}

/// Says how many more nodes may fail.
fn reserve(cluster: &Cluster) -> String {
    if cluster.nodes.len() == 1 {
        return "This is a single node: its disk has the only copy of the data.".to_owned();
    }
    let serving: BTreeSet<u64> = alive(cluster).map(|node| node.id).collect();
    let spare = |partition: &Partition| {
        let replicas = partition.replicas.iter();
        let voters: Vec<u64> =
            replicas.filter(|one| one.state != ReplicaState::Learner).map(|one| one.node).collect();
        let well = voters.iter().filter(|node| serving.contains(node)).count();
        well.saturating_sub(voters.len() / 2 + 1)
    };
    match cluster.partitions.iter().map(spare).min().unwrap_or(0) {
        0 => "No other node may fail now.".to_owned(),
        1 => "Any one node may fail.".to_owned(),
        count => format!("Any {count} nodes may fail."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::{Replica, Time};

    fn node(id: u64, state: NodeState) -> Node {
        Node {
            id,
            address: String::new(),
            state,
            version: "1".into(),
            feature_level: 1,
            replicas: 1,
            votes: 1,
            leads: 1,
            disk_full: false,
        }
    }

    /// Three nodes, of which these are not alive, and one partition.
    fn cluster(others: &[(u64, NodeState)]) -> Cluster {
        let state =
            |id| others.iter().find(|(other, _)| *other == id).map_or(NodeState::Alive, |(_, state)| *state);
        let replica = |node| Replica { node, state: ReplicaState::Follower, r#match: None };
        Cluster {
            cluster_id: "c".into(),
            node_id: 1,
            feature_level: 1,
            fsync: "always".into(),
            replicas: 3,
            nodes: (1..=3).map(|id| node(id, state(id))).collect(),
            partitions: vec![Partition {
                id: 0,
                leader: Some(1),
                term: 1,
                replicas: (1..=3).map(replica).collect(),
                first_offset: 0,
                next_offset: 0,
                committed: 0,
                lost_entries: 0,
            }],
        }
    }

    #[test]
    fn the_worst_comes_first_and_the_detail_says_what_may_still_fail() {
        let health = |cluster: &Cluster| assess(cluster, &[], &[]);
        let well = health(&cluster(&[]));
        assert_eq!(
            (well.level, &*well.sentence, &*well.detail),
            (Level::Good, "All is well.", "Any one node may fail.")
        );
        let mut down = cluster(&[(2, NodeState::Dead), (3, NodeState::Draining)]);
        let found = health(&down);
        assert_eq!(
            (found.level, &*found.sentence),
            (Level::Warn, "Node 2 is down. The others serve everything.")
        );
        assert_eq!((&*found.detail, found.findings.len()), ("No other node may fail now.", 2));
        down.partitions[0].leader = None;
        down.nodes[0].disk_full = true;
        let codes: Vec<String> = health(&down).findings.into_iter().map(|finding| finding.code).collect();
        assert_eq!(codes, ["no_leader", "disk_full", "node_down", "node_draining"]);
    }

    #[test]
    fn only_connected_clients_that_are_far_behind_need_attention() {
        let client = |client_id: &str, state, backlog| Client {
            client_id: client_id.into(),
            state,
            node: None,
            protocol: "5.0".into(),
            address: None,
            since: Time(0),
            user: None,
            keep_alive_seconds: 0,
            session_expiry_seconds: None,
            subscriptions: 1,
            inflight: 0,
            backlog,
        };
        let behind = [
            client("slow", SessionState::Connected, BEHIND_MAX + 1),
            client("away", SessionState::Disconnected, BEHIND_MAX + 1),
            client("well", SessionState::Connected, BEHIND_MAX),
        ];
        let health = assess(&cluster(&[]), &[], &behind);
        assert_eq!((health.findings.len(), &*health.findings[0].subject), (1, "slow"));
        let reason = Reason { code: "no_lease".into(), detail: "this node is drained".into() };
        let health = assess(&cluster(&[]), &[reason], &behind);
        assert_eq!(health.sentence, "Node 1 does not serve clients: this node is drained.");
    }
}
