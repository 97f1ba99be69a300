//! The kinds of resources.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A kind of resource. They are applied in this order, and removed in the opposite one:
///
/// - Views come before all that switches access control on, because a view without readers cannot be saved afterwards.
/// - Restrictions come before whatever admits a client, and roles before all that names them.
/// - Providers come before users, or the first provider would bring one for passwords with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ResourceKind {
    /// Topic Filters that Kafka consumers read as one topic.
    Views,
    /// The rate limits. There is one such resource.
    Limits,
    /// Blocked clients.
    Blocks,
    /// Topic rules.
    TopicRules,
    /// Policies of shared subscriptions.
    SharedPolicies,
    /// Roles.
    Roles,
    /// Rules for client certificates.
    CertificateRules,
    /// Authentication providers.
    Providers,
    /// Stored credentials.
    Users,
    /// Integrations.
    Integrations,
}

impl ResourceKind {
    /// All kinds, in their order.
    pub const ALL: [Self; 10] = [
        Self::Views,
        Self::Limits,
        Self::Blocks,
        Self::TopicRules,
        Self::SharedPolicies,
        Self::Roles,
        Self::CertificateRules,
        Self::Providers,
        Self::Users,
        Self::Integrations,
    ];

    /// The name of its table in a file.
    pub fn table(self) -> &'static str {
        self.names().0
    }

    /// One of them in a sentence.
    pub fn noun(self) -> &'static str {
        self.names().1
    }

    /// The path of its list, below `/api/v1/`.
    pub fn path(self) -> &'static str {
        self.names().2
    }

    fn names(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::Views => ("views", "view", "kafka/views"),
            Self::Limits => ("limits", "limits", "access/limits"),
            Self::Blocks => ("blocks", "block", "access/blocks"),
            Self::TopicRules => ("topic_rules", "topic rule", "access/topic_rules"),
            Self::SharedPolicies => ("shared_policies", "shared policy", "shared_policies"),
            Self::Roles => ("roles", "role", "access/roles"),
            Self::CertificateRules => ("certificate_rules", "certificate rule", "access/certificates"),
            Self::Providers => ("providers", "provider", "access/providers"),
            Self::Users => ("users", "user", "access/users"),
            Self::Integrations => ("integrations", "integration", "integrations"),
        }
    }

    /// The kind with this table.
    pub fn of_table(table: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.table() == table)
    }

    /// Whether messages that wait for such a resource are given up when it is removed.
    pub fn has_backlog(self) -> bool {
        matches!(self, Self::Views | Self::Integrations)
    }

    /// A resource of this kind in a sentence, such as `role device`.
    pub fn label(self, name: &str) -> String {
        match (self, name.split_once('\0')) {
            (Self::Limits, _) => self.noun().to_owned(),
            (Self::Users, Some((user, ""))) => format!("user {user}"),
            (Self::Users, Some(("", client_id))) => format!("client id {client_id}"),
            (Self::Users, Some((user, client_id))) => format!("user {user} with the client id {client_id}"),
            _ => format!("{} {name}", self.noun()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_has_the_same_name_in_files_and_in_the_api() {
        assert!(ResourceKind::ALL.is_sorted());
        for kind in ResourceKind::ALL {
            assert_eq!(serde_json::to_value(kind).unwrap(), kind.table());
        }
    }
}
