//! Shared subscriptions: terms of dispatchers, their messages, and members without a session.

pub(crate) mod dispatcher_terms;
pub(crate) mod exchange;
pub(crate) mod orphans;
pub(crate) mod shards;
