//! Who is locked out or let in again by changed users, blocks, providers and certificate rules.

use holdfast_node_access::{Block, Credential, Policy, ProviderDocument};
use holdfast_node_api::format::listed;
use holdfast_node_api::resources::ResourceKind;
use holdfast_node_base::cluster_time::date;
use serde_json::Value;

use super::change::{Change, ChangedRow};
use super::permissions::named_users;
use super::report::Report;
use crate::access::grants::admits_further_ids;

pub(super) fn find(change: &Change, report: &mut Report) {
    of_users(change, report);
    for row in &change.rows {
        match row.kind {
            ResourceKind::Blocks => of_block(row, report),
            ResourceKind::Providers | ResourceKind::CertificateRules => of_admission(row, report),
            _ => {}
        }
    }
}

/// States who else gets in or is left out. Returns whether anonymous clients lose their permissions.
pub(super) fn of_policy(change: &Change, before: &Policy, after: &Policy, report: &mut Report) -> bool {
    if after.is_more_open_than(before) {
        report.side_effect("opens the cluster to clients that do not authenticate".to_owned());
    }
    let disabled = user_names(change, |old, new| old.disabled && new.is_none());
    if !disabled.is_empty() && after.has_external_users() {
        report.side_effect(format!(
            "lets a provider or a password file admit {} again",
            named_users(&disabled)
        ));
    }
    let locks_out = after.lacks_anonymous_role() && !before.lacks_anonymous_role();
    if locks_out {
        let cause = "there is no role anonymous (holdfast role set anonymous --allow FILTER)";
        report.effect(format!("takes all permissions from anonymous clients, because {cause}"));
    }
    locks_out
}

/// The row names of the stored users that change in some way.
fn user_names(change: &Change, is_meant: fn(&Credential, Option<&Credential>) -> bool) -> Vec<&str> {
    let stored = change.users.iter().filter_map(|(name, user)| Some((name, user.old.as_ref()?, &user.new)));
    stored.filter(|(_, old, new)| is_meant(old, new.as_ref())).map(|(name, ..)| name.as_str()).collect()
}

fn of_users(change: &Change, report: &mut Report) {
    let enabled = user_names(change, |old, new| old.disabled && new.is_some_and(|new| !new.disabled));
    if !enabled.is_empty() {
        report.harm.enabled_users += enabled.len() as u64;
        report.side_effect_of_apply(format!("lets in again what was disabled: {}", named_users(&enabled)));
    }
    let opened = user_names(change, |old, new| new.is_some_and(|new| admits_more(old, new)));
    if report.is_apply && !opened.is_empty() {
        let users = named_users(&opened);
        report.side_effect(format!("admits further client ids, or clients without a password, as {users}"));
    }
    let removed = user_names(change, |_, new| new.is_none());
    if !removed.is_empty() {
        report.effect(format!("removes {}", named_users(&removed)));
    }
    // An older file also brings back a password that was replaced because it was stolen.
    let replaced = user_names(change, |old, new| new.is_some_and(|new| has_other_secret(old, new)));
    if !replaced.is_empty() {
        report.effect(format!("replaces the password of {}", named_users(&replaced)));
    }
}

fn admits_more(old: &Credential, new: &Credential) -> bool {
    admits_further_ids(old, new) || new.no_password && !old.no_password
}

fn has_other_secret(old: &Credential, new: &Credential) -> bool {
    old.password != new.password || old.scram != new.scram || old.no_password != new.no_password
}

fn of_block(row: &ChangedRow, report: &mut Report) {
    let now = date();
    let Some(old) = row.before::<Block>().filter(|old| old.is_valid(now)) else { return };
    let when = match row.after::<Block>().filter(|new| new.is_valid(now)) {
        None => "again",
        Some(new) if new.until.is_some_and(|end| old.is_valid(end)) => "earlier",
        Some(_) => return,
    };
    report.side_effect_of_apply(format!("lets the clients of the {} in {when}", row.label()));
}

/// Providers and certificate rules have these fields in common.
fn of_admission(row: &ChangedRow, report: &mut Report) {
    let Some(old) = row.before::<Value>() else { return };
    let label = row.label();
    let was_enabled = old["enabled"] != false;
    let Some(new) = row.after::<Value>() else {
        if was_enabled {
            report.effect(format!("removes the {label}, so it admits no client any more"));
        }
        return;
    };
    if !was_enabled && new["enabled"] != false {
        report.side_effect_of_apply(format!("lets the clients of the disabled {label} in again"));
    }
    let [former, claims] = [row.before(), row.after()].map(permission_claims);
    // A role that is taken away may have denied something.
    let has_other_roles = old["roles"] != new["roles"] || claims.iter().any(|one| !former.contains(one));
    let has_other_clients =
        ["common_name", "client_id", "identity"].iter().any(|field| old[field] != new[field])
            || ends_required_claim(&old["jwt"], &new["jwt"]);
    if report.is_apply && (has_other_roles || has_other_clients) {
        report.side_effect(format!("gives the {label} other roles or other clients"));
    }
    let dropped: Vec<_> = former.into_iter().filter(|claim| !claims.contains(claim)).collect();
    if !dropped.is_empty() && new["jwt"].is_object() {
        let claims = format!("{} of a token (jwt.roles_claim, jwt.rules_claims)", listed(&dropped));
        report.effect(format!("makes the {label} take no permissions from {claims}"));
    }
}

/// Whether the JWT settings `new` drop or change a claim that `old` requires of a token.
fn ends_required_claim(old: &Value, new: &Value) -> bool {
    let mut claims = old["claims"].as_object().into_iter().flatten();
    let mut required = old["require"].as_array().into_iter().flatten();
    claims.any(|(name, value)| new["claims"][name.as_str()] != *value)
        || required.any(|one| new["require"].as_array().is_none_or(|all| !all.contains(one)))
}

/// The claims of a token from which a provider takes roles or rules.
fn permission_claims(provider: Option<ProviderDocument>) -> Vec<String> {
    let jwt = provider.and_then(|provider| provider.jwt);
    jwt.iter().flat_map(|jwt| jwt.permission_claims()).map(|claim| format!("`{claim}`")).collect()
}
