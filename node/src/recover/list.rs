//! The list of the replicas in one data directory. An operator carries it to the other remaining nodes, as a JSON file.

use std::path::{Path, PathBuf};

use holdfast_cluster::{ClusterRecord, Member};
use holdfast_log::{GroupReport, LogError, Members, Recovery, RecoveryOutcome, ReplicaId};
use holdfast_node_api::node_names::HostError;
use holdfast_node_base::routing::{META, Routing};
use holdfast_node_base::text;
use serde::{Deserialize, Serialize};

/// Version of the file.
pub(super) const FORMAT: u32 = 1;

/// Reason why lists cannot be used. Nothing was changed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ListError {
    /// The file cannot be read or written, or is no list of this version.
    #[error("cannot use the list {path}: {reason}")]
    File {
        /// The file.
        path: PathBuf,
        /// Description of the fault.
        reason: String,
    },
    /// The lists belong to different clusters.
    #[error("the lists of nodes {0} and {1} belong to different clusters")]
    OtherCluster(u64, u64),
    /// One of the nodes has missed a reshape.
    #[error(
        "the lists of nodes {0} and {1} have different groups, because one node has missed a reshape; \
         name that node in --lost, or merge the directories with --other-dir"
    )]
    OtherShape(u64, u64),
    /// A host in `--lost` does not name one node.
    #[error(transparent)]
    Host(#[from] HostError),
    /// A node has two lists.
    #[error("node {0} has two lists")]
    Repeated(u64),
    /// A node has a list, and is named as lost.
    #[error("node {0} has a list, so it is not lost")]
    NotLost(u64),
    /// A node of the cluster has no list, and is not named as lost.
    #[error("node {0} belongs to the cluster: add its list, or name it in --lost")]
    Missing(u64),
    /// A node with a list does not belong to the cluster.
    #[error("node {0} does not belong to the cluster: leave its list out")]
    NoMember(u64),
    /// An earlier recovery has given up a node with a list. Its logs may contradict the recovered ones.
    #[error(
        "an earlier recovery has given up node {0}: leave out its list and name it in --lost, or begin again with the copies of the directories"
    )]
    GivenUp(u64),
    /// No list has the meta group.
    #[error("no remaining node has a usable replica of the meta group; only a backup helps")]
    NoMeta,
    /// No list belongs to the directory.
    #[error("none of the lists belongs to {0}")]
    OtherDirectory(PathBuf),
    /// The node has run since its list was written.
    #[error(
        "{0} has changed since its list was written; write the lists of all remaining nodes again, and repeat the recovery on all with those"
    )]
    Outdated(PathBuf),
}

/// The replicas in one data directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ReplicaList {
    pub(super) format: u32,
    pub(super) cluster_id: String,
    /// Ids of the cluster before each recovery, oldest first.
    pub(super) former_cluster_ids: Vec<String>,
    /// Nodes that the last recovery has given up.
    pub(super) lost_nodes: Vec<u64>,
    pub(super) member: Member,
    /// Whether the directory was refused after a rollback.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) refused: bool,
    /// All groups of the cluster, the meta group first.
    pub(super) groups: Vec<ListedGroup>,
}

/// What a directory knows of one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ListedGroup {
    pub(super) group: u32,
    /// The highest id of a replica that the directory knows.
    pub(super) highest_replica: Option<u64>,
    /// The replica in the directory, if the group can continue from it.
    pub(super) replica: Option<ListedReplica>,
}

/// A replica from which its group can continue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ListedReplica {
    pub(super) id: u64,
    /// Term and index of the last entry.
    pub(super) term: u64,
    pub(super) last: u64,
    /// Group time of the last entry, ms since 1970; 0 without entries.
    pub(super) stamp: u64,
    /// Whether it has the whole history of its group.
    pub(super) is_complete: bool,
    /// Whether it may stand for election.
    pub(super) votes: bool,
    /// Ids of the voters in each configuration from the committed entry on. A joint configuration has two sets.
    pub(super) voter_sets: Vec<Vec<u64>>,
    /// Nodes of the members at the last entry.
    pub(super) nodes: Vec<u64>,
}

impl ReplicaList {
    /// Lists the replicas of an examined directory.
    ///
    /// # Errors
    /// [`LogError`] if the store fails. The command prints it.
    pub(super) fn new(record: &ClusterRecord, recovery: &Recovery, refused: bool) -> Result<Self, LogError> {
        let identity = &record.identity;
        let groups = Routing::new(identity.partitions, identity.session_groups).all_groups().map(|group| {
            let report = recovery.reports().iter().find(|report| report.group == group);
            let highest_replica = recovery.highest_replica(group)?.map(ReplicaId::get);
            Ok(ListedGroup {
                group: group.get(),
                highest_replica,
                replica: report.and_then(ListedReplica::new),
            })
        });
        // The identity file of a restored backup does not have this id.
        let meta = recovery.reports().iter().find(|report| report.group == META);
        let mut member = record.own_member();
        if let Some(report) = meta {
            member.meta_replica = Some(report.replica.get()).filter(|id| *id != member.node);
        }
        Ok(Self {
            format: FORMAT,
            cluster_id: identity.cluster_id.clone(),
            former_cluster_ids: identity.former_cluster_ids.clone(),
            lost_nodes: identity.lost_nodes.clone(),
            member,
            refused,
            groups: groups.collect::<Result<_, LogError>>()?,
        })
    }

    /// Reads a list.
    ///
    /// # Errors
    /// [`ListError::File`] if the file cannot be read or is no list of this version. The command prints it.
    pub(super) fn read(path: &Path) -> Result<Self, ListError> {
        let failed = |reason: String| ListError::File { path: path.to_owned(), reason };
        let text = text::read(path).map_err(|error| failed(error.to_string()))?;
        let list: Self = serde_json::from_str(&text).map_err(|error| failed(error.to_string()))?;
        if list.format != FORMAT {
            return Err(failed(format!(
                "it has version {}; this binary reads version {FORMAT}",
                list.format
            )));
        }
        Ok(list)
    }

    /// Writes the list.
    ///
    /// # Errors
    /// [`ListError::File`] if the file cannot be written. The command prints it.
    pub(super) fn write(&self, path: &Path) -> Result<(), ListError> {
        let text = serde_json::to_vec(self).expect("plain fields");
        std::fs::write(path, text)
            .map_err(|error| ListError::File { path: path.to_owned(), reason: error.to_string() })
    }
}

impl ListedReplica {
    fn new(report: &GroupReport) -> Option<Self> {
        let RecoveryOutcome::Kept(kept) = &report.outcome else { return None };
        let (committed, last) = (report.configurations.first()?, report.configurations.last()?);
        let sets = report.configurations.iter().flat_map(Members::voter_sets);
        Some(Self {
            id: report.replica.get(),
            term: kept.term.get(),
            last: kept.last.get(),
            stamp: kept.stamp.get(),
            is_complete: kept.lost_below.is_none(),
            votes: committed.voter_sets().concat().contains(&report.replica),
            voter_sets: sets.map(|set| set.into_iter().map(ReplicaId::get).collect()).collect(),
            nodes: last.all().map(|(_, node, _)| node.get()).collect(),
        })
    }
}
