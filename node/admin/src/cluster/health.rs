//! The health of the cluster in words: one sentence, what may still fail, and what needs attention.

use std::collections::BTreeSet;

use axum::extract::State;
use axum::http::Method;
use axum::{Extension, Json};
use holdfast_node_api::answer::{
    Cluster, Drain, Node, NodeState, Partition, Reason, Replica, ReplicaState, StorageLimit, StuckThread,
    Time,
};
use holdfast_node_api::findings::{Finding, Health, Level};
use holdfast_node_api::format::{counted, listed, size};
use holdfast_node_api::rights::VIEWER;
use holdfast_node_base::fault::Fault;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::thread_progress::{STUCK_AFTER, ThreadKind};

use super::attention::{ambiguous_roles, needs_attention};
use super::backup::status::BackupStatus;
use super::integration_backlogs::{self, IntegrationBacklog};
use super::letter_findings::letter_findings;
use super::replication_findings::lasting_catch_up;
use super::thread_findings::stuck_thread;
use crate::auth::requester::Requester;
use crate::auth::routes::Routes;
use crate::context::input::Shared;
use crate::context::state::ApiState;
use crate::findings::FindingCode;
use crate::http::problem::Problem;
use crate::monitor::{LostMajority, MonitorState};
use crate::openapi::Operation;

/// It is also true where the setting is on, and connected subscribers fill the disk.
const DROP_OLDEST_ADVICE: &str = "With retention.when_full = \"drop_oldest\" on all nodes, offline sessions lose their oldest messages before publishers are refused. Connected sessions, integrations and Kafka consumer groups keep theirs.";

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        health,
        Operation::new(Method::GET, "/api/v1/health", VIEWER)
            .named("health", "The health of the cluster in words.")
            .answers(200, "The most important fact, and what needs attention."),
    );
}

async fn health(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
) -> Result<Json<Health>, Problem> {
    let health = match api.health().await {
        Ok(health) => health,
        Err(problem) => return api.health_of_stuck_hub().map(Json).ok_or(problem),
    };
    if requester.may_be_withdrawn() && api.check_lease().await.is_err() {
        return Ok(Json(api.health_of_nodes().await?));
    }
    Ok(Json(health))
}

impl ApiState {
    /// The health of the cluster, as this node sees it.
    ///
    /// # Errors
    /// [`Problem`] with status 503 if the broker does not answer.
    pub(crate) async fn health(&self) -> Result<Health, Problem> {
        let mut cluster = self.ask(|reply| Query::Cluster { reply }).await?;
        if self.has_fault(Fault::DrainedAsReserve).await {
            let drained = cluster.nodes.iter_mut().filter(|node| node.state == NodeState::Draining);
            drained.for_each(|node| node.state = NodeState::Alive);
        }
        let reasons = self.ask(|reply| Query::Ready { reply }).await?;
        let policy = self.ask(|reply| Query::Policy { reply }).await?;
        let is_any_full = cluster.nodes.iter().any(|node| node.disk_full);
        let backlogs = if is_any_full { integration_backlogs::read(self).await } else { Vec::new() };
        // A node without the meta group shows all findings.
        let mut muted = super::mutes::in_force(self).await.unwrap_or_default();
        let backups = BackupStatus::read(self, &cluster.cluster_id).await;
        let pauses = crate::integrations::pause_findings(self).await;
        let shared = self.shared().await?;
        let letters = shared.dead_letters.get();
        let state = self.monitor.state();
        let mut attention = needs_attention(&cluster, &state);
        attention.extend(crate::monitor::seeds::separate_clusters(&self.monitor.other_clusters.borrow()));
        attention.extend(pauses);
        attention
            .extend(super::forgotten_consumers::refused_backlogs(&shared.refused_backlogs.holders(), &state));
        attention.extend(letter_findings(&letters));
        attention.extend(backups.iter().flat_map(BackupStatus::findings));
        attention.extend_from_slice(&self.monitor.consumer_groups.borrow());
        attention.extend_from_slice(&self.monitor.unusable_providers.borrow());
        attention.extend(policy.iter().flat_map(|policy| ambiguous_roles(policy)));
        // The findings that `assess` adds cannot be muted.
        super::mutes::hide(&mut attention, &mut muted);

        let mut health = Health { muted, ..assess(&cluster, &reasons, &backlogs, attention) };
        let reports = &state.sample.retention;
        let group_backlog = self.monitor.largest_group_backlog.borrow();
        let of_group =
            group_backlog.as_ref().and_then(|backlog| super::retention::group_advice(backlog, reports));
        // Where a group holds the log, it would not help to remove the session that is owed most.
        if let Some(holder) = of_group.or_else(|| super::retention::owed_sentence(reports)) {
            for finding in health.findings.iter_mut().filter(|finding| FindingCode::DiskFull.matches(finding))
            {
                finding.advice = format!("{holder} {}", finding.advice);
            }
        }
        super::forgotten_consumers::redirect_advice(&mut health.findings);
        health.last_finding = state.last_finding.filter(|_| health.findings.is_empty()).map(Time);
        Ok(health)
    }

