//! Integrations: they send messages from the log to other systems.

pub mod target;
pub mod outbound;
pub mod failure;
