//! The parts of a node that requests use.

use std::collections::BTreeMap;
use std::rc::Rc;

use holdfast_log::GroupId;
use holdfast_node_channel::kafka::Endpoint;

use super::budget::AnswerMemory;
use crate::clients::{Client, Clients};
use crate::context::Context;
use crate::groups::Groups;
use crate::reads::Reads;

pub(crate) struct Broker {
    pub(crate) context: Rc<Context>,
    pub(crate) reads: Rc<Reads>,
    pub(crate) groups: Rc<Groups>,
    pub(crate) clients: Clients,
    pub(crate) memory: AnswerMemory,
}

impl Broker {
    /// The nodes that have the listener of a client.
    pub(super) fn endpoints(&self, client: &Client) -> BTreeMap<u64, Endpoint> {
        let (own, topology) = (&client.listener.endpoint, self.context.topology.borrow());
        let found = topology.endpoints.iter().filter_map(|(node, all)| {
            Some((*node, all.iter().find(|other| other.name == own.name && other.tls == own.tls)?))
        });
        let mut endpoints: BTreeMap<_, _> = found.map(|(node, endpoint)| (node, endpoint.clone())).collect();
        endpoints.insert(self.context.config.node, own.clone());
        endpoints
    }

    /// The node to which clients are sent for a Raft group: its leader, else a replica, else any.
    pub(super) fn node_for(&self, group: GroupId, endpoints: &BTreeMap<u64, Endpoint>) -> u64 {
        let topology = self.context.topology.borrow();
        let near = topology
            .groups
            .get(&group)
            .into_iter()
            .flat_map(|place| place.leader.iter().chain(&place.replicas));
        let any = endpoints.keys().skip(group.get() as usize % endpoints.len());
        *near.chain(any).find(|node| endpoints.contains_key(node)).expect("this node has the listener")
    }
}
