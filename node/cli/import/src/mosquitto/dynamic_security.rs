//! `dynamic-security.json`. A client gets its own roles, then those of its groups, then one with the defaults.
//!
//! Roles and groups are in the order of their priorities, the highest first, and then of their names.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};

use holdfast_node_access::first_match::{Comparison, FirstMatchRule, Permission};
use holdfast_node_access::{ANONYMOUS_ROLE, Credential, CredentialId};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use crate::patterns::literal;
use crate::plan::{AccessPlan, User, check_role, role_of};
use crate::report::{Outcome, Place, Report};
use crate::source::Source;

/// With more roles than this, those of a single client are stored with it.
const ROLES_KEPT_MAX: usize = 1_000;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct Document<'a> {
    #[serde(rename = "defaultACLAccess")]
    defaults: Defaults,
    #[serde(borrow)]
    clients: Vec<&'a RawValue>,
    groups: Vec<&'a RawValue>,
    roles: Vec<&'a RawValue>,
    anonymous_group: Option<String>,
    change_index: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct Defaults {
    publish_client_send: bool,
    publish_client_receive: bool,
    subscribe: bool,
    unsubscribe: bool,
}

/// A reference to a role or a member.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Link {
    #[serde(alias = "rolename", alias = "username")]
    name: String,
    priority: Option<i64>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Client {
    username: String,
    clientid: Option<Box<str>>,
    disabled: bool,
    encoded_password: Option<String>,
    password: Option<String>,
    salt: String,
    iterations: u32,
    roles: Vec<Link>,
    /// Mosquitto reads the members only from the groups.
    groups: Vec<IgnoredAny>,
    #[serde(alias = "textName")]
    textname: Option<String>,
    #[serde(alias = "textDescription")]
    textdescription: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Group {
    groupname: String,
    roles: Vec<Link>,
    clients: Vec<Link>,
    #[serde(rename = "textname", alias = "textName")]
    _name: IgnoredAny,
    #[serde(rename = "textdescription", alias = "textDescription")]
    _description: IgnoredAny,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Role<'a> {
    rolename: String,
    #[serde(borrow)]
    acls: Vec<&'a RawValue>,
    allowwildcardsubs: Option<bool>,
    #[serde(rename = "textname", alias = "textName")]
    _name: IgnoredAny,
    #[serde(rename = "textdescription", alias = "textDescription")]
    _description: IgnoredAny,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Acl {
    acltype: String,
    topic: String,
    #[serde(default)]
    priority: i64,
    #[serde(default)]
    allow: bool,
}

impl Link {
    fn rank(&self) -> Reverse<i64> {
        Reverse(self.priority.unwrap_or(-1))
    }
}

fn in_order(links: &[Link]) -> Vec<&str> {
    let mut ranked = Vec::from_iter(links.iter().map(|link| (link.rank(), &*link.name)));
    ranked.sort_unstable();
    ranked.into_iter().map(|(_, name)| name).collect()
}

impl Acl {
    /// `has_placeholders`: the file is of mosquitto 2.1, where `%c` and `%u` are no text.
    fn translate(&self, place: &Place, has_placeholders: bool, report: &mut Report) -> Vec<FirstMatchRule> {
        let (permission, compare) = match &*self.acltype.to_lowercase() {
            "publishclientsend" => (Permission::Publish, Comparison::Filter),
            "publishclientreceive" => (Permission::Receive, Comparison::Filter),
            "subscribeliteral" => (Permission::Subscribe, Comparison::Exact),
            "subscribepattern" if has_placeholders => (Permission::Subscribe, Comparison::Filter),
            "subscribepattern" => (Permission::Subscribe, Comparison::Levels),
            "unsubscribeliteral" | "unsubscribepattern" => {
                if !self.allow {
                    report.add(
                        place,
                        Outcome::NeedsConsent,
                        "a rule that denies UNSUBSCRIBE: every client may end its subscriptions",
                    );
                }
                return Vec::new();
            }
            other => {
                report.error(place, format!("{other:?} is not a known acltype"));
                return Vec::new();
            }
        };
        let text = literal(&self.topic);
        let filled = Vec::from_iter(text.split('/').map(|level| match level {
            "%c" => "${client_id}",
            "%u" => "${user}",
            level => level,
        }))
        .join("/");
        let topics = if filled == text || compare == Comparison::Exact {
            vec![text]
        } else if has_placeholders {
            vec![filled]
        } else {
            report.note(
                place,
                "mosquitto 2.0 has written this file, so %c and %u are literal text; a deny rule matches both the literal text and the client id or user name",
            );
            [text].into_iter().chain((!self.allow).then_some(filled)).collect()
        };
        let rule = |topic| FirstMatchRule {
            compare,
            with_share: permission == Permission::Subscribe,
            ..FirstMatchRule::new(self.allow, &[permission], Some(topic))
        };
        let role = role_of(topics.into_iter().map(rule).collect());
        report.ok(place, check_role(&role)).map(|()| role.first_match).unwrap_or_default()
    }
}

/// Keeps one rule of each type and topic. Versions of mosquitto read different ones, so it is the one that allows least.
fn without_repeats(acls: Vec<(Place, Acl)>, report: &mut Report) -> Vec<(Place, Acl)> {
    let effects =
        HashSet::<_>::from_iter(acls.iter().map(|(_, acl)| (acl.acltype.to_lowercase(), acl.allow)));
    let strictness =
        |acl: &Acl| (!acl.allow, if acl.allow { acl.priority.saturating_neg() } else { acl.priority });
    let mut kept: Vec<(Place, Acl)> = Vec::new();
    let mut indices = HashMap::new();
    for (place, acl) in acls {
        let kind = acl.acltype.to_lowercase();
        let at = *indices.entry((kind.clone(), acl.topic.clone())).or_insert(kept.len());
        let Some((_, first)) = kept.get(at) else {
            kept.push((place, acl));
            continue;
        };
        // A priority matters only against a rule with the opposite effect.
        if strictness(first) != strictness(&acl) && effects.contains(&(kind, !acl.allow)) {
            let text = "the role has two different rules with this type and topic; the stricter one is taken";
            report.add(&place, Outcome::NeedsConsent, text);
        } else {
            report.add(&place, Outcome::NotNeeded, "the role has this rule twice");
        }
        if strictness(&acl) > strictness(first) {
            kept[at] = (place, acl);
        }
    }
    kept
}

impl Role<'_> {
    fn rules(&self, source: &Source, has_placeholders: bool, report: &mut Report) -> Vec<FirstMatchRule> {
        let mut acls = without_repeats(source.items::<Acl>(&self.acls, report), report);
        acls.sort_by_key(|(_, acl)| {
            (!acl.acltype.eq_ignore_ascii_case("subscribeLiteral"), Reverse(acl.priority))
        });
        let no_wildcards = FirstMatchRule {
            compare: Comparison::Wildcards,
            ..FirstMatchRule::new(false, &[Permission::Subscribe], None)
        };
        let rules = acls.iter().flat_map(|(place, acl)| acl.translate(place, has_placeholders, report));
        (self.allowwildcardsubs == Some(false)).then_some(no_wildcards).into_iter().chain(rules).collect()
    }
}

impl Defaults {
    fn rules(&self, place: &Place, report: &mut Report) -> Vec<FirstMatchRule> {
        if !self.unsubscribe {
            report.add(
                place,
                Outcome::NeedsConsent,
                "defaultACLAccess denies UNSUBSCRIBE: every client may end its subscriptions",
            );
        }
        let all = [
            (self.publish_client_send, Permission::Publish),
            (self.subscribe, Permission::Subscribe),
            (self.publish_client_receive, Permission::Receive),
        ];
        let allowed = all.into_iter().filter(|(allows, _)| *allows);
        // The position keeps them behind roles that a user gets later.
        allowed
            .map(|(_, permission)| FirstMatchRule {
                position: 1,
                ..FirstMatchRule::new(true, &[permission], None)
            })
            .collect()
    }
}

impl Client {
    fn user(&self, place: &Place, report: &mut Report) -> User {
        let password = self
            .encoded_password
            .clone()
            .or_else(|| Some(format!("$7${}${}${}", self.iterations, self.salt, self.password.as_ref()?)));
        if password.is_none() {
            report.note(place, format!("the user {:?} has no password, and cannot connect", self.username));
        }
        let note = Vec::from_iter(
            [&self.textname, &self.textdescription]
                .into_iter()
                .flatten()
                .filter(|text| !text.is_empty())
                .cloned(),
        )
        .join(": ");
        let credential = Credential {
            password,
            note,
            disabled: self.disabled,
            client_ids: self.clientid.iter().cloned().collect(),
            ..Credential::default()
        };
        User::new(place.clone(), CredentialId::of_user(&self.username), credential)
    }
}

/// The rules of the roles, by name.
type Roles<'a> = BTreeMap<&'a str, (&'a Place, Vec<FirstMatchRule>)>;

/// The names of the roles of each client, in their order.
fn chains<'a>(
    clients: &'a [(Place, Client)],
    groups: &'a [(Place, Group)],
    roles: &Roles<'_>,
    report: &mut Report,
) -> Vec<Vec<&'a str>> {
    let mut memberships: HashMap<&str, Vec<_>> = HashMap::new();
    for (_, group) in groups {
        group.clients.iter().for_each(|member| {
            memberships.entry(&member.name).or_default().push((
                member.rank(),
                &group.groupname,
                in_order(&group.roles),
            ))
        });
    }
    let chains = clients.iter().map(|(place, client)| {
        let (mut groups, mut seen) =
            (memberships.remove(&*client.username).unwrap_or_default(), HashSet::new());
        if client.groups.len() > groups.len() {
            report.note(place, "as in mosquitto, a client is only in the groups that list it");
        }
        groups.sort_unstable();
        let names =
            in_order(&client.roles).into_iter().chain(groups.into_iter().flat_map(|(_, _, roles)| roles));
        let (known, unknown): (Vec<_>, Vec<_>) =
            names.filter(|name| seen.insert(*name)).partition(|name| roles.contains_key(name));
        unknown.iter().for_each(|name| report.note(place, format!("there is no role {name:?}")));
        known
    });
    chains.collect()
}

