//! Limits as they are configured: in the settings file, in roles, and by the admin API. What is `None` is not set here, so that it
//! comes from elsewhere.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::rate::Rates;

/// What happens to a client that sends more than a limit allows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// The node stops reading from the client until the limit allows more.
    #[default]
    Wait,
    /// The client's packets are refused with reason code 0x97.
    Refuse,
}

/// Limits of one client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ClientLimits {
    /// Messages from the client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_in: Option<Rates>,
    /// Bytes of packets from the client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_in: Option<Rates>,
    /// SUBSCRIBE packets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subscribes: Option<Rates>,
    /// Messages from the client that are written to the log: those of QoS 1 and 2, and retained ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_logged: Option<Rates>,
    /// Messages to the client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_out: Option<Rates>,
}

/// Limits on the rate of new connections.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ConnectLimits {
    /// New connections with one client id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_id: Option<Rates>,
    /// New connections from one address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<Rates>,
    /// New connections to one node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<Rates>,
}

/// Limits of all clients of the cluster together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ClusterLimits {
    /// Messages from clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_in: Option<Rates>,
    /// Messages to clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_out: Option<Rates>,
}

/// All limits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// What happens when a client exceeds a limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub action: Option<Action>,
    /// Limits for a client whose roles and listener set none.
    pub client: ClientLimits,
    /// Limits for a client whose roles set none, by listener name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub listeners: BTreeMap<String, ClientLimits>,
    /// Limits on the rate of new connections.
    pub connects: ConnectLimits,
    /// Limits of all clients together.
    pub cluster: ClusterLimits,
    /// Maximum number of sessions in the cluster, connected or offline. 0 means no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sessions_max: Option<u64>,
}

impl ClientLimits {
    /// Whether nothing is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// These limits, and `other` where nothing is set.
    #[must_use]
    pub fn or(&self, other: &Self) -> Self {
        self.merge(other, |own, other| own.or(other).cloned())
    }

    /// The limits of both: a client with several roles keeps those of each.
    #[must_use]
    pub fn and(&self, other: &Self) -> Self {
        self.merge(other, |own, other| match (own, other) {
            (Some(own), Some(other)) => Some(own.and(other)),
            (own, other) => own.or(other).cloned(),
        })
    }

    fn merge(&self, other: &Self, merge: impl Fn(Option<&Rates>, Option<&Rates>) -> Option<Rates>) -> Self {
        let merge = |of: fn(&Self) -> &Option<Rates>| merge(of(self).as_ref(), of(other).as_ref());
        Self {
            messages_in: merge(|limits| &limits.messages_in),
            bytes_in: merge(|limits| &limits.bytes_in),
            subscribes: merge(|limits| &limits.subscribes),
            messages_logged: merge(|limits| &limits.messages_logged),
            messages_out: merge(|limits| &limits.messages_out),
        }
    }
}

fn or<T: Clone>(own: &Option<T>, other: &Option<T>) -> Option<T> {
    own.as_ref().or(other.as_ref()).cloned()
}

impl Limits {
    /// These limits, and `other` where nothing is set.
    #[must_use]
    pub fn or(&self, other: &Self) -> Self {
        let mut listeners = other.listeners.clone();
        for (name, own) in &self.listeners {
            let merged = own.or(listeners.get(name).unwrap_or(&ClientLimits::default()));
            listeners.insert(name.clone(), merged);
        }
        let (connects, cluster) = (&self.connects, &self.cluster);
        Self {
            action: self.action.or(other.action),
            client: self.client.or(&other.client),
            listeners,
            connects: ConnectLimits {
                client_id: or(&connects.client_id, &other.connects.client_id),
                address: or(&connects.address, &other.connects.address),
                node: or(&connects.node, &other.connects.node),
            },
            cluster: ClusterLimits {
                messages_in: or(&cluster.messages_in, &other.cluster.messages_in),
                messages_out: or(&cluster.messages_out, &other.cluster.messages_out),
            },
            sessions_max: self.sessions_max.or(other.sessions_max),
        }
    }

    /// The limits of a client of this listener. `roles` are those that its roles set.
    pub fn of_client(&self, roles: &ClientLimits, listener: Option<&str>) -> ClientLimits {
        match listener.and_then(|name| self.listeners.get(name)) {
            Some(listener) => roles.or(listener).or(&self.client),
            None => roles.or(&self.client),
        }
    }
}
