//! The permissions that changed roles and users lose. Absent clients are meant too, so the documents decide.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_node_access::{ANONYMOUS_ROLE, ActionsName, Credential, RoleDocument};
use holdfast_node_api::format::{counted, listed};
use holdfast_node_api::resources::ResourceKind;
use holdfast_node_base::topic::{covers, overlaps};
use holdfast_node_state::access::AccessKind;

use super::change::{Change, ChangedUser};
use super::report::Report;
use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// Who may lose messages or sessions, so that their sessions have to be looked at.
#[derive(Default)]
pub(super) struct Narrowed {
    /// Anybody who has one of the changed roles.
    pub(super) has_roles: bool,
    /// Some of the changed users.
    pub(super) has_users: bool,
}

/// Returns whether the holders of a role may lose something.
pub(super) fn of_roles(change: &Change, report: &mut Report) -> bool {
    let mut is_narrowed = false;
    for row in change.of_kind(ResourceKind::Roles) {
        let (Some(old), Some(new)) = (row.before::<RoleDocument>(), row.after::<RoleDocument>()) else {
            // Only its holders tell what the removal of a role does. Before the role `anonymous`, all may have been allowed.
            is_narrowed |= row.is_removed() || row.name() == ANONYMOUS_ROLE;
            continue;
        };
        for role in new.replaceable_sessions.iter().filter(|role| !old.replaceable_sessions.contains(role)) {
            report.effect(format!(
                "lets users with the role {role} end offline sessions of the {}",
                row.label()
            ));
        }
        let losses = losses(&[old], &[new]);
        if !losses.is_empty() {
            is_narrowed = true;
            report.effect(format!("takes from the {} {}", row.label(), listed(&losses)));
        }
    }
    is_narrowed
}

/// Returns whether a user loses something by its new roles or rules.
pub(super) async fn of_users(api: &ApiState, change: &Change, report: &mut Report) -> Result<bool, Problem> {
    // A fleet has few combinations of roles.
    let mut groups: BTreeMap<String, Vec<(&str, &Credential, &Credential)>> = BTreeMap::new();
    for (name, user) in &change.users {
        if let ChangedUser { old: Some(old), new: Some(new) } = user
            && (old.roles != new.roles || old.rules != new.rules)
        {
            let rights = [old, new].map(|credential| (&credential.roles, &credential.rules));
            groups.entry(format!("{rights:?}")).or_default().push((name, old, new));
        }
    }
    let mut stored: BTreeMap<&str, Option<RoleDocument>> = BTreeMap::new();
    let mut is_narrowed = false;
    for users in groups.values() {
        let (_, old, new) = users[0];
        for role in old.roles.iter().chain(&new.roles) {
            if !stored.contains_key(&**role) {
                let document = api.document(AccessKind::Role, role).await?;
                stored.insert(role, document);
            }
        }
        let before = |role: &str| stored.get(role).cloned().flatten();
        let after = |role: &str| match change.of_kind(ResourceKind::Roles).find(|row| row.name() == role) {
            Some(row) => row.after(),
            None => before(role),
        };
        let losses = losses(&documents(old, before), &documents(new, after));
        if !losses.is_empty() {
            is_narrowed = true;
            let names: Vec<_> = users.iter().map(|(name, ..)| *name).collect();
            report.effect(format!("takes from {} {}", named_users(&names), listed(&losses)));
        }
    }
    Ok(is_narrowed)
}

/// Credentials in a sentence, by their row names: `the user ann`, or `2 users (ann and bob)`.
pub(super) fn named_users(row_names: &[&str]) -> String {
    if let [name] = row_names {
        return format!("the {}", ResourceKind::Users.label(name));
    }
    let short = |name: &&str| name.trim_matches('\0').replace('\0', "/");
    let names: Vec<_> = row_names.iter().map(short).collect();
    format!("{} ({})", counted(names.len() as u64, "user"), listed(&names))
}

fn documents(credential: &Credential, role: impl Fn(&str) -> Option<RoleDocument>) -> Vec<RoleDocument> {
    let of_roles = credential.roles.iter().filter_map(|name| role(name));
    credential.rules.as_deref().cloned().into_iter().chain(of_roles).collect()
}

