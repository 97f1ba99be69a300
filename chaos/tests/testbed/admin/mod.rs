//! Changes and counts of the admin API.

mod backlog_counts;
mod closed_api;
mod confirmations;
mod export_and_apply;
mod harm;
mod lists;
mod metrics;
mod operator_actions;

mod changes;