    /// The health of a node whose hub does not answer, once that thread counts as stuck.
    pub(crate) fn health_of_stuck_hub(&self) -> Option<Health> {
        let seconds = Some(self.monitor.stall.length()).filter(|time| *time >= STUCK_AFTER)?.as_secs();
        let cluster = &self.monitor.state().sample.cluster;
        let stuck = StuckThread { node: cluster.node_id, thread: ThreadKind::Hub.name().to_owned(), seconds };
        let finding = stuck_thread(cluster, &stuck);
        Some(Health {
            level: finding.level,
            sentence: finding.detail.clone(),
            detail: "This node knows nothing about the others now.".to_owned(),
            findings: vec![finding],
            last_finding: None,
            muted: Vec::new(),
        })
    }

    /// The health as far as `/api/v1/cluster` and `/readyz` tell it, for somebody whose rights may have been withdrawn.
    ///
    /// # Errors
    /// As [`ApiState::health`].
    async fn health_of_nodes(&self) -> Result<Health, Problem> {
        let cluster = self.ask(|reply| Query::Cluster { reply }).await?;
        let reasons = self.ask(|reply| Query::Ready { reply }).await?;
        Ok(assess(&cluster, &reasons, &[], needs_attention(&cluster, &MonitorState::default())))
    }
}

