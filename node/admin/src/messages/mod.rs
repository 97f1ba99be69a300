//! Routes about messages: history, live view, publishing, topics, traces and shared subscriptions.

pub(crate) mod history;
pub(crate) mod live;
pub(crate) mod publish;
pub(crate) mod topics;
mod trace;
pub(crate) mod shared_subscriptions;
