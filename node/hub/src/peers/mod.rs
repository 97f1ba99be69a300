//! Messages and queries between the hubs of two nodes.

pub(crate) mod link;
pub(crate) mod lanes;
pub(crate) mod peer_message;
pub(crate) mod fetch_message;
pub(crate) mod leader_queries;
pub(crate) mod result_queue;
mod silence;