/// Health of a cluster. `reasons`: why the node that answers is not ready. `attention`: findings that do not concern the
/// service as a whole.
fn assess(
    cluster: &Cluster,
    reasons: &[Reason],
    backlogs: &[IntegrationBacklog],
    attention: Vec<Finding>,
) -> Health {
    let mut findings = Vec::new();
    let own = cluster.node_id;
    let names = cluster.names();
    for reason in reasons.iter().filter(|reason| reason.code != "no_leader") {
        let detail = format!("Node {} does not serve clients: {}.", names.of(own), reason.detail);
        findings.push(FindingCode::NotServing.finding(own, detail));
    }
    let leaderless = leaderless_groups(cluster);
    let outage = lost_majority(cluster);
    let others = if leaderless.is_empty() && outage.is_none() { " The others serve everything." } else { "" };
    for (subject, detail) in leaderless {
        findings.push(FindingCode::NoLeader.finding(subject, detail));
    }
    let full_nodes = cluster.nodes.iter().filter(|node| node.disk_full);
    findings.extend(full_nodes.map(|node| full_disk(cluster, node, backlogs)));
    let mut add = |code: FindingCode, subject: String, detail| findings.push(code.finding(subject, detail));
    for node in cluster.nodes.iter().filter(|node| node.placement.memory_low) {
        let detail = format!("New state is refused: node {} is near its memory limit.", names.of(node.id));
        add(FindingCode::MemoryLow, node.id.to_string(), detail);
    }
    for node in &cluster.nodes {
        // A drained node without votes may be stopped.
        let is_missed = is_silent(node) && (node.state == NodeState::Alive || node.votes > 0);
        let (code, detail) = match node.state {
            NodeState::Dead if node.id == own || node.catching_up.is_some() => continue,
            NodeState::Alive | NodeState::Draining if is_missed => {
                (FindingCode::NodeDown, format!("Node {} does not respond.", names.of(node.id)))
            }
            NodeState::Dead => {
                (FindingCode::NodeDown, format!("Node {} is down.{others}", names.of(node.id)))
            }
            NodeState::Joining => {
                (FindingCode::NodeJoining, format!("Node {} is joining.", names.of(node.id)))
            }
            NodeState::Draining => (FindingCode::NodeDraining, drain_sentence(cluster, node)),
            NodeState::Alive | NodeState::Removed => continue,
        };
        add(code, node.id.to_string(), detail);
    }
    for partition in cluster.used_partitions().filter(|partition| partition.lost_entries > 0) {
        let (id, count) = (partition.id, partition.lost_entries);
        let detail =
            format!("Messages of partition {id} are lost: no node can read {count} entries of its log.");
        add(FindingCode::MessagesLost, id.to_string(), detail);
    }
    if cluster.fsync != "always" {
        let detail = "Messages are acknowledged before they are on disk (storage.fsync).";
        add(FindingCode::UnsafeFsync, String::new(), detail.to_owned());
    }
    if cluster.reshape.is_some() {
        let detail = "The cluster is being reshaped: no client can connect.".to_owned();
        add(FindingCode::Reshaping, String::new(), detail);
    }
    findings.extend(attention);
    summarize(cluster, outage, findings)
}

/// Says what a draining node still has, or that it is drained and what it keeps.
fn drain_sentence(cluster: &Cluster, node: &Node) -> String {
    let name = cluster.name_of(node.id);
    let drain = Drain::of(node, cluster);
    let clients = node.load.clients.filter(|clients| *clients > 0);
    if clients.is_some() || drain.is_some_and(|drain| !drain.complete) {
        let groups = |count: usize| (count > 0).then(|| counted(count as u64, "group"));
        let left = [
            clients.map(|clients| format!("has {}", counted(clients, "client"))),
            groups(node.leads).map(|groups| format!("leads {groups}")),
            groups(node.votes).map(|groups| format!("votes in {groups}")),
        ];
        let left: Vec<String> = left.into_iter().flatten().collect();
        return format!("Node {name} is draining: it still {}.", listed(&left));
    }
    match drain.and_then(|drain| drain.kept()) {
        Some(kept) => format!("Node {name} is drained, but keeps {kept}."),
        None => format!("Node {name} is drained."),
    }
}

/// Puts causes before their effects. The worst finding is the headline.
fn summarize(cluster: &Cluster, outage: Option<Finding>, mut findings: Vec<Finding>) -> Health {
    let detail = outage.as_ref().map_or_else(|| reserve(cluster), |outage| outage.advice.clone());
    findings.splice(..0, outage);
    let present: Vec<_> = findings.iter().map(|finding| FindingCode::of_name(&finding.code)).collect();
    for (finding, code) in findings.iter_mut().zip(&present) {
        let mut causes = code.iter().flat_map(|code| code.causes());
        let Some(cause) = causes.find(|cause| present.contains(&Some(**cause))) else { continue };
        finding.cause = Some(cause.name().to_owned());
        // No remedy helps until the cluster serves again.
        if cause.level() == Level::Bad {
            finding.advice.clear();
        }
    }
    findings.sort_by_key(|finding| (finding.cause.is_some(), finding.level));
    let (level, sentence) = findings
        .first()
        .map_or((Level::Good, "All is well.".to_owned()), |worst| (worst.level, worst.detail.clone()));
    Health { level, sentence, detail, findings, last_finding: None, muted: Vec::new() }
}

