//! Sessions across nodes: takeovers, watermarks, limits and the outbox.

pub(crate) mod takeover_driver;
pub(crate) mod watermarks;
pub(crate) mod share_limit;
pub(crate) mod session_questions;
mod connect_checks;
pub(crate) mod succession;
pub(crate) mod role_quotas;
pub(crate) mod session_limit;
pub(crate) mod outbox;
mod held_events;
