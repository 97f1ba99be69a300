//! Roles that are ready to decide, and those of one client.

use std::net::IpAddr;
use std::sync::Arc;

use holdfast_node_base::limits::ClientLimits;

use crate::action::{Action, Actions};
use crate::first_match::{Asked, FirstMatch, PreparedRule};
use crate::mount_point::MountPoint;
use crate::ordered::OrderedRules;
use crate::patterns::{Patterns, filter_of};
use crate::placeholders::{other_reading, unescape};
use crate::quotas::Quotas;
use crate::role::{FilterVerdict, Role, Rule, Verdict, decide, decide_filter};
use crate::role_document::{Partial, PatternsDocument, RULES_MAX, RoleDocument, RoleFault};
use crate::template::{MARKS, Names, Template, UnusableName};

/// A role, ready to decide.
#[derive(Debug, Default)]
pub struct StoredRole {
    /// Version of its row; 0: it has none.
    pub(crate) version: u64,
    role: Role,
    /// Rules with placeholders.
    templates: Vec<Template>,
    /// What its `deny` rules may also mean. They do not concern a client that lacks a name in them.
    other_readings: Vec<Template>,
    /// Whether a rule has text that looks like a placeholder.
    pub(crate) is_ambiguous: bool,
    /// Whether its row cannot be read. Then it denies everything.
    is_damaged: bool,
    /// Rules of a provider for one client, of which the first that matches decides.
    pub(crate) ordered: Option<OrderedRules>,
    pub(crate) first_match: Vec<Arc<PreparedRule>>,
    pub(crate) mount_point: Option<MountPoint>,
    quotas: Quotas,
    allows_replay: bool,
    reads_kafka_groups: bool,
    acknowledges_refused_3x: bool,
    /// The roles whose users may end the offline sessions of its users.
    pub(crate) replaceable_sessions: Box<[Box<str>]>,
    grants_parts: bool,
    limits: ClientLimits,
    /// The JSON document, if a provider has given the rules to one client.
    text: Box<str>,
}

impl StoredRole {
    /// Prepares a role.
    ///
    /// # Errors
    /// [`RoleFault`]: the role must not be saved.
    pub fn new(document: &RoleDocument, version: u64) -> Result<Self, RoleFault> {
        if document.rules.len() + document.first_match.len() > RULES_MAX {
            return Err(RoleFault::TooMany);
        }
        if document.quotas.retained_messages.max(document.quotas.delayed_messages)
            > Some(Quotas::RETAINED_MESSAGES_MAX)
        {
            return Err(RoleFault::Quota);
        }
        let (mut rules, mut templates) = (Vec::new(), Vec::new());
        let (mut other_readings, mut is_ambiguous) = (Vec::new(), false);
        for (number, written) in (1..).zip(&document.rules) {
            let rule = written.rule(number)?;
            let other = other_reading(&written.topic).filter(|_| !written.escapes);
            is_ambiguous |= other.is_some();
            if let Some(other) = other.filter(|_| !rule.allows) {
                compile(Rule { filter: other.into(), ..rule }, true, &mut rules, &mut other_readings);
            }
            compile(rule, written.escapes, &mut rules, &mut templates);
        }
        let PatternsDocument { publish, subscribe } = &document.patterns;
        rules.extend(subscribe.iter().filter_map(|pattern| filter_of(pattern)).map(|filter| Rule {
            allows: true,
            actions: Actions::Only(Action::Subscribe),
            filter: filter.into(),
        }));
        let patterns = Patterns::new(&texts(publish), &texts(subscribe))?;
        let grants_parts = document.partial == Partial::Filter;
        let (role, limits) = (Role::new(rules, patterns), document.limits.clone());
        let prepare = |(number, rule)| {
            PreparedRule::new(rule).map(Arc::new).map_err(|fault| RoleFault::FirstMatch(number, fault))
        };
        Ok(Self {
            version,
            role,
            first_match: (1..).zip(&document.first_match).map(prepare).collect::<Result<_, _>>()?,
            templates,
            other_readings,
            is_ambiguous,
            quotas: document.quotas,
            allows_replay: document.replay,
            reads_kafka_groups: document.kafka_groups.is_some(),
            replaceable_sessions: document.replaceable_sessions.as_slice().into(),
            acknowledges_refused_3x: document.refused_3x.is_some(),
            grants_parts,
            limits,
            mount_point: document
                .mount_point
                .as_deref()
                .map(MountPoint::parse)
                .transpose()
                .map_err(RoleFault::MountPoint)?,
            ..Self::default()
        })
    }

    /// The rules that a provider has given to one client.
    ///
    /// # Errors
    /// [`RoleFault`]: the client must be refused.
    pub(crate) fn of_client(document: &RoleDocument) -> Result<Self, RoleFault> {
        let text = serde_json::to_string(document).expect("it has no maps").into();
        Ok(Self { text, ..Self::new(document, 0)? })
    }

    /// The rules of [`StoredRole::text`]. Damaged ones deny everything.
    pub fn from_text(text: &str) -> Self {
        match serde_json::from_str(text) {
            Ok(ordered) => Self { text: text.into(), ordered: Some(ordered), ..Self::default() },
            Err(_) => Self { text: text.into(), ..Self::from_row(0, text) },
        }
    }

