//! Incoming PUBLISH packets, from their checks to their acknowledgements.

mod topic_rules;
mod rule_pauses;
pub(crate) mod ended_publishers;
pub(crate) mod on_demand;
mod delayed;
pub(crate) mod refused;
pub(crate) mod qos2_inbound;
mod deferred_qos0;
pub(crate) mod publisher;
pub(crate) mod back_pressure;
pub(crate) mod publish_budget;
pub(crate) mod retained_limits;
pub(crate) mod publish_checks;
pub(crate) mod client_topics;
pub(crate) mod qos0;
pub(crate) mod numbering;
pub(crate) mod partition_batch;
pub(crate) mod paused_results;
mod retained_qos0;
mod recent_retained;

#[cfg(test)]
mod tests;
