//! Shared subscriptions: terms of dispatchers, their messages, resets, and members without a session.

pub(crate) mod dispatcher_terms;
pub(crate) mod exchange;
pub(crate) mod give_up;
pub(crate) mod orphans;
pub(crate) mod leaves;
pub(crate) mod resets;
pub(crate) mod shards;
