//! A person whom the provider of single sign-on has vouched for. Issuer and `sub` name the person, never a local name.

use holdfast_node_api::rights::{AdminRole, Rights};
use holdfast_node_config::oidc::Oidc;
use serde::{Deserialize, Serialize};

/// A part of the row of a login.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SsoIdentity {
    pub(crate) issuer: String,
    pub(crate) subject: String,
    /// Only for the console's header.
    pub(crate) display_name: Option<String>,
    /// Those of its groups that the settings named at the login.
    pub(crate) groups: Vec<String>,
}

impl SsoIdentity {
    /// Its name in audit records. No local administrator has a colon in its name.
    pub(crate) fn name(&self) -> String {
        format!("sso:{}#{}", self.issuer, self.subject)
    }

    /// Its rights under the present settings; `None`: it has none.
    pub(crate) fn rights(&self, oidc: &Oidc) -> Option<Rights> {
        let is_in = |groups: &[String]| {
            self.issuer == oidc.issuer && groups.iter().any(|group| self.groups.contains(group))
        };
        let roles = [
            (AdminRole::Admin, &oidc.admin_groups),
            (AdminRole::Operator, &oidc.operator_groups),
            (AdminRole::Viewer, &oidc.viewer_groups),
        ];
        Some(Rights {
            role: roles.into_iter().find(|(_, groups)| is_in(groups))?.0,
            payloads: is_in(&oidc.payloads_groups),
        })
    }
}
