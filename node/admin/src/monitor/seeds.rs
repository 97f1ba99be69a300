//! Finds the seeds that are no members, while the cluster has fewer members than replicas, and names those with other clusters.
//!
//! A seed may be another name of a member. So names are resolved, and a member that no seed leads to, as behind a NAT, excuses
//! one seed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;

use holdfast_node_api::answer::{Cluster, Node, NodeState};
use holdfast_node_api::findings::Finding;
use holdfast_node_api::format::{counted, listed};
use tokio::sync::watch;

use crate::findings::FindingCode;

/// Time after the start of this node in which the others may still be starting. Unit: ms.
const START_GRACE: u64 = 15_000;

/// The socket addresses of each `HOST:PORT`.
type Resolved = BTreeMap<String, Vec<SocketAddr>>;

/// The seeds of this node.
#[derive(Debug, Default)]
pub(crate) struct Seeds {
    names: BTreeSet<String>,
    /// Result of the last lookup. A lookup that runs has the other reference.
    resolved: Arc<watch::Sender<Option<Resolved>>>,
}

impl Seeds {
    pub(super) fn new(names: &[String]) -> Self {
        Self { names: names.iter().cloned().collect(), resolved: Arc::default() }
    }

    /// Begins to resolve the seeds and the addresses of the members, if there may be a finding.
    pub(crate) fn look_up(&self, cluster: &Cluster) {
        let is_running = Arc::strong_count(&self.resolved) > 1;
        let is_listed = |seed: &String| members(cluster).any(|node| node.address == *seed);
        if is_running || !lacks_members(cluster) || self.names.iter().all(is_listed) {
            return;
        }
        let addresses = members(cluster).map(|node| &node.address);
        let names: BTreeSet<String> = self.names.iter().chain(addresses).cloned().collect();
        let resolved = Arc::clone(&self.resolved);
        // A thread of its own, because the stop of a node must not wait for a name server. If it fails, the next step tries again.
        drop(std::thread::Builder::new().name("seed-names".to_owned()).spawn(move || {
            let resolve = |name: String| {
                let addresses = name.to_socket_addrs().map(Iterator::collect).unwrap_or_default();
                (name, addresses)
            };
            resolved.send_replace(Some(names.into_iter().map(resolve).collect()));
        }));
    }

    /// The finding at the group time `now`.
    pub(crate) fn finding(&self, cluster: &Cluster, now: u64) -> Option<Finding> {
        let own = members(cluster).find(|node| node.id == cluster.node_id)?;
        if !lacks_members(cluster) || now < own.load.since?.0 + START_GRACE {
            return None;
        }
        let resolved = self.resolved.borrow();
        let resolved = resolved.as_ref()?;
        let leads_to =
            |seed: &String, node: &Node| leads_to(seed, &node.address, node.id == own.id, resolved);
        let is_foreign = |seed: &&String| !members(cluster).any(|node| leads_to(seed, node));
        let seeds: Vec<String> = self.names.iter().filter(is_foreign).cloned().collect();
        let excused =
            members(cluster).filter(|node| !self.names.iter().any(|seed| leads_to(seed, node))).count();
        let subject = match (seeds.len().saturating_sub(excused), excused) {
            (0, _) => return None,
            (1, 0) => format!("The seed {} has", listed(&seeds)),
            (_, 0) => format!("The seeds {} have", listed(&seeds)),
            (1, _) => format!("One of the seeds {} has", listed(&seeds)),
            (missing, _) => format!("{missing} of the seeds {} have", listed(&seeds)),
        };
        let nodes = counted(members(cluster).count() as u64, "node");
        let detail =
            format!("{subject} not joined: the cluster has {nodes} for {} replicas.", cluster.replicas);
        Some(FindingCode::SeedsMissing.finding("", detail))
    }
}

/// A finding for each seed at whose addresses in `found` other clusters answer.
pub(crate) fn separate_clusters(found: &Resolved) -> Vec<Finding> {
    let finding = |(seed, addresses): (&String, &Vec<SocketAddr>)| {
        let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        let detail = format!("The seed {seed} also reaches a separate cluster, at {}.", listed(&addresses));
        FindingCode::SeparateClusters.finding(seed, detail)
    };
    found.iter().map(finding).collect()
}

fn members(cluster: &Cluster) -> impl Iterator<Item = &Node> {
    cluster.nodes.iter().filter(|node| node.state != NodeState::Removed)
}

