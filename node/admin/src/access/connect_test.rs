//! Whether the client of a test of permissions could connect with the right password. Its rules count only then.

use std::net::IpAddr;

use axum::http::StatusCode;
use holdfast_node_access::{
    Credential, CredentialId, FoundCredential, Method, Policy, RefusalCause, RefusalCode,
};
use holdfast_node_base::cluster_time::date;

use super::users;
use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// The client id of a test that names none, for a user that may use any.
const ANY_CLIENT_ID: &str = "client";

/// A client, and the stored credentials with its names.
pub(super) struct TestedClient {
    user: Option<String>,
    /// `None`: the test names none.
    named_id: Option<String>,
    /// In the order in which a login tries them.
    found: Vec<FoundCredential>,
}

impl TestedClient {
    /// Looks the credentials up, unless the test names the roles itself.
    pub(super) async fn find(
        api: &ApiState,
        user: Option<&str>,
        client_id: &str,
        is_about_roles: bool,
    ) -> Result<Self, Problem> {
        let mut found = Vec::new();
        for id in CredentialId::candidates(user, client_id).into_iter().filter(|_| !is_about_roles) {
            let (version, credential) = users::stored(api, &id).await?;
            found.extend(credential.map(|credential| FoundCredential {
                id,
                version,
                created: version,
                credential,
            }));
        }
        let named_id = Some(client_id.to_owned()).filter(|id| !id.is_empty());
        Ok(Self { user: user.map(str::to_owned), named_id, found })
    }

    /// The client id for the rules.
    pub(super) fn client_id(&self) -> &str {
        let allowed = || self.found.first()?.credential.client_ids.first().map(|id| &**id);
        self.named_id.as_deref().or_else(allowed).unwrap_or(ANY_CLIENT_ID)
    }

    /// Why it could not connect, with the reason in words.
    pub(super) fn refusal(
        &self,
        policy: &Policy,
        address: Option<IpAddr>,
    ) -> Option<(RefusalCause, &'static str)> {
        let user = self.user.as_deref();
        let block =
            policy.blocks().name_for(self.named_id.as_deref().unwrap_or_default(), user, address, date());
        if let Some((kind, value)) = block {
            return Some((RefusalCode::Blocked.about("block", &format!("{kind}/{value}")), "it is blocked"));
        }
        if let Some(found) = self.found.iter().find(|found| found.credential.disabled) {
            return Some((RefusalCode::UserDisabled.about_credential(&found.id), "the user is disabled"));
        }
        // A name of the password file belongs to that file.
        let first = self.found.first().filter(|_| !user.is_some_and(|user| policy.is_user(user)))?;
        if self.admitting().is_none() {
            let cause = RefusalCode::ClientIdNotAllowed.about_credential(&first.id);
            return Some((cause, "the user may not use this client id"));
        }
        let checks_stored = |method: &Method| matches!(method, Method::Basic(_) | Method::Scram(_));
        let is_checked = policy.providers().iter().any(|provider| checks_stored(provider.method()));
        (!is_checked)
            .then(|| (policy.lack_of_provider(checks_stored), "no enabled provider checks stored passwords"))
    }

    fn admitting(&self) -> Option<&FoundCredential> {
        self.found.iter().find(|found| found.admits(self.client_id()))
    }

    /// The credential that it would authenticate by.
    pub(super) fn into_credential(self) -> Result<Credential, Problem> {
        let cause = match (self.admitting(), &self.user) {
            (Some(found), _) => return Ok(found.credential.clone()),
            (None, Some(user)) => format!("there is no user {user:?}"),
            (None, None) => format!("the client id {:?} has no credential", self.client_id()),
        };
        Err(Problem::new(
            StatusCode::NOT_FOUND,
            format!("{cause}; check the name, or name the roles to test"),
        ))
    }
}