    /// The JSON document of [`StoredRole::of_client`]; empty for a role of the cluster.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// A role from its stored row. One that cannot be read denies everything, because a deny rule of it may be missing.
    pub(crate) fn from_row(version: u64, document: &str) -> Self {
        let parsed = serde_json::from_str::<RoleDocument>(document).ok();
        parsed.and_then(|document| Self::new(&document, version).ok()).unwrap_or_else(|| Self {
            version,
            is_damaged: true,
            ..Self::default()
        })
    }

    fn decide(&self, action: Action, topic: &str) -> Verdict {
        match &self.ordered {
            _ if self.is_damaged => Verdict::Denied,
            Some(ordered) => ordered.decide(action, topic, None),
            None => self.role.decide(action, topic),
        }
    }

    fn decide_filter(&self, filter: &str) -> FilterVerdict {
        match &self.ordered {
            _ if self.is_damaged => {
                FilterVerdict { denied: true, partly_denied: true, ..FilterVerdict::default() }
            }
            Some(ordered) => ordered.decide_filter(filter, None),
            None => self.role.decide_filter(filter),
        }
    }
}

/// Adds a rule to `templates` if it has placeholders, and else to `rules`.
fn compile(rule: Rule, escapes: bool, rules: &mut Vec<Rule>, templates: &mut Vec<Template>) {
    match Template::parse(&rule, MARKS) {
        Some(mut template) if escapes => {
            template.unescape();
            templates.push(template);
        }
        Some(template) => templates.push(template),
        None if escapes => rules.push(Rule { filter: unescape(&rule.filter), ..rule }),
        None => rules.push(rule),
    }
}

fn texts(patterns: &[String]) -> Vec<&str> {
    patterns.iter().map(String::as_str).collect()
}

/// The roles of one client, with its names filled in. A deny of any role overrides every allow.
#[derive(Debug, Default)]
pub(crate) struct ClientRoles {
    roles: Box<[Arc<StoredRole>]>,
    filled: Box<[Rule]>,
    pub(crate) first_match: FirstMatch,
}

impl ClientRoles {
    /// The filter of a rule that denies publishing to a topic.
    pub(crate) fn denying(&self, topic: &str) -> Option<&str> {
        self.roles.iter().find_map(|stored| stored.role.denying(&self.filled, topic))
    }

    /// Fills in the names of a client.
    ///
    /// # Errors
    /// [`UnusableName`]: a rule names what the client does not have.
    pub(crate) fn new(
        roles: Box<[Arc<StoredRole>]>,
        names: Names<'_>,
        address: Option<IpAddr>,
    ) -> Result<Self, UnusableName> {
        let templates = roles.iter().flat_map(|role| &role.templates);
        if templates.clone().any(|template| template.lacks_name(names)) {
            return Err(UnusableName);
        }
        let others = roles.iter().flat_map(|role| &role.other_readings);
        let filled = templates.chain(others).filter_map(|template| template.fill_safely(names)).collect();
        let first_match = FirstMatch::new(roles.iter().flat_map(|role| &role.first_match), names, address);
        Ok(Self { roles, filled, first_match })
    }

    pub(crate) fn decide<'a>(&self, action: Action, asked: impl Into<Asked<'a>>) -> Verdict {
        let asked @ Asked { topic, .. } = asked.into();
        let by_roles = self.roles.iter().map(|role| role.decide(action, topic)).max();
        by_roles
            .unwrap_or_default()
            .max(decide(&self.filled, action, topic))
            .max(self.first_match.decide(action, asked))
    }

    pub(crate) fn decide_filter(&self, asked: Asked<'_>) -> FilterVerdict {
        let filter = asked.topic;
        let by_roles = self.roles.iter().map(|role| role.decide_filter(filter));
        by_roles
            .fold(decide_filter(&self.filled, filter), FilterVerdict::and)
            .and(self.first_match.decide_filter(asked))
    }

    /// The limits that any of the roles sets.
    pub(crate) fn limits(&self) -> ClientLimits {
        let roles = self.roles.iter().filter(|role| !role.limits.is_empty());
        roles.fold(ClientLimits::default(), |all, role| all.and(&role.limits))
    }

    pub(crate) fn quotas(&self) -> Quotas {
        self.roles.iter().fold(Quotas::default(), |all, role| all.and(role.quotas))
    }

    pub(crate) fn allow_replay(&self) -> bool {
        self.roles.iter().any(|role| role.allows_replay)
    }

    pub(crate) fn reads_kafka_groups(&self) -> bool {
        self.roles.iter().any(|role| role.reads_kafka_groups)
    }

    pub(crate) fn acknowledges_refused_3x(&self) -> bool {
        self.roles.iter().any(|role| role.acknowledges_refused_3x)
    }

    /// Whether patterns allow the topics of a filter.
    pub(crate) fn patterns_cover(&self, filter: &str) -> bool {
        self.roles.iter().any(|role| role.role.patterns.cover(filter))
    }

    pub(crate) fn mount_points(&self) -> impl Iterator<Item = &MountPoint> {
        self.roles.iter().filter_map(|role| role.mount_point.as_ref())
    }

    pub(crate) fn grants_parts(&self) -> bool {
        self.roles.iter().any(|role| role.grants_parts) && !self.first_match.relies_on_filters()
    }
}
