//! What every part of a worker uses: clock, settings, counters, and the requests of the current turn.

mod samples;
pub mod stalls;
pub mod environment;
pub mod event_queue;
pub mod local_demand;
pub mod topic_counts;
pub mod settle_times;
pub mod spare_buffers;
pub mod counters;
pub mod close;
pub mod awaited;
pub mod settings;