/// The nodes whose silence leaves a group without a majority.
fn lost_majority(cluster: &Cluster) -> Option<Finding> {
    let detail = LostMajority::find(cluster)?.sentence(&cluster.names());
    let own = cluster.node_id;
    let is_refused = cluster.link_trust.iter().any(|trust| trust.node == own && !trust.refusals.is_empty());
    let cause = if is_refused {
        "Other nodes run, but their link key or CA is not that of node"
    } else {
        "If the others run, check the network and the log of node"
    };
    let advice = format!("Clients and messages wait for a majority. {cause} {}.", cluster.name_of(own));
    Some(FindingCode::NoMajority.with_advice("", detail, &advice))
}

/// Subject and sentence for the partitions without a leader, and for the session groups without one.
fn leaderless_groups(cluster: &Cluster) -> Vec<(String, String)> {
    let partitions = cluster.used_partitions().filter(|one| one.leader.is_none());
    let session_groups = cluster.session_groups.iter().filter(|one| one.leader.is_none());
    let partitions: Vec<String> = partitions.map(|one| one.id.to_string()).collect();
    let session_groups: Vec<String> = session_groups.map(|one| one.id.to_string()).collect();
    let sentence = |noun: &str, ids: &[String], effect: &str| match ids {
        [] => None,
        [id] => Some(format!("{noun} {id} has no leader: its {effect}.")),
        _ => Some(format!("{noun}s {} have no leader: their {effect}.", listed(ids))),
    };
    let of_partitions = partitions.first().cloned().zip(sentence("Partition", &partitions, "messages wait"));
    let of_sessions = sentence("Session group", &session_groups, "clients cannot connect");
    of_partitions.into_iter().chain(of_sessions.map(|detail| (String::new(), detail))).collect()
}

/// The limit that a full node has reached, its effect, and what the node holds.
fn full_disk(cluster: &Cluster, node: &Node, backlogs: &[IntegrationBacklog]) -> Finding {
    let id = node.id;
    let name = cluster.name_of(id);
    let refuses =
        |one: &Partition| one.refuses_messages && one.replicas.iter().any(|replica| replica.node == id);
    let is_refusing = cluster.open_partitions().iter().any(refuses);
    let at_bytes_max =
        node.load.storage.filter(|storage| storage.limit_reached == Some(StorageLimit::BytesMax));
    let detail = match (at_bytes_max.and_then(|storage| storage.limit()), is_refusing) {
        (Some(limit), true) => format!("New messages are refused: node {name} {limit}."),
        (Some(limit), false) => format!("Node {name} {limit}: only other nodes store new messages."),
        (None, true) => format!("New messages are refused: the disk of node {name} is full."),
        (None, false) => format!("The disk of node {name} is full: only other nodes store new messages."),
    };
    let level = if is_refusing { Level::Bad } else { Level::Warn };
    let general = Finding { level, ..FindingCode::DiskFull.finding(id, detail) };
    let Some(storage) = node.load.storage else { return general };
    let more_space = match at_bytes_max {
        Some(_) => "Raise storage.bytes_max".to_owned(),
        None => {
            format!("Free space on its disk beyond storage.reserve_bytes ({})", size(storage.reserve_bytes))
        }
    };
    let ways_out = if storage.state_bytes > storage.message_bytes {
        format!("{more_space}, or delete retained messages or sessions.")
    } else {
        integration_backlogs::advice(backlogs, storage.message_bytes, &more_space).unwrap_or_else(|| {
            format!("{more_space}, or remove absent sessions that hold messages back. {DROP_OLDEST_ADVICE}")
        })
    };
    Finding { advice: format!("It holds {}. {ways_out}", storage.contents()), ..general }
}

fn is_silent(node: &Node) -> bool {
    node.placement.unreachable || node.placement.suspected
}

