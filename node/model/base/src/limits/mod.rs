//! Rate limits: how many messages, bytes, subscriptions and connects a client, a listener, a node and the cluster may have in
//! a time. All functions are pure: the time is an argument, in milliseconds of the monotonic clock.
//!
//! A [`Rate`] is a number in a time, such as `100/s`. Of a list of them all apply. A limit of a client comes from its roles, else
//! from its listener, else from the settings `limits.client`. Each has a token bucket: after a pause a client may send as many
//! at once as the rate names, and later ones as they come free.
//!
//! The totals of the cluster need no message to another node: each node has a [`Quota`], which the leader of the meta group moves to
//! where it is used.

/// Name of the row of access control in which the cluster stores its limits.
pub const LIMITS_SETTING: &str = "limits";

mod rate;
mod bucket;
mod settings;
mod client;
mod connects;
mod total;
mod quota;
mod shared;

pub use bucket::Buckets;
pub use client::ClientLimiter;
pub use connects::client_address;
pub use quota::{NodeQuota, Quota, QuotaGrant, QuotaLeader, QuotaReport, ServingNodes};
pub use rate::{Rate, RateFault, Rates};
pub use settings::{Action, ClientLimits, ClusterLimits, ConnectLimits, Limits};
pub use shared::{SharedLimits, TotalKind};

#[cfg(test)]
mod quota_tests;
#[cfg(test)]
mod tests;
