//! The operation by which an operator changes a subscription, and its result.

use holdfast_codec::SubscribeOptions;
use serde::{Deserialize, Serialize};

use crate::session::record::Positions;

/// An operator changes a subscription. The session of a connected client does not change.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ChangeSubscription {
    /// The change.
    #[prost(message, required, tag = "1")]
    pub change: SubscriptionChange,
    /// Start of a new subscription in the partitions that its filter covers. It gets the retained messages below.
    #[prost(message, required, tag = "2")]
    pub starts: Positions,
}

/// A subscription that an operator adds, replaces or removes.
#[derive(Clone, PartialEq, Eq, prost::Message, Serialize, Deserialize)]
pub struct SubscriptionChange {
    /// Client Identifier.
    #[prost(string, tag = "1")]
    pub client_id: String,
    /// Topic Filter, with `$share/name/` when shared.
    #[prost(string, tag = "2")]
    pub filter: String,
    /// Subscription options byte. MQTT 5.0, 3.8.3.1. `None`: the subscription is removed.
    #[prost(uint32, optional, tag = "3")]
    pub options: Option<u32>,
    /// Subscription Identifier.
    #[prost(uint32, optional, tag = "4")]
    pub id: Option<u32>,
    /// `mqtt.subscriptions_max` of the asked node, so that all replicas decide alike.
    #[prost(uint64, tag = "5")]
    pub subscriptions_max: u64,
}

impl SubscriptionChange {
    /// The Topic Filter without `$share/name/`.
    pub fn plain_filter(&self) -> &str {
        let shared = self.filter.strip_prefix("$share/").and_then(|rest| rest.split_once('/'));
        shared.map_or(&self.filter, |(_, filter)| filter)
    }

    /// The options of a new subscription.
    pub fn subscribe_options(&self) -> Option<SubscribeOptions> {
        SubscribeOptions::from_u8(u8::try_from(self.options?).ok()?).ok()
    }
}

/// Result of a [`SubscriptionChange`]. Only after `Done` has anything changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SubscriptionOutcome {
    /// The change is in force.
    Done,
    /// The client id has no session.
    NoSession,
    /// The session has no subscription with this filter.
    NoSubscription,
    /// The rules do not allow the filter to the client.
    NotAuthorized,
    /// The session has as many subscriptions as it may, or a disk is full.
    QuotaExceeded,
    /// The client is connected to the node with this number, which has to make the change.
    ConnectedTo(u64),
    /// The client connects, subscribes or leaves at this moment. The caller may try again.
    Busy,
    /// The node does not serve, or a partition has no leader.
    Unavailable,
}
