//! Changes of a role that are valid, and probably not what the operator means.

use std::time::Duration;

use holdfast_node_access::first_match::Comparison;
use holdfast_node_access::{CredentialId, RoleDocument};
use holdfast_node_api::format::listed;
use holdfast_node_api::page::PageQuery;
use holdfast_node_channel::query::{AccessDocument, Query};
use holdfast_node_state::access::AccessKind;
use serde_json::Value;

use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// Time for the search for those who have a role. There may be millions of users, and no index by role.
const SEARCH_MAX: Duration = Duration::from_secs(3);

const ONE_FILTER: &str = "is one filter, and matches only topics with that comma; give each filter by itself";

/// The rows that name roles, each with its noun. Credentials come last, because their search may not end.
const HOLDERS: [(AccessKind, &str); 5] = [
    (AccessKind::Provider, "provider"),
    (AccessKind::CertificateRule, "certificate rule"),
    (AccessKind::Token, "token"),
    (AccessKind::View, "view"),
    (AccessKind::Credential, "user"),
];

/// The warnings about a role that is saved in place of `old`.
pub(super) fn of_saved(old: &RoleDocument, new: &RoleDocument) -> Vec<String> {
    let ordered = new.first_match.iter().filter(|rule| rule.compare != Comparison::Pattern);
    let filters =
        new.rules.iter().map(|rule| &rule.topic).chain(ordered.filter_map(|rule| rule.topic.as_ref()));
    let slips = filters.filter_map(|filter| of_filter(filter));
    let lost = lost_restrictions(old, new);
    let loss = (!lost.is_empty()).then(|| format!("the role exists, and loses {}", listed(&lost)));
    loss.into_iter().chain(slips).collect()
}

/// The warning about a Topic Filter of a role or a topic rule.
pub(super) fn of_filter(filter: &str) -> Option<String> {
    Some(format!("the filter {filter:?} {}", likely_slip(filter)?))
}

/// The warning about one Topic Filter that looks like a list of them.
pub(crate) fn of_list(filter: &str) -> Option<String> {
    is_list(filter).then(|| format!("the filter {filter:?} {ONE_FILTER}"))
}

fn is_list(filter: &str) -> bool {
    filter.contains(", ") || filter.contains(',') && filter.split(',').all(|part| part.contains('/'))
}

fn likely_slip(filter: &str) -> Option<&'static str> {
    // A leading slash alone is a common style.
    if filter.contains("//") || filter.ends_with('/') || filter == "/#" {
        Some("has an empty level; a shell removes ${user} unless it stands in single quotes")
    } else if filter.contains('*') || filter.ends_with('>') {
        Some("matches * and > only as text; the wildcards of MQTT are + and #")
    } else if is_list(filter) {
        Some(ONE_FILTER)
    } else if filter.trim() != filter {
        Some("begins or ends with white space, which a topic must then have too")
    } else {
        None
    }
}

fn lost_restrictions(old: &RoleDocument, new: &RoleDocument) -> Vec<String> {
    let loses_ordered_deny =
        old.first_match.iter().any(|rule| !rule.deny.is_empty() && !new.first_match.contains(rule));
    let loses_replaceable_sessions =
        !old.replaceable_sessions.is_empty() && new.replaceable_sessions.is_empty();
    let parts = [
        (old.mount_point.is_some() && new.mount_point.is_none(), "its mount point"),
        (!old.limits.is_empty() && new.limits.is_empty(), "its rate limits"),
        (!old.quotas.is_empty() && new.quotas.is_empty(), "its quotas"),
        (loses_replaceable_sessions, "its replaceable_sessions"),
        (loses_ordered_deny, "a deny rule of first_match"),
    ];
    let lost_parts = parts.into_iter().filter(|(is_lost, _)| *is_lost).map(|(_, part)| part.to_owned());
    let lost_denies = old.rules.iter().filter(|rule| rule.deny.is_some() && !new.rules.contains(rule));
    lost_parts.chain(lost_denies.map(|rule| format!("its deny rule for {:?}", rule.topic))).collect()
}

/// The warnings about the removal of a role.
pub(super) async fn of_removed(api: &ApiState, role: &str) -> Vec<String> {
    let mut holders = Vec::new();
    let mut replaceable = Vec::new();
    let search = async {
        find_rows(api, &[(AccessKind::Role, "role")], role, &mut replaceable).await?;
        find_rows(api, &HOLDERS, role, &mut holders).await
    };
    let searched = tokio::time::timeout(SEARCH_MAX, search).await;
    let mut warnings = Vec::new();
    if !replaceable.is_empty() {
        warnings.push(format!(
            "replaceable_sessions of {} names the role {role}, and will apply to any later role of this name",
            listed(&replaceable)
        ));
    }
    if !holders.is_empty() {
        warnings.push(format!(
            "the role {role} is in use by {}. They lose its rules, also those that deny, and get any later role of this name",
            listed(&holders)
        ));
    }
    if !matches!(searched, Ok(Ok(()))) {
        warnings
            .push(format!("not all users could be searched in time; further ones may have the role {role}"));
    }
    warnings
}

/// Adds the rows of these kinds that name the role.
async fn find_rows(
    api: &ApiState,
    kinds: &[(AccessKind, &str)],
    role: &str,
    found: &mut Vec<String>,
) -> Result<(), Problem> {
    for &(kind, noun) in kinds {
        let mut after = None;
        loop {
            let page = PageQuery { limit: 1_000, after };
            let rows =
                api.ask(|reply| Query::AccessRows { kind, prefix: String::new(), page, reply }).await?;
            let names = rows.items.iter().filter_map(|row| holder_name(kind, row, role));
            found.extend(names.map(|name| format!("{noun} {name}")));
            after = rows.next;
            if after.is_none() {
                break;
            }
        }
    }
    Ok(())
}

/// The name by which operators know a row, if the row names the role.
fn holder_name(kind: AccessKind, row: &AccessDocument, role: &str) -> Option<String> {
    let document: Value = serde_json::from_str(&row.document).ok()?;
    let has = |field: &str, entry: &str| {
        document[field].as_array().is_some_and(|list| list.iter().any(|item| item == entry))
    };
    match kind {
        // Its own list is removed with it.
        AccessKind::Role => (row.name != role && has("replaceable_sessions", role)).then(|| row.name.clone()),
        AccessKind::Token if has("topic_roles", role) => document["name"].as_str().map(str::to_owned),
        AccessKind::View if has("readers", &format!("role:{role}")) => Some(row.name.clone()),
        AccessKind::Credential if has("roles", role) => {
            Some(CredentialId::from_row_name(&row.name)?.group_name().to_owned())
        }
        _ => has("roles", role).then(|| row.name.clone()),
    }
}
