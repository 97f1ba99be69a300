//! The names of nodes in the arguments and the output of commands.

use holdfast_node_api::answer::Cluster;
use holdfast_node_api::node_names::{NodeNames, NodeRef};

use crate::client::{ApiClient, CallError};

/// The number of the node that an operator has named.
///
/// # Errors
/// [`CallError`] if a host does not name one node, or the cluster does not respond.
pub(crate) fn number_of(api: &ApiClient, node: &NodeRef) -> Result<u64, CallError> {
    let names = if matches!(node, NodeRef::Host(_)) { fetch(api)? } else { NodeNames::default() };
    names.find(node).map_err(|error| CallError::Unknown(error.to_string()))
}

/// The names for the output. A command does not fail over them: without a response, the nodes have only their numbers.
pub(crate) fn names(api: &ApiClient) -> NodeNames {
    fetch(api).unwrap_or_default()
}

fn fetch(api: &ApiClient) -> Result<NodeNames, CallError> {
    // With `--json` a command prints its last response, which must not become this one.
    let result = api.set_result(serde_json::Value::Null);
    let cluster = api.get::<Cluster>("/api/v1/cluster?partitions=false");
    api.set_result(result);
    Ok(cluster?.names())
}
