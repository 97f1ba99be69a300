//! What operators learn about clients: lifecycle events, refusals, dropped messages and the client log.

pub(crate) mod client_events;
pub(crate) mod drop_samples;
pub(crate) mod refusals;
pub(crate) mod client_log;
