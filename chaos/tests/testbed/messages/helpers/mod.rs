//! What the tests of messages share.

pub(super) mod queue;
pub(super) mod devices;
pub(super) mod receivers;
pub(super) mod nodes;
pub(super) mod observers;