fn alive(cluster: &Cluster) -> impl Iterator<Item = &Node> {
    cluster.nodes.iter().filter(|node| matches!(node.state, NodeState::Alive | NodeState::Draining))
}

/// Says how many more nodes may fail.
fn reserve(cluster: &Cluster) -> String {
    if cluster.nodes.len() == 1 {
        return "This is a single node: its disk has the only copy of the data.".to_owned();
    }
    // A full node may lack so many messages that it cannot take the place of another.
    let serving: BTreeSet<u64> = alive(cluster)
        .filter(|node| !node.disk_full && !node.placement.stopping && !is_silent(node))
        .filter(|node| lasting_catch_up(node).is_none())
        .map(|node| node.id)
        .collect();
    let spare = |replicas: &Vec<Replica>| {
        let replicas = replicas.iter();
        let voters: Vec<u64> =
            replicas.filter(|one| one.state != ReplicaState::Learner).map(|one| one.node).collect();
        let well = voters.iter().copied().filter(|node| serving.contains(node)).collect();
        cluster.linked_count(&well).saturating_sub(voters.len() / 2 + 1)
    };
    let partitions = cluster.used_partitions().map(|partition| &partition.replicas);
    let other_groups = cluster.session_groups.iter().chain(&cluster.meta_group).map(|group| &group.replicas);
    // A lost leader is the first sign of a dead node, before its silence is long enough.
    let has_leaders = leaderless_groups(cluster).is_empty();
    let unstartable = unstartable_nodes(cluster);
    // A drained node still votes, but takes no clients.
    let takes_clients = |node: &&Node| node.state == NodeState::Alive && serving.contains(&node.id);
    let open: BTreeSet<u64> = alive(cluster).filter(takes_clients).map(|node| node.id).collect();
    let spare_voters = partitions.chain(other_groups).map(spare).min().filter(|_| has_leaders).unwrap_or(0);
    match spare_voters.min(open.len().saturating_sub(1)) {
        0 if spare_voters > 0 && !open.is_empty() => format!(
            "{} must not fail: the others are drained and take no clients. Let one serve again with `holdfast drain NODE --undo`.",
            cluster.names().listed_as_subject(open)
        ),
        0 => "No other node may fail now.".to_owned(),
        _ if !unstartable.is_empty() => {
            format!("{} would not come back after a failure.", cluster.names().listed_as_subject(unstartable))
        }
        1 => "Any one node may fail.".to_owned(),
        count => format!("Any {count} nodes may fail."),
    }
}

/// The nodes whose next start would refuse a file, or would wait for one.
fn unstartable_nodes(cluster: &Cluster) -> BTreeSet<u64> {
    let hanging = cluster.stuck_threads.iter().filter(|stuck| stuck.thread == ThreadKind::Files.name());
    hanging.map(|stuck| stuck.node).chain(cluster.start_faults.iter().map(|fault| fault.node)).collect()
}

#[cfg(test)]
mod tests {
    use holdfast_node_api::answer::{CatchUp, Group, LinkProblem, NodeLoad};
    use holdfast_node_channel::query::status::NodeSample;

