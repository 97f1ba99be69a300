//! The Raft groups as this node knows them: replicas, state machines and leaders.

pub(crate) mod reads;
pub(crate) mod table;
pub(crate) mod group_reports;
pub(crate) mod leaders;
pub(crate) mod state_machines;
pub(crate) mod error;