pub(crate) fn read(source: &Source, plan: &mut AccessPlan) {
    let (report, file) = (&mut plan.report, &source.place);
    let Some(document) = source.json::<Document<'_>>(&source.text, report) else { return };
    let (clients, groups, written) = (
        source.items::<Client>(&document.clients, report),
        source.items::<Group>(&document.groups, report),
        source.items::<Role<'_>>(&document.roles, report),
    );
    let is_of_2_1 = document.change_index.is_some()
        || written.iter().any(|(_, role)| role.allowwildcardsubs.is_some())
        || clients.iter().any(|(_, client)| client.encoded_password.is_some());
    let roles: Roles<'_> = written
        .iter()
        .map(|(place, role)| (&*role.rolename, (place, role.rules(source, is_of_2_1, report))))
        .collect();
    if roles.len() < written.len()
        || HashSet::<_>::from_iter(groups.iter().map(|(_, group)| &group.groupname)).len() < groups.len()
    {
        report.error(file, "two roles or two groups have the same name");
    }
    let (chains, defaults) =
        (chains(&clients, &groups, &roles, report), document.defaults.rules(file, report));
    report.add(
        file,
        Outcome::Taken,
        format!(
            "{} clients, {} groups and {} roles; the members of a group get its roles",
            clients.len(),
            groups.len(),
            roles.len()
        ),
    );
    let rules_of = |names: &[&str]| {
        Vec::from_iter(names.iter().filter_map(|name| roles.get(name)).flat_map(|(_, rules)| rules.clone()))
    };
    let anonymous =
        groups.iter().find(|(_, group)| Some(&group.groupname) == document.anonymous_group.as_ref());
    let anonymous = anonymous.map(|(_, group)| rules_of(&in_order(&group.roles))).unwrap_or_default();
    plan.add_role(file, ANONYMOUS_ROLE.to_owned(), role_of([anonymous, defaults.clone()].concat()));
    let defaults = plan.add_role(file, "mosquitto-defaults".to_owned(), role_of(defaults));
    let mut counts: HashMap<&str, usize> = HashMap::new();
    chains.iter().flatten().for_each(|name| *counts.entry(name).or_default() += 1);
    let is_own = |name: &&str| roles.len() > ROLES_KEPT_MAX && counts.get(name) == Some(&1);
    // No name of the file may become that of a role which the node or another import writes.
    let stored_name = |name: &str| format!("dynsec:{name}");
    for (name, (place, rules)) in roles.iter().filter(|(name, _)| !is_own(name)) {
        plan.add_role(place, stored_name(name), role_of(rules.clone()));
    }
    for ((place, client), chain) in clients.iter().zip(&chains) {
        let (own, shared) = chain.split_at(chain.iter().rposition(is_own).map_or(0, |last| last + 1));
        let mut user = client.user(place, &mut plan.report);
        user.credential.rules = (!own.is_empty()).then(|| role_of(rules_of(own)).into());
        user.credential.roles =
            shared.iter().map(|name| stored_name(name).into()).chain([defaults.clone()]).collect();
        plan.add_user(user);
    }
}
