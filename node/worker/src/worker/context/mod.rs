//! What every part of a worker uses: clock, settings, counters, and the requests of the current turn.

pub(crate) mod environment;
pub(crate) mod event_queue;
pub(crate) mod local_demand;
pub(crate) mod topic_counts;
pub(crate) mod settle_times;
pub(crate) mod counters;
pub(crate) mod close;
pub(crate) mod awaited;
pub(crate) mod settings;
