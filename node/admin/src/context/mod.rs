//! The state of the server, and the ways in which handlers read their input and ask the nodes.

pub(crate) mod sessions;
pub(crate) mod input;
pub(crate) mod nodes;
pub(crate) mod answers;
pub(crate) mod files;
mod list;
pub(crate) mod state;
pub(crate) mod integration_state;
pub(crate) mod removals;
