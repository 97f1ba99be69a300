//! The permissions that changed roles and users lose or gain. Absent clients are meant too, so the documents decide.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_node_access::{ANONYMOUS_ROLE, ActionsName, Credential, Policy, RoleDocument};
use holdfast_node_api::format::{counted, listed};
use holdfast_node_api::resources::ResourceKind;
use holdfast_node_base::topic::{covers, overlaps};
use holdfast_node_state::access::AccessKind;

use super::change::{Change, ChangedUser};
use super::report::Report;
use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// Returns whether the holders of a role may lose something.
pub(super) fn of_roles(change: &Change, before: &Policy, report: &mut Report) -> bool {
    let mut is_narrowed = false;
    for row in change.of_kind(ResourceKind::Roles) {
        let [old, new] = [row.before::<RoleDocument>(), row.after()];
        let is_new_anonymous = old.is_none() && row.name() == ANONYMOUS_ROLE;
        // Only its holders tell what they lose with a removed role. Without the role `anonymous` all may have been allowed.
        is_narrowed |= new.is_none() || is_new_anonymous;
        // Nobody has a new role yet, except for anonymous clients. Until there are users, those may do everything anyway.
        let has_holders = old.is_some() || is_new_anonymous && before.has_users();
        let gains = gains(&beside_any_role(old.clone()), &beside_any_role(new.clone()));
        if (report.is_apply || new.is_none()) && has_holders && !gains.is_empty() {
            report.side_effect(format!("gives those with the {} {}", row.label(), listed(&gains)));
        }
        let Some((old, new)) = old.zip(new) else { continue };
        for role in new.replaceable_sessions.iter().filter(|role| !old.replaceable_sessions.contains(role)) {
            let sessions = format!("offline sessions of the {}", row.label());
            report.side_effect_of_apply(format!("lets users with the role {role} end {sessions}"));
        }
        let losses = losses(&[old], &[new]);
        if !losses.is_empty() {
            is_narrowed = true;
            report.effect(format!("takes from the {} {}", row.label(), listed(&losses)));
        }
    }
    is_narrowed
}

/// The roles of a client that has another one too. That may allow whatever this one denies.
fn beside_any_role(role: Option<RoleDocument>) -> [RoleDocument; 2] {
    let mut other = RoleDocument::default();
    other.patterns.publish.push(".*".to_owned());
    other.patterns.subscribe.push(".*".to_owned());
    [role.unwrap_or_default(), other]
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
                stored.insert(role, api.document(AccessKind::Role, role).await?);
            }
        }
        let before = |role: &str| stored.get(role).cloned().flatten();
        let after = |role: &str| match change.of_kind(ResourceKind::Roles).find(|row| row.name() == role) {
            Some(row) => row.after(),
            None => before(role),
        };
        let [old, new] = [documents(old, before), documents(new, after)];
        let names = named_users(&Vec::from_iter(users.iter().map(|(name, ..)| *name)));
        let gains = gains(&old, &new);
        if report.is_apply && !gains.is_empty() {
            report.side_effect(format!("gives {names} {}", listed(&gains)));
        }
        let losses = losses(&old, &new);
        if !losses.is_empty() {
            is_narrowed = true;
            report.effect(format!("takes from {names} {}", listed(&losses)));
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
    let is_moved = mount_points(old) != mount_points(new);
    let sessions = is_moved.then(|| "the sessions under the present mount point".to_owned());
    let ordered = first_match_allows_more(old, new).then(|| "what `first_match` no longer allows".to_owned());
    sessions.into_iter().chain(permissions_only_of(old, new)).chain(ordered).collect()
}

/// What it gains.
fn gains(old: &[RoleDocument], new: &[RoleDocument]) -> Vec<String> {
    let is_unmounted = !mount_points(old).is_subset(&mount_points(new));
    let topics = is_unmounted.then(|| "topics outside the present mount point".to_owned());
    let ordered = first_match_allows_more(new, old).then(|| "what `first_match` now allows".to_owned());
    permissions_only_of(new, old).into_iter().chain(topics).chain(ordered).collect()
}

/// The permissions that `roles` give, and `others` do not.
fn permissions_only_of(roles: &[RoleDocument], others: &[RoleDocument]) -> Vec<String> {
    let mut found = Vec::new();
    for (action, verb) in [(ActionsName::Publish, "publish to"), (ActionsName::Subscribe, "receive")] {
        let filters = Filters::of(roles, action).lost_in(&Filters::of(others, action));
        found.extend(filters.into_iter().map(|filter| format!("the permission to {verb} {filter}")));
    }
    let only_has = |has: fn(&RoleDocument) -> bool| roles.iter().any(has) && !others.iter().any(has);
    found.extend(only_has(|role| role.replay).then(|| "the permission to replay".to_owned()));
    let reads_groups = only_has(|role| role.kafka_groups.is_some());
    found.extend(reads_groups.then(|| "the permission to describe all Kafka groups".to_owned()));
    found
}

fn mount_points(roles: &[RoleDocument]) -> BTreeSet<&str> {
    roles.iter().filter_map(|role| role.mount_point.as_deref()).collect()
}

/// Whether the rules of `first_match` of `roles` may allow what those of `others` do not.
fn first_match_allows_more(roles: &[RoleDocument], others: &[RoleDocument]) -> bool {
    let [own, other] =
        [roles, others].map(|all| Vec::from_iter(all.iter().flat_map(|role| &role.first_match)));
    let common = own.iter().zip(&other).take_while(|(one, other)| one == other).count();
    own[common..].iter().any(|rule| !rule.allow.is_empty())
        || other[common..].iter().any(|rule| !rule.deny.is_empty())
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
            let is_publish = action == ActionsName::Publish;
            let patterns = if is_publish { &role.patterns.publish } else { &role.patterns.subscribe };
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
