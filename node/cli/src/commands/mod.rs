//! Commands that call the admin API of a running node, and return the text to print.

pub mod apply;
pub mod check_upgrade;
pub mod export;
pub mod mute;
pub mod resources;
pub mod documents;
pub mod topic_rule_test;
pub mod capture;
mod delayed;
pub mod subscribe;
pub mod request;
pub mod groups;
pub mod shared;
pub mod integrations;
mod dead_letters;
pub mod reshape;
pub mod rebalance;
pub mod status;
mod usage;
pub mod nodes;
mod stop_check;
pub mod accounts;
pub mod messages;
pub mod payload;
pub mod access_import;
pub mod access;
mod files;
