//! The subscriptions of this worker, and the search for the receivers of a topic.

pub(crate) mod watchers;
pub(crate) mod subscriptions;
pub(crate) mod subscription_index;
pub(crate) mod fan_in;
pub(crate) mod filter_counts;