/// What a client loses whose roles change from `old` to `new`.
fn losses(old: &[RoleDocument], new: &[RoleDocument]) -> Vec<String> {
    let mut losses = Vec::new();
    let mount_points = |roles: &[RoleDocument]| -> BTreeSet<String> {
        roles.iter().filter_map(|role| role.mount_point.clone()).collect()
    };
    if mount_points(old) != mount_points(new) {
        losses.push("the sessions under the present mount point".to_owned());
    }
    for (action, verb) in [(ActionsName::Publish, "publish to"), (ActionsName::Subscribe, "receive")] {
        let lost = Filters::of(old, action).lost_in(&Filters::of(new, action));
        losses.extend(lost.into_iter().map(|filter| format!("the permission to {verb} {filter}")));
    }
    let replays = |roles: &[RoleDocument]| roles.iter().any(|role| role.replay);
    if replays(old) && !replays(new) {
        losses.push("the permission to replay".to_owned());
    }
    let reads_groups = |roles: &[RoleDocument]| roles.iter().any(|role| role.kafka_groups.is_some());
    if reads_groups(old) && !reads_groups(new) {
        losses.push("the permission to describe all Kafka groups".to_owned());
    }
    // Rules can be added behind the present ones, unless they deny.
    let ordered =
        |roles: &[RoleDocument]| Vec::from_iter(roles.iter().flat_map(|role| role.first_match.clone()));
    let new_ordered = ordered(new);
    let added = new_ordered.strip_prefix(&ordered(old)[..]);
    if added.is_none_or(|added| added.iter().any(|rule| !rule.deny.is_empty())) {
        losses.push("what `first_match` no longer allows".to_owned());
    }
    losses
}

/// The filters and patterns of some roles for one action.
#[derive(Default)]
struct Filters<'a> {
    allowed: BTreeSet<&'a str>,
    denied: BTreeSet<&'a str>,
    patterns: BTreeSet<&'a str>,
    /// Whether `first_match` may allow further topics.
    has_ordered_rules: bool,
}

impl<'a> Filters<'a> {
    fn of(roles: &'a [RoleDocument], action: ActionsName) -> Self {
        let includes =
            |named: Option<ActionsName>| named.is_some_and(|one| one == action || one == ActionsName::Both);
        let mut filters = Self::default();
        for role in roles {
            for rule in &role.rules {
                filters.allowed.extend(includes(rule.allow).then_some(rule.topic.as_str()));
                filters.denied.extend(includes(rule.deny).then_some(rule.topic.as_str()));
            }
            let patterns = if action == ActionsName::Publish {
                &role.patterns.publish
            } else {
                &role.patterns.subscribe
            };
            filters.patterns.extend(patterns.iter().map(String::as_str));
            filters.has_ordered_rules |= !role.first_match.is_empty();
        }
        filters
    }

    /// The filters and patterns whose topics were allowed, and are not in `new`.
    fn lost_in(&self, new: &Self) -> Vec<&'a str> {
        let is_within = |wider: &BTreeSet<&str>, filter: &str| wider.iter().any(|one| covers(one, filter));
        let is_effective = |filter: &&str| !is_within(&self.denied, filter);
        let unallowed = self.allowed.iter().copied().filter(|filter| !new.allowed.contains(filter));
        let unallowed = unallowed.filter(|filter| !is_within(&new.allowed, filter));
        let unmatched = self.patterns.iter().copied().filter(|pattern| !new.patterns.contains(pattern));
        let denied = new.denied.difference(&self.denied).copied().filter(|filter| self.may_allow(filter));
        unallowed.chain(denied).filter(is_effective).chain(unmatched).collect()
    }

    /// Whether the roles may allow a topic of this filter.
    fn may_allow(&self, filter: &str) -> bool {
        let filter = with_wildcards(filter);
        self.has_ordered_rules
            || !self.patterns.is_empty()
            || self.allowed.iter().any(|allowed| overlaps(&with_wildcards(allowed), &filter))
    }
}

/// A level with a placeholder can have any value.
fn with_wildcards(filter: &str) -> String {
    let levels = filter.split('/').map(|level| if level.contains("${") { "+" } else { level });
    levels.collect::<Vec<_>>().join("/")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn lost(old: Value, new: Value) -> Vec<String> {
        let role = |rules| [serde_json::from_value(json!({ "rules": rules })).unwrap()];
        losses(&role(old), &role(new))
    }

    #[test]
    fn a_role_loses_what_no_rule_covers_any_more_and_what_a_new_rule_denies() {
        let own = json!({ "allow": "both", "topic": "plant/${user}/#" });
        let wider = json!({ "allow": "both", "topic": "plant/#" });
        let reading = json!({ "allow": "subscribe", "topic": "plant/#" });
        let main = json!({ "deny": "subscribe", "topic": "plant/main/a" });
        let elsewhere = json!({ "deny": "both", "topic": "office/#" });
        assert!(lost(json!([own]), json!([wider, elsewhere])).is_empty());
        assert!(lost(json!([own, main]), json!([own])).is_empty());
        assert_eq!(lost(json!([own]), json!([reading])), ["the permission to publish to plant/${user}/#"]);
        assert_eq!(lost(json!([own]), json!([own, main])), ["the permission to receive plant/main/a"]);
    }
}
