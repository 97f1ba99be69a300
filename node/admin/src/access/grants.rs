//! The changes of a user that need the permission `payloads`: whoever makes one could read messages as that user.

use axum::http::StatusCode;
use holdfast_node_access::{Credential, RoleDocument};
use holdfast_node_api::rights::{Least, Rights};
use holdfast_node_state::access::AccessKind;

use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// Refuses a new password. Call it before the password is compared with the stored one, or the answer would confirm a guess.
pub(crate) fn check_password(rights: Rights) -> Result<(), Problem> {
    if Least::Payloads.is_met_by(rights) { Ok(()) } else { Err(refusal("setting a password")) }
}

/// Refuses a change after which the clients of a credential may use a topic that they could not use before.
pub(super) async fn check_topics(
    api: &ApiState,
    rights: Rights,
    old: &Credential,
    new: &Credential,
) -> Result<(), Problem> {
    if Least::Payloads.is_met_by(rights) {
        return Ok(());
    }
    if old.disabled && !new.disabled {
        return Err(refusal("enabling a user"));
    }
    // Rules may have `${client_id}`.
    if admits_further_ids(old, new) {
        return Err(refusal("allowing further client ids"));
    }
    // The order of the roles decides among rules of `first_match`.
    let mut remaining = old.roles.iter();
    if !new.roles.iter().all(|role| remaining.any(|had| had == role)) {
        return Err(refusal("giving a role"));
    }
    if new.roles.is_empty() && new.rules.is_none() {
        return Ok(());
    }
    if new.rules != old.rules && old.rules.as_deref().is_some_and(restricts) {
        return Err(refusal("removing rules that deny topics"));
    }
    for name in old.roles.iter().filter(|role| !new.roles.contains(role)) {
        let Some(row) = api.row(AccessKind::Role, name).await? else { continue };
        // A role that cannot be read denies everything.
        if serde_json::from_str(&row.document).ok().is_none_or(|role| restricts(&role)) {
            return Err(refusal(&format!("taking away the role {name:?}, which restricts the user,")));
        }
    }
    Ok(())
}

/// Whether `new` admits a client id that `old` does not. An empty list admits every id.
pub(crate) fn admits_further_ids(old: &Credential, new: &Credential) -> bool {
    let has_new_id =
        new.client_ids.is_empty() || new.client_ids.iter().any(|id| !old.client_ids.contains(id));
    has_new_id && !old.client_ids.is_empty()
}

/// Whether a role can keep a client from topics that its other roles allow.
fn restricts(role: &RoleDocument) -> bool {
    role.mount_point.is_some()
        || role.rules.iter().any(|rule| rule.deny.is_some())
        || !role.first_match.is_empty()
}

fn refusal(change: &str) -> Problem {
    let detail = format!(
        "{change} needs the permission `payloads`, because it can give access to messages; an administrator grants it with --payloads"
    );
    Problem::new(StatusCode::FORBIDDEN, detail).with_code("not_allowed")
}
