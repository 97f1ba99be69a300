//! Errors of the founding, and what it waits for.

use std::fmt;
use std::net::SocketAddr;

use super::Difference;

/// Errors that waiting cannot cure. The process prints the error and ends.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FoundingError {
    /// Two founders have different settings.
    #[error("{here} (this node) and {there} were started with different {}; start all seed nodes with the same settings", list(.differences))]
    Disagree {
        /// Seed address of this node.
        here: String,
        /// Seed address of the other founder.
        there: String,
        /// Settings that differ.
        differences: Vec<Difference>,
    },
    /// Two founders have the same node id.
    #[error("{} and {} were both started with --node-id {number}; give each node its own id, or omit --node-id", .nodes[0], .nodes[1])]
    NumberTaken {
        /// The node id.
        number: u64,
        /// Seed addresses of the two founders.
        nodes: [String; 2],
    },
    /// Two seed addresses lead to the same node.
    #[error("the seeds {} and {} are the same node; name each node once", .seeds[0], .seeds[1])]
    SameNode {
        /// The two seeds.
        seeds: [String; 2],
    },
    /// A seed is the name of several nodes. Each would take it for its own, and found a cluster.
    #[error("the seed {seed} reaches several nodes; {}", one_seed_for_each(.addresses))]
    SeveralNodes {
        /// The seed.
        seed: String,
        /// An address of each of its machines.
        addresses: Vec<SocketAddr>,
    },
    /// The list of seeds is empty or too long.
    #[error("the seed list has {found} entries; 1 to {} are allowed", super::SEEDS_MAX)]
    SeedCount {
        /// Number of seeds in the list.
        found: usize,
    },
    /// The settings changed after the node had promised to found a cluster.
    #[error("this data directory began to bootstrap a cluster with other settings, and now differs in {}; start the node with its earlier settings until the cluster has formed, or, if no seed node has an IDENTITY file, delete the FOUNDING file on all seed nodes", list(.differences))]
    PromisedOtherwise {
        /// Settings that differ: `here` is the command line, `there` the promise.
        differences: Vec<Difference>,
    },
    /// The node id changed after the node had promised to found a cluster.
    #[error(
        "this data directory began to bootstrap a cluster as node {promised}, not as node {wanted}; start it with --node-id {promised}, or omit --node-id"
    )]
    PromisedNumber {
        /// Node id in the promise.
        promised: u64,
        /// Node id on the command line.
        wanted: u64,
    },
    /// A seed belongs to another cluster than the promised one.
    #[error(
        "{seed} belongs to cluster {founded}, but this data directory began to bootstrap cluster {promised}; if no seed node of that new cluster has an IDENTITY file, delete the FOUNDING file here, and the node will join"
    )]
    OtherCluster {
        /// The seed.
        seed: String,
        /// UUID of the seed's cluster.
        founded: String,
        /// UUID of the promised cluster.
        promised: String,
    },
}

fn list(differences: &[Difference]) -> String {
    differences.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

fn one_seed_for_each(addresses: &[SocketAddr]) -> String {
    let seeds = addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    format!(
        "a seed is one node, so to bootstrap a cluster, replace it in --seeds by a name for each node, or by {seeds}"
    )
}

/// Reason why the founding waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaitReason {
    /// Seeds that have not answered. All must be up at the first start.
    Missing {
        /// Address of each seed, with the last error if there was one.
        seeds: Vec<(String, Option<String>)>,
        /// Number of seeds in the list.
        total: usize,
    },
    /// The proposer has to decide. This node has promised.
    Decision {
        /// Address of the proposer.
        proposer: String,
        /// Last error on the way to the proposer.
        reason: Option<String>,
    },
    /// The seed with the lowest address has to propose the cluster. All seeds are up.
    Proposal {
        /// Address of that seed.
        proposer: String,
        /// Last error on the way to it.
        reason: Option<String>,
    },
    /// Seeds that have not promised yet. This node is the proposer.
    Promises {
        /// Address of each seed, with the last error if there was one.
        seeds: Vec<(String, Option<String>)>,
    },
    /// This node is not in the seed list, and no seed belongs to a cluster.
    NotASeed,
    /// A seed is the name of several machines. This node can only join a cluster through it.
    SharedName {
        /// The seed.
        seed: String,
        /// An address of each of its machines.
        addresses: Vec<SocketAddr>,
    },
    /// A seed has promised to a node that no longer exists. No node may make a new proposal, because the old one
    /// may have been decided.
    Stranded {
        /// Address of the seed that has promised.
        seed: String,
        /// Address of the node that it promised to.
        proposer: String,
    },
}

fn with_reason(seed: &str, reason: &Option<String>) -> String {
    match reason {
        Some(reason) => format!("{seed} ({reason})"),
        None => seed.to_owned(),
    }
}

fn list_with_reasons(seeds: &[(String, Option<String>)]) -> String {
    seeds.iter().map(|(seed, reason)| with_reason(seed, reason)).collect::<Vec<_>>().join(", ")
}

impl fmt::Display for WaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing { seeds, total } => {
                write!(
                    f,
                    "{} of {total} seeds have not answered: {}",
                    seeds.len(),
                    list_with_reasons(seeds)
                )?;
                f.write_str("; all must be up to bootstrap a cluster")
            }
            Self::Decision { proposer, reason } => {
                write!(
                    f,
                    "agreed to bootstrap the cluster; waiting for {} to decide",
                    with_reason(proposer, reason)
                )
            }
            Self::Proposal { proposer, reason } => {
                write!(f, "waiting for {} to propose the cluster", with_reason(proposer, reason))
            }
            Self::Promises { seeds } => {
                write!(f, "waiting for {} to agree to the new cluster", list_with_reasons(seeds))
            }
            Self::NotASeed => f.write_str(
                "this node is not in the seed list, and no seed belongs to a cluster that it could join",
            ),
            Self::SharedName { seed, addresses } => write!(
                f,
                "the seed {seed} names several machines, and none has answered with a cluster that this node could join; {}",
                one_seed_for_each(addresses)
            ),
            Self::Stranded { seed, proposer } => write!(
                f,
                "{seed} began to bootstrap a cluster with an earlier node at {proposer}; restore that \
                 node's data directory, or, if no seed node has an IDENTITY file, delete the FOUNDING \
                 file on all seed nodes"
            ),
        }
    }
}
