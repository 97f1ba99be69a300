//! State of the cluster as one node reports it at `/api/v1/cluster`. Parsed with types of this crate, not with the
//! node's.

use std::io;
use std::time::Duration;

use holdfast_node_cli::client::ApiArgs;
use serde::Deserialize;

use crate::http;

/// The response.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
pub struct View {
    /// Number of the node that answers.
    pub node_id: u64,
    /// Feature level of the cluster. From 4 on a node has only its share of the groups.
    #[serde(default)]
    pub feature_level: u32,
    /// All nodes.
    pub nodes: Vec<Member>,
    /// All partitions.
    pub partitions: Vec<Partition>,
    /// All session groups, of which only the number is used.
    #[serde(default)]
    pub session_groups: Vec<serde_json::Value>,
    /// Moves of replicas. A version without moves reports none.
    #[serde(default)]
    pub moves: Moves,
}

/// Numbers of groups whose replicas move.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq)]
pub struct Moves {
    /// Groups whose move has begun.
    pub running: u64,
    /// Groups whose move has not begun.
    pub waiting: u64,
}

/// A node of the cluster.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
pub struct Member {
    /// Number of the node.
    pub id: u64,
    /// `alive`, `dead`, `draining` and so on.
    pub state: String,
    /// Number of groups that the node leads.
    #[serde(default)]
    pub leads: u64,
    /// Number of groups in which the node votes.
    #[serde(default)]
    pub votes: u64,
    /// Number of groups of which the node has a replica, with the meta group.
    #[serde(default)]
    pub replicas: u64,
    /// Whether the node leads nothing because its disk is slow.
    #[serde(default)]
    pub disk_slow: bool,
}

/// A partition.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
pub struct Partition {
    /// Number of the partition.
    pub id: u16,
    /// Number of the leader, if known.
    pub leader: Option<u64>,
    /// Current term.
    pub term: u64,
    /// The replicas that the node knows of.
    pub replicas: Vec<Replica>,
    /// First offset that is kept.
    pub first_offset: u64,
    /// Offset of the next message.
    pub next_offset: u64,
    /// Committed index.
    pub committed: u64,
    /// Term in which `committed` was known. `None`: the node's version does not report it.
    pub committed_term: Option<u64>,
}

/// A replica of a partition.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
pub struct Replica {
    /// Number of the node that has the replica.
    pub node: u64,
    /// Last index that is known to be on its disk. A node knows its own, a leader those of all replicas.
    pub r#match: Option<u64>,
}

impl View {
    /// Requests the state from a node.
    ///
    /// # Errors
    /// [`io::Error`] if the node does not answer within `timeout`, or its response cannot be parsed. The caller may ask
    /// again.
    pub(crate) fn fetch(api: &ApiArgs, timeout: Duration) -> io::Result<View> {
        let (status, body) = http::get(api, "/api/v1/cluster", timeout)?;
        if status != 200 {
            return Err(io::Error::other(format!("/api/v1/cluster returns {status}")));
        }
        Ok(serde_json::from_str(&body)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_view_without_a_leader_has_the_match_of_its_own_node_only() {
        let text = r#"{"cluster_id": "c", "node_id": 2, "fsync": "always",
            "nodes": [{"id": 2, "address": "127.0.0.1:1", "state": "alive", "version": "1"}],
            "partitions": [{"id": 0, "leader": null, "term": 4, "first_offset": 0, "next_offset": 7, "committed": 9,
                "replicas": [{"node": 1, "state": "follower", "match": null},
                             {"node": 2, "state": "follower", "match": 9}]}]}"#;
        let view: View = serde_json::from_str(text).unwrap();
        assert_eq!(view.partitions[0].leader, None);
        assert_eq!(view.partitions[0].replicas[0].r#match, None);
        assert_eq!(view.partitions[0].replicas[1].r#match, Some(9));
    }
}
