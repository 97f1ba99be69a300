//! Nodes, clients and targets whose methods let the time run until they have their answer.

pub(crate) mod recording;
pub(crate) mod answers;
pub(crate) mod sessions;
pub(crate) mod users;
pub(crate) mod integration;
pub(crate) mod target;
pub(crate) mod client;
pub(crate) mod packets;
pub(crate) mod cluster;
