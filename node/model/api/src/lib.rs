//! Answers and rights of the admin API. Its server and the command line share them.

pub mod backup;
pub mod harm;
pub mod resources;
pub mod kafka;
pub mod rights;
pub mod secret;
pub mod page;
pub mod findings;
pub mod retention;
pub mod answer;
pub mod node_names;
pub mod format;
