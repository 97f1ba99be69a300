//! Roles of administrators and of API tokens, and the least role that a request needs.

use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Role of an administrator or an API token. Each role includes the permissions of the roles before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum AdminRole {
    /// Reads `/metrics`, and nothing else.
    Metrics,
    /// Reads everything but payloads and the audit records.
    Viewer,
    /// Changes clients, users, blocks and nodes.
    Operator,
    /// Everything.
    Admin,
}

/// Rights of whoever sends a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rights {
    /// The role.
    pub role: AdminRole,
    /// Whether payloads of retained messages may be read. The role `admin` includes it.
    pub payloads: bool,
}

/// Least rights that a route needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Least {
    /// Anybody may use it, also without authentication and from other machines.
    Anyone,
    /// At least this role.
    Role(AdminRole),
    /// The role `viewer` and the right to read payloads.
    Payloads,
}

/// Least rights of most routes.
pub const METRICS: Least = Least::Role(AdminRole::Metrics);
/// At least the role `viewer`.
pub const VIEWER: Least = Least::Role(AdminRole::Viewer);
/// At least the role `operator`.
pub const OPERATOR: Least = Least::Role(AdminRole::Operator);
/// The role `admin`.
pub const ADMIN: Least = Least::Role(AdminRole::Admin);

impl AdminRole {
    /// Name of the role, as in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Metrics => "metrics",
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Admin => "admin",
        }
    }
}

impl Rights {
    /// All rights.
    pub const ALL: Self = Self { role: AdminRole::Admin, payloads: true };
}

impl Least {
    /// Whether these rights are enough.
    pub fn is_met_by(self, rights: Rights) -> bool {
        match self {
            Self::Anyone => true,
            Self::Role(least) => rights.role >= least,
            Self::Payloads => {
                rights.role == AdminRole::Admin || rights.role >= AdminRole::Viewer && rights.payloads
            }
        }
    }

    /// Names of the role and of the right, as the description of the API has them. Empty: no authentication.
    pub fn names(self) -> Vec<&'static str> {
        match self {
            Self::Anyone => Vec::new(),
            Self::Role(role) => vec![role.name()],
            Self::Payloads => vec![AdminRole::Viewer.name(), "payloads"],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_role_includes_those_below_it_and_payloads_need_a_right_of_their_own() {
        use AdminRole::{Admin, Metrics, Operator, Viewer};
        let rights = |role, payloads| Rights { role, payloads };
        for (least, role, met) in [
            (ADMIN, Admin, true),
            (ADMIN, Operator, false),
            (OPERATOR, Viewer, false),
            (VIEWER, Operator, true),
            (VIEWER, Metrics, false),
            (METRICS, Metrics, true),
            (Least::Anyone, Metrics, true),
            (Least::Payloads, Operator, false),
            (Least::Payloads, Admin, true),
        ] {
            assert_eq!(least.is_met_by(rights(role, false)), met, "{least:?} {role:?}");
        }
        assert!(Least::Payloads.is_met_by(rights(Viewer, true)));
        assert!(!Least::Payloads.is_met_by(rights(Metrics, true)));
        assert!(!ADMIN.is_met_by(rights(Operator, true)));
    }
}
