//! Whom the nodes trust on the cluster link, in the answers of the admin API.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The link keys of a node, and what keeps it from trusting others.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LinkTrust {
    /// Number of the node.
    pub node: u64,
    /// Public ids of its link keys, first the one that signs. Empty unless it has `cluster.link_key_file`.
    pub keys: Vec<String>,
    /// What is wrong with its key file or its certificates.
    #[schema(required)]
    pub fault: Option<String>,
    /// The members with which its handshakes fail.
    pub refusals: Vec<LinkRefusal>,
}

/// A member that a node does not trust, or that does not trust the node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LinkRefusal {
    /// Number of the member.
    pub peer: u64,
    /// The cause, as the node sees it.
    pub cause: String,
}
