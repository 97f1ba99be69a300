//! The proposal of a cluster: its UUID and the node number of each founder.

use serde::{Deserialize, Serialize};

use super::{FoundingConfig, FoundingError};
use crate::{ClusterRecord, FORMAT, Identity, Member};

/// A proposed cluster. Its UUID is drawn for this proposal only, so equal UUIDs mean equal proposals.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Proposal {
    /// UUID of the cluster.
    #[prost(string, tag = "1")]
    pub cluster_id: String,
    /// Number of the proposal, counted by its proposer. A later round replaces the earlier ones, which the
    /// proposer never decides then.
    #[prost(uint64, tag = "2")]
    pub round: u64,
    /// Number of partitions.
    #[prost(uint32, tag = "3")]
    pub partitions: u32,
    /// Number of session groups.
    #[prost(uint32, tag = "4")]
    pub session_groups: u32,
    /// Replicas per group.
    #[prost(uint32, tag = "5")]
    pub replicas: u32,
    /// The founders in address order. Only the first one proposes and decides.
    #[prost(message, repeated, tag = "6")]
    pub members: Vec<Member>,
    /// Routing rules, sorted.
    #[prost(string, repeated, tag = "7")]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routing_rules: Vec<String>,
}

/// A founder without a final node number: its address, UUID and requested number.
pub(super) struct Candidate {
    pub(super) address: String,
    pub(super) uuid: String,
    pub(super) requested: Option<u64>,
}

impl Proposal {
    /// Settings of the proposal.
    pub fn config(&self) -> FoundingConfig {
        FoundingConfig {
            seeds: self.members.iter().map(|member| member.address.clone()).collect(),
            partitions: self.partitions,
            session_groups: self.session_groups,
            replicas: self.replicas,
            routing_rules: self.routing_rules.clone(),
        }
    }

    /// Member with the UUID `uuid`.
    pub fn member(&self, uuid: &str) -> Option<&Member> {
        self.members.iter().find(|member| member.uuid == uuid)
    }

    /// Member that proposes and decides.
    pub fn proposer(&self) -> &Member {
        self.members.first().expect("a valid proposal has members")
    }

    /// Content of the identity file for the member with the UUID `uuid`. `None` if it is not a member.
    pub(super) fn cluster_record(&self, uuid: &str) -> Option<ClusterRecord> {
        let narrow = |number: u32| u16::try_from(number).expect("a valid proposal is in range");
        let own = self.member(uuid)?;
        let identity = Identity {
            format: FORMAT,
            cluster_id: self.cluster_id.clone(),
            node_id: own.node,
            node_uuid: own.uuid.clone(),
            partitions: narrow(self.partitions),
            session_groups: narrow(self.session_groups),
            routing_rules: self.routing_rules.clone(),
            former_cluster_ids: Vec::new(),
            lost_nodes: Vec::new(),
            sealed: Vec::new(),
        };
        let (replicas, members) = (narrow(self.replicas), self.members.clone());
        Some(ClusterRecord { identity, replicas, members, joined: false })
    }

    /// Whether all fields are valid and no member appears twice.
    pub(super) fn is_valid(&self) -> bool {
        let twice = |at: usize, own: &Member| {
            self.members[..at].iter().any(|other| other.node == own.node || other.uuid == own.uuid)
        };
        !self.cluster_id.is_empty()
            && self.config().is_valid()
            && self.members.iter().all(|own| own.node > 0 && !own.uuid.is_empty())
            && !self.members.iter().enumerate().any(|(at, own)| twice(at, own))
    }
}

/// Assigns node numbers: the requested ones first, then the lowest free ones in the given order.
pub(super) fn assign_numbers(founders: Vec<Candidate>) -> Result<Vec<Member>, FoundingError> {
    for (at, own) in founders.iter().enumerate() {
        let others = &founders[..at];
        if let Some(other) =
            others.iter().find(|other| own.requested.is_some() && other.requested == own.requested)
        {
            let nodes = [other.address.clone(), own.address.clone()];
            return Err(FoundingError::NumberTaken { number: own.requested.unwrap_or_default(), nodes });
        }
        if let Some(other) = others.iter().find(|other| other.uuid == own.uuid) {
            return Err(FoundingError::SameNode { seeds: [other.address.clone(), own.address.clone()] });
        }
    }
    let taken: Vec<u64> = founders.iter().filter_map(|founder| founder.requested).collect();
    let mut free = (1..).filter(|number| !taken.contains(number));
    let numbered = founders.into_iter().map(|founder| Member {
        node: founder.requested.unwrap_or_else(|| free.next().expect("fewer founders than numbers")),
        uuid: founder.uuid,
        address: founder.address,
        meta_replica: None,
    });
    Ok(numbered.collect())
}
