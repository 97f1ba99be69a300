//! Commands that call the admin API of a running node, and return the text to print.

pub mod status;
pub mod nodes;
pub mod accounts;
pub mod messages;
pub mod integrations;
pub mod access_import;
pub mod access;