/// Whether the cluster has fewer members than replicas. A removal that leaves two has a finding of its own.
fn lacks_members(cluster: &Cluster) -> bool {
    let count = members(cluster).count();
    let has_shrunk_to_two = count == 2 && cluster.removed_nodes > 0;
    count < cluster.replicas as usize && !has_shrunk_to_two
}

/// Whether a seed names the member at `address`. `is_own`: that member is this node.
fn leads_to(seed: &str, address: &str, is_own: bool, resolved: &Resolved) -> bool {
    let of = |name: &str| resolved.get(name).map_or(&[][..], Vec::as_slice);
    let is_same = |seed: &SocketAddr, member: &SocketAddr| {
        // Debian resolves the name of the machine itself to 127.0.1.1.
        let is_own_name = is_own && seed.ip().is_loopback() && !member.ip().is_loopback();
        seed.port() == member.port() && (seed.ip() == member.ip() || is_own_name)
    };
    seed == address || of(seed).iter().any(|seed| of(address).iter().any(|member| is_same(seed, member)))
}

#[cfg(test)]
mod tests {
    use holdfast_node_api::answer::{NodeLoad, Time};

    use super::*;

    /// A cluster for three replicas, as its first member sees it.
    fn cluster(addresses: &[&str]) -> Cluster {
        let node = |(id, address): (u64, &&str)| Node {
            id,
            address: (*address).to_owned(),
            state: NodeState::Alive,
            version: String::new(),
            feature_level: 1,
            replicas: 1,
            votes: 1,
            leads: 1,
            disk_full: false,
            catching_up: None,
            placement: Default::default(),
            load: NodeLoad { since: Some(Time(0)), ..NodeLoad::default() },
        };
        Cluster {
            node_id: 1,
            replicas: 3,
            nodes: (1..).zip(addresses).map(node).collect(),
            ..Cluster::default()
        }
    }

    fn detail_at(now: u64, seeds: &[&str], cluster: &Cluster) -> Option<String> {
        let known = [
            ("a:1", "127.0.1.1:1"),
            ("a.example:1", "10.0.0.1:1"),
            ("10.0.0.1:1", "10.0.0.1:1"),
            ("b:1", "10.0.0.2:1"),
            ("b.example:1", "10.0.0.2:1"),
        ];
        let resolved = known.map(|(name, address)| (name.to_owned(), vec![address.parse().unwrap()]));
        let seeds = Seeds::new(&seeds.iter().map(ToString::to_string).collect::<Vec<_>>());
        seeds.resolved.send_replace(Some(resolved.into()));
        seeds.finding(cluster, now).map(|finding| finding.detail)
    }

    fn detail(seeds: &[&str], members: &[&str]) -> Option<String> {
        detail_at(START_GRACE, seeds, &cluster(members))
    }

    #[test]
    fn seeds_that_are_no_members_are_named() {
        let seeds = ["a:1", "b:1", "c:1"];
        let alone = "The seeds b:1 and c:1 have not joined: the cluster has 1 node for 3 replicas.";
        assert_eq!(detail(&seeds, &["10.0.0.1:1"]).unwrap(), alone);
        assert!(detail(&seeds, &["a:1", "b.example:1"]).unwrap().starts_with("The seed c:1 has not"));
        assert!(
            detail(&seeds, &["a:1", "nat:9"]).unwrap().starts_with("One of the seeds b:1 and c:1 has not")
        );
    }

    #[test]
    fn other_names_of_members_are_no_finding() {
        assert_eq!(detail(&["a:1", "a.example:1", "b:1", "b.example:1"], &["10.0.0.1:1", "b:1"]), None);
        assert_eq!(detail(&["a:1", "b:1"], &["a:1", "nat:9"]), None);
    }

    #[test]
    fn a_single_node_a_start_enough_members_and_a_removal_are_no_finding() {
        let seeds = ["a:1", "b:1", "c:1", "d:1"];
        assert_eq!(detail(&[], &["a:1"]), None);
        assert_eq!(detail_at(START_GRACE - 1, &seeds, &cluster(&["a:1"])), None);
        assert_eq!(detail(&seeds, &["a:1", "b:1", "c:1"]), None);
        let shrunk = Cluster { removed_nodes: 1, ..cluster(&["a:1", "b:1"]) };
        assert_eq!(detail_at(START_GRACE, &seeds, &shrunk), None);
    }
}
