//! Proposals of this node, from a request to its result.

pub(crate) mod results;
pub(crate) mod publishes;
pub(crate) mod confirmations;
pub(crate) mod queue;
pub(crate) mod sent_paths;
mod commit_times;
pub(crate) mod on_commit;
