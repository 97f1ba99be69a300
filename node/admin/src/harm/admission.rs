//! Who is locked out or let in again by changed users, blocks, providers and certificate rules.

use holdfast_node_access::{Block, Credential, ProviderDocument};
use holdfast_node_api::format::listed;
use holdfast_node_api::resources::ResourceKind;
use holdfast_node_base::cluster_time::date;

use super::change::{Change, ChangedRow};
use super::permissions::named_users;
use super::report::Report;

pub(super) fn find(change: &Change, report: &mut Report) {
    of_users(change, report);
    for row in &change.rows {
        let effect = match row.kind {
            ResourceKind::Blocks => of_block(row),
            ResourceKind::Providers => {
                dropped_claims(row).into_iter().for_each(|sentence| report.effect(sentence));
                of_provider(row)
            }
            ResourceKind::CertificateRules => row.is_removed().then(|| locked_out(row)),
            _ => None,
        };
        effect.into_iter().for_each(|sentence| report.effect(sentence));
    }
}

fn of_users(change: &Change, report: &mut Report) {
    let names = |is_meant: fn(&Credential, Option<&Credential>) -> bool| -> Vec<&str> {
        let users = change.users.iter();
        let meant =
            users.filter(|(_, user)| user.old.as_ref().is_some_and(|old| is_meant(old, user.new.as_ref())));
        meant.map(|(name, _)| name.as_str()).collect()
    };
    let enabled = names(|old, new| old.disabled && new.is_some_and(|new| !new.disabled));
    if !enabled.is_empty() {
        report.count_enabled_users(enabled.len() as u64);
        report.effect(format!("lets in again what was disabled: {}", named_users(&enabled)));
    }
    let removed = names(|_, new| new.is_none());
    if !removed.is_empty() {
        report.effect(format!("removes {}", named_users(&removed)));
    }
    // An older file also brings back a password that was replaced because it was stolen.
    let replaced = names(|old, new| new.is_some_and(|new| has_other_secret(old, new)));
    if !replaced.is_empty() {
        report.effect(format!("replaces the password of {}", named_users(&replaced)));
    }
}

fn has_other_secret(old: &Credential, new: &Credential) -> bool {
    old.password != new.password || old.scram != new.scram || old.no_password != new.no_password
}

fn of_block(row: &ChangedRow) -> Option<String> {
    let now = date();
    let old = row.before::<Block>().filter(|old| old.is_valid(now))?;
    let Some(new) = row.after::<Block>().filter(|new| new.is_valid(now)) else {
        return Some(format!("lets the clients of the {} in again", row.label()));
    };
    let is_shortened = new.until.is_some_and(|end| old.is_valid(end));
    is_shortened.then(|| format!("lets the clients of the {} in earlier", row.label()))
}

fn of_provider(row: &ChangedRow) -> Option<String> {
    let old: ProviderDocument = row.before()?;
    match row.after::<ProviderDocument>() {
        None => old.enabled.then(|| locked_out(row)),
        Some(new) => (new.enabled && !old.enabled)
            .then(|| format!("lets the clients of the disabled {} in again", row.label())),
    }
}

/// The claims that a provider for tokens no longer takes roles or rules from.
fn dropped_claims(row: &ChangedRow) -> Option<String> {
    let old = row.before::<ProviderDocument>()?.jwt?;
    let new = row.after::<ProviderDocument>()?.jwt?;
    let kept = new.permission_claims();
    let dropped = old.permission_claims().into_iter().filter(|claim| !kept.contains(claim));
    let dropped: Vec<_> = dropped.map(|claim| format!("`{claim}`")).collect();
    (!dropped.is_empty()).then(|| {
        format!(
            "makes the {} take no permissions from {} of a token (jwt.roles_claim, jwt.rules_claims)",
            row.label(),
            listed(&dropped)
        )
    })
}

fn locked_out(row: &ChangedRow) -> String {
    format!("removes the {}, so it admits no client any more", row.label())
}
