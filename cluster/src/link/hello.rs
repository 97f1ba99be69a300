//! The hello: the first message on each connection, in both directions. It identifies the sender.

use std::net::SocketAddr;

use holdfast_log::NodeId;

use super::addresses::canonical;
use super::close_code::CloseCode;

/// Oldest and newest protocol version of this program: that of the release before, and its own. The hub allows the oldest one only
/// in a cluster at the feature level of that release.
pub const PROTOCOLS: (u32, u32) = (3, 4);
/// Maximum size of a hello in bytes. Small, because the sender is not identified yet.
pub(super) const HELLO_BYTES_MAX: usize = 4 << 10;
/// Addresses of other nodes in one hello. So many host names of the greatest length fit.
pub(super) const HINTS_MAX: usize = 8;

/// Identity of this node on the link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalNode {
    /// Cluster UUID and node id. `None` while the node is blank.
    pub identity: Option<(String, NodeId)>,
    /// UUID of the node's data directory.
    pub node_uuid: String,
    /// Start number of the process. Higher than all earlier ones of this node.
    pub start_number: u64,
    /// Address that other nodes should dial.
    pub address: String,
    /// Oldest protocol version that it accepts now, within [`PROTOCOLS`].
    pub protocol_min: u32,
}

/// Purpose of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub(super) enum Purpose {
    /// All lanes except bulk. Dialed by the node with the lower id.
    Main = 1,
    /// Bulk lane of the dialing node.
    Bulk = 2,
    /// One question and its answer. The only purpose that is open to blank nodes.
    Ask = 3,
    /// The node with the higher id asks to be dialed, or any node looks who has an address.
    DialBack = 4,
}

/// The hello message. Its field numbers are the same in all protocol versions. Version 3 and earlier use tag 10.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct Hello {
    #[prost(uint32, tag = "1")]
    pub protocol_min: u32,
    #[prost(uint32, tag = "2")]
    pub protocol_max: u32,
    #[prost(string, tag = "3")]
    pub cluster_id: String,
    #[prost(uint64, tag = "4")]
    pub node_id: u64,
    #[prost(string, tag = "5")]
    pub node_uuid: String,
    #[prost(uint64, tag = "6")]
    pub start_number: u64,
    #[prost(string, tag = "7")]
    pub address: String,
    #[prost(enumeration = "Purpose", tag = "8")]
    pub purpose: i32,
    /// Node that the dialer wants. A new node at the address of a dead one must not take such a connection for its own.
    #[prost(uint64, optional, tag = "9")]
    pub expected_node_id: Option<u64>,
    /// Peers that the dialer does not reach.
    #[prost(uint64, repeated, tag = "11")]
    pub missing: Vec<u64>,
    /// In a reply: those of them that the sender is connected to.
    #[prost(message, repeated, tag = "12")]
    pub found: Vec<AddressHint>,
}

/// Where a node reaches one of its peers.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct AddressHint {
    #[prost(uint64, tag = "1")]
    pub node: u64,
    #[prost(string, tag = "2")]
    pub address: String,
}

/// Nodes that a certificate is valid for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum AllowedNodes {
    /// Any node. Used with a link key.
    Any,
    /// The nodes that the certificate names.
    Only(Vec<NodeId>),
}

impl Hello {
    pub(super) fn new(local_node: &LocalNode, purpose: Purpose) -> Self {
        let (cluster_id, node) = local_node.identity.clone().unzip();
        Self {
            protocol_min: local_node.protocol_min,
            protocol_max: PROTOCOLS.1,
            cluster_id: cluster_id.unwrap_or_default(),
            node_id: node.map_or(0, NodeId::get),
            node_uuid: local_node.node_uuid.clone(),
            start_number: local_node.start_number,
            address: local_node.address.clone(),
            purpose: purpose as i32,
            expected_node_id: None,
            missing: Vec::new(),
            found: Vec::new(),
        }
    }

    /// Node id of the sender. `None` while it is blank.
    pub(super) fn node(&self) -> Option<NodeId> {
        (self.node_id != 0).then(|| NodeId::new(self.node_id))
    }

    /// Whether this process has sent the hello itself.
    pub(super) fn is_from(&self, local_node: &LocalNode) -> bool {
        self.node_uuid == local_node.node_uuid && self.start_number == local_node.start_number
    }

    /// The address at which to dial the sender. If it does not know one, that is the `source` of its packets.
    pub(super) fn dial_address(&self, source: SocketAddr) -> String {
        let is_wildcard = self.address.parse::<SocketAddr>().is_ok_and(|bound| bound.ip().is_unspecified());
        if is_wildcard || self.address.is_empty() {
            canonical(source).to_string()
        } else {
            self.address.clone()
        }
    }