    use super::*;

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
            catching_up: None,
            placement: Default::default(),
            load: NodeLoad::default(),
        }
    }

    /// Three nodes, of which these are not alive, and one partition.
    fn cluster(others: &[(u64, NodeState)]) -> Cluster {
        let state =
            |id| others.iter().find(|(other, _)| *other == id).map_or(NodeState::Alive, |(_, state)| *state);
        let replica = |node| Replica { node, state: ReplicaState::Follower, r#match: None, behind: 0 };
        Cluster {
            integration_files_differ: Vec::new(),
            moves: Default::default(),
            cluster_id: "c".into(),
            node_id: 1,
            feature_level: 1,
            fsync: "always".into(),
            routing_rules: Vec::new(),
            slot_table_version: 1,
            replicas: 3,
            nodes: (1..=3).map(|id| node(id, state(id))).collect(),
            partitions: vec![Partition {
                id: 0,
                leader: Some(1),
                preferred_leader: None,
                refuses_messages: false,
                term: 1,
                replicas: (1..=3).map(replica).collect(),
                first_offset: 0,
                next_offset: 0,
                messages: Some(0),
                committed: 0,
                committed_term: 0,
                lost_entries: 0,
            }],
            ..Cluster::default()
        }
    }

    #[test]
    fn the_worst_comes_first_and_the_detail_says_what_may_still_fail() {
        let health = |cluster: &Cluster| assess(cluster, &[], &[], Vec::new());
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
    fn a_node_is_called_drained_only_when_its_clients_and_leaders_have_left() {
        let mut cluster = cluster(&[(2, NodeState::Draining)]);
        let mut sentence = |clients, leads| {
            cluster.nodes[1].load.clients = Some(clients);
            cluster.nodes[1].leads = leads;
            assess(&cluster, &[], &[], Vec::new()).sentence
        };
        assert_eq!(
            sentence(3, 2),
            "Node 2 is draining: it still has 3 clients, leads 2 groups and votes in 1 group."
        );
        assert_eq!(sentence(1, 0), "Node 2 is draining: it still has 1 client and votes in 1 group.");
        assert_eq!(sentence(0, 0), "Node 2 is drained, but keeps 1 replica.");
    }

    #[test]
    fn drained_nodes_are_no_reserve_for_the_last_one_that_takes_clients() {
        assert_eq!(reserve(&cluster(&[(2, NodeState::Draining)])), "Any one node may fail.");
        let sentence = reserve(&cluster(&[(1, NodeState::Draining), (2, NodeState::Draining)]));
        assert!(sentence.starts_with("Node 3 must not fail") && sentence.contains("--undo"), "{sentence}");
    }

    #[test]
    fn a_node_that_has_handed_over_is_no_reserve() {
        let mut cluster = cluster(&[]);
        cluster.nodes[1].placement.stopping = true;
        assert_eq!(reserve(&cluster), "No other node may fail now.");
    }

    #[test]
    fn groups_without_a_leader_are_named_whatever_their_kind() {
        let details = |cluster: &Cluster| -> Vec<String> {
            assess(cluster, &[], &[], Vec::new()).findings.into_iter().map(|finding| finding.detail).collect()
        };
        let mut down = cluster(&[(2, NodeState::Dead)]);
        let group = |id| Group { id, leader: None, preferred_leader: None, term: 1, replicas: Vec::new() };
        down.session_groups = vec![group(1), group(4)];
        let sessions = "Session groups 1 and 4 have no leader: their clients cannot connect.";
        assert_eq!(details(&down), [sessions, "Node 2 is down."]);
        down.partitions[0].leader = None;
        assert_eq!(
            details(&down),
            ["Partition 0 has no leader: its messages wait.", sessions, "Node 2 is down."]
        );
    }

    /// The health with the findings that need no monitor.
    fn whole_health(cluster: &Cluster) -> Health {
        assess(cluster, &[], &[], needs_attention(cluster, &MonitorState::default()))
    }

    #[test]
    fn a_node_that_catches_up_is_a_finding_and_no_reserve_only_if_that_lasts() {
        let health = |delays_serving, elapsed_seconds, left_seconds| {
            let mut cluster = cluster(&[]);
            let bytes = 150 << 20;
            cluster.nodes[2].catching_up =
                Some(CatchUp { bytes, bytes_max: bytes, left_seconds, elapsed_seconds, delays_serving });
            whole_health(&cluster)
        };
        for early in [health(true, 9, Some(130)), health(false, 29, Some(130))] {
            assert_eq!((early.level, &*early.detail), (Level::Good, "Any one node may fail."));
        }
        for lasting in [health(true, 10, Some(130)), health(false, 30, Some(130))] {
            assert_eq!(lasting.sentence, "Node 3 is catching up: 150 MiB left, about 2 min.");
            assert_eq!((lasting.level, &*lasting.detail), (Level::Warn, "No other node may fail now."));
        }
        let stuck = health(false, 30, None);
        assert_eq!(stuck.sentence, "Node 3 is catching up: 150 MiB left.");
        assert!(stuck.findings[0].advice.starts_with("Its backlog does not shrink."));
    }

    #[test]
    fn a_node_that_catches_up_without_a_lease_is_not_called_down() {
        let mut cluster = cluster(&[(2, NodeState::Dead)]);
        cluster.nodes[1].catching_up = Some(CatchUp { delays_serving: true, ..CatchUp::default() });
        let findings = whole_health(&cluster).findings;
        let codes: Vec<_> = findings.iter().map(|one| (&*one.code, one.cause.as_deref())).collect();
        assert_eq!(codes, [("node_catching_up", None), ("copies_missing", Some("node_catching_up"))]);
    }

    #[test]
    fn each_pair_of_nodes_that_answer_has_one_finding_for_its_worse_direction() {
        let link = |from, to, saturated, lost_per_thousand| LinkProblem {
            from,
            to,
            saturated,
            lossy: lost_per_thousand > 0,
            bytes_per_second: 2_400_000,
            lost_per_thousand,
        };
        let links = |cluster: &Cluster| -> Vec<String> {
            let findings =
                whole_health(cluster).findings.into_iter().filter(|one| one.code.starts_with("link_"));
            findings.map(|one| format!("{} {}: {}", one.code, one.subject, one.detail)).collect()
        };
        let mut cluster = cluster(&[]);
        cluster.link_problems =
            vec![link(1, 2, false, 50), link(1, 3, true, 30), link(2, 1, true, 0), link(3, 2, false, 48)];
        let expected = [
            "link_saturated 1-2: The link from node 2 to node 1 is saturated at 19.2 Mbit/s.",
            "link_saturated 1-3: The link from node 1 to node 3 is saturated at 19.2 Mbit/s and loses 3 % of its packets.",
            "link_lossy 2-3: The link from node 3 to node 2 loses 4.8 % of its packets at 19.2 Mbit/s.",
        ];
        assert_eq!(links(&cluster), expected);
        cluster.nodes[2].placement.unreachable = true;
        assert_eq!(links(&cluster), expected[..1]);
    }

    #[test]
    fn any_finding_can_make_the_headline() {
        let slow = Finding {
            cause: None,
            consumers: Vec::new(),
            code: "client_behind".into(),
            level: Level::Warn,
            subject: "slow".into(),
            detail: String::new(),
            advice: String::new(),
        };
        let health = assess(&cluster(&[]), &[], &[], vec![slow.clone()]);
        assert_eq!((health.level, health.findings.len()), (Level::Warn, 1));
        assert_ne!(health.sentence, "All is well.");
        let reason = Reason { code: "no_lease".into(), detail: "it is set to drain".into() };
        let health = assess(&cluster(&[]), &[reason], &[], vec![slow]);
        assert_eq!(health.sentence, "Node 1 does not serve clients: it is set to drain.");
    }

    #[test]
    fn versions_need_attention_when_they_differ_for_a_day() {
        let mut cluster = cluster(&[]);
        cluster.nodes.iter_mut().for_each(|node| node.load.since = Some(Time(node.id)));
        cluster.nodes[2].version = "2".into();
        let codes = |time| {
            let state = MonitorState {
                sample: NodeSample { time, ..NodeSample::default() }.into(),
                ..MonitorState::default()
            };
            needs_attention(&cluster, &state).into_iter().map(|finding| finding.code).collect::<Vec<_>>()
        };
        assert!(codes(86_400_002).is_empty());
        assert_eq!(codes(86_400_004), ["versions_differ"]);
    }
}
