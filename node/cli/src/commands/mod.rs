//! Commands that call the admin API of a running node, and return the text to print.

#[doc(hidden)]
pub mod apply;
pub mod check_upgrade;
#[doc(hidden)]
pub mod export;
#[doc(hidden)]
pub mod mute;
#[doc(hidden)]
pub mod resources;
#[doc(hidden)]
pub mod documents;
#[doc(hidden)]
pub mod topic_rule_test;
#[doc(hidden)]
pub mod capture;
mod delayed;
#[doc(hidden)]
pub mod subscribe;
#[doc(hidden)]
pub mod request;
#[doc(hidden)]
pub mod groups;
pub mod shared;
pub mod integrations;
mod dead_letters;
#[doc(hidden)]
pub mod reshape;
#[doc(hidden)]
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