    /// Checks whether the sender may talk to this node.
    pub(super) fn check(
        &self,
        local_node: &LocalNode,
        allowed_nodes: &AllowedNodes,
    ) -> Result<(), CloseCode> {
        if self.protocol_min > PROTOCOLS.1 || self.protocol_max < local_node.protocol_min {
            return Err(CloseCode::Protocol);
        }
        if let (Some(node), AllowedNodes::Only(nodes)) = (self.node(), allowed_nodes)
            && !nodes.contains(&node)
        {
            return Err(CloseCode::Certificate);
        }
        match &local_node.identity {
            Some((cluster, node)) => {
                if !self.cluster_id.is_empty() && self.cluster_id != *cluster {
                    return Err(CloseCode::OtherCluster);
                }
                if self.node() == Some(*node) && self.node_uuid != local_node.node_uuid {
                    return Err(CloseCode::SameId);
                }
                if self.expected_node_id.is_some_and(|expected| expected != node.get()) {
                    return Err(CloseCode::OtherNode);
                }
            }
            None if self.purpose != Purpose::Ask as i32 => return Err(CloseCode::Blank),
            None if self.is_member_of_old_cluster() => return Err(CloseCode::OldCluster),
            None => {}
        }
        Ok(())
    }

    /// Whether the sender still admits the release before its own. Its cluster is then below the level of a rolling upgrade, and a
    /// blank node would become a member that never serves.
    fn is_member_of_old_cluster(&self) -> bool {
        self.node().is_some() && self.protocol_min < PROTOCOLS.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn local_node(node: u64) -> LocalNode {
        LocalNode {
            identity: Some(("cluster".to_owned(), NodeId::new(node))),
            node_uuid: format!("uuid of {node}"),
            start_number: 1,
            address: String::new(),
            protocol_min: PROTOCOLS.0,
        }
    }

    #[test]
    fn each_mismatch_has_its_close_code() {
        let hello = Hello::new(&local_node(2), Purpose::Main);
        assert_eq!(hello.check(&local_node(1), &AllowedNodes::Any), Ok(()));
        assert_eq!(
            hello.check(&local_node(1), &AllowedNodes::Only(vec![NodeId::new(3), NodeId::new(2)])),
            Ok(())
        );
        assert_eq!(
            hello.check(&local_node(1), &AllowedNodes::Only(vec![NodeId::new(3)])),
            Err(CloseCode::Certificate)
        );
        let other = Hello { cluster_id: "other".to_owned(), ..hello.clone() };
        assert_eq!(other.check(&local_node(1), &AllowedNodes::Any), Err(CloseCode::OtherCluster));
        let newer = Hello { protocol_min: 5, protocol_max: 6, ..hello.clone() };
        assert_eq!(newer.check(&local_node(1), &AllowedNodes::Any), Err(CloseCode::Protocol));
        let older = Hello { protocol_min: 2, protocol_max: 2, ..hello.clone() };
        assert_eq!(older.check(&local_node(1), &AllowedNodes::Any), Err(CloseCode::Protocol));
        let twin = Hello { node_uuid: "another".to_owned(), ..hello };
        assert_eq!(twin.check(&local_node(2), &AllowedNodes::Any), Err(CloseCode::SameId));
    }

    #[test]
    fn a_blank_node_keeps_out_of_a_cluster_that_admits_the_release_before_the_previous_one() {
        let blank = LocalNode { identity: None, ..local_node(1) };
        let previous = Hello { protocol_max: PROTOCOLS.0, ..Hello::new(&local_node(2), Purpose::Ask) };
        assert_eq!(previous.check(&blank, &AllowedNodes::Any), Ok(()));
        let admits_older = Hello { protocol_min: PROTOCOLS.0 - 1, ..previous };
        assert_eq!(admits_older.check(&blank, &AllowedNodes::Any), Err(CloseCode::OldCluster));
        assert_eq!(admits_older.check(&local_node(1), &AllowedNodes::Any), Ok(()), "it may be joining");
    }

    #[test]
    fn a_blank_node_may_only_ask_and_be_asked() {
        let blank = LocalNode { identity: None, ..local_node(1) };
        let hello = Hello::new(&local_node(2), Purpose::Main);
        assert_eq!(hello.check(&blank, &AllowedNodes::Any), Err(CloseCode::Blank));
        let ask = Hello::new(&local_node(2), Purpose::Ask);
        assert_eq!(ask.check(&blank, &AllowedNodes::Any), Ok(()));
        let blank_ask = Hello::new(&blank, Purpose::Ask);
        assert_eq!(blank_ask.node(), None);
        assert_eq!(blank_ask.check(&local_node(2), &AllowedNodes::Only(vec![NodeId::new(9)])), Ok(()));
    }
}
