//! Roles and blocks that the cluster stores, as JSON documents and as they are applied.

use std::collections::HashMap;
use std::sync::Arc;

use foldhash::fast::RandomState;
use holdfast_node_base::limits::ClientLimits;
use holdfast_node_base::topic::is_filter;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::action::{Action, Actions};
use crate::blocks::Blocks;
use crate::document::StoredDocument;
use crate::patterns::{PatternFault, Patterns, filter_of};
use crate::placeholders::{has_escapes, other_reading, translate, unescape};
use crate::provider::{CertificateRule, ClusterSecret, Provider, Secrets};
use crate::quotas::Quotas;
use crate::role::{FilterVerdict, Role, Rule, Verdict, decide, decide_filter};
use crate::template::{Marks, Names, Template, UnusableName};

/// Role of clients without a name, if it exists.
pub const ANONYMOUS_ROLE: &str = "anonymous";
/// Placeholders of stored rules.
const MARKS: Marks<'_> = Marks { client_id: "${client_id}", user: "${user}", common_name: Some("${cn}") };
/// Rules of one role.
const RULES_MAX: usize = 10_000;

/// A role, as the admin API takes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Role)]
pub struct RoleDocument {
    /// The rules.
    #[serde(default)]
    pub rules: Vec<RuleDocument>,
    /// Regular expressions that allow more.
    #[serde(default, skip_serializing_if = "PatternsDocument::is_empty")]
    pub patterns: PatternsDocument,
    /// What happens to a subscription of which a part is allowed.
    #[serde(default)]
    pub partial: Partial,
    /// Rate limits of each client with the role.
    #[serde(default, skip_serializing_if = "ClientLimits::is_empty")]
    pub limits: ClientLimits,
    /// Limits of the state that its clients keep.
    #[serde(default, skip_serializing_if = "Quotas::is_empty")]
    pub quotas: Quotas,
}

/// A rule: either `allow` or `deny` is there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Rule)]
pub struct RuleDocument {
    /// What it allows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow: Option<ActionsName>,
    /// What it denies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deny: Option<ActionsName>,
    /// Topic Filter, which may contain placeholders.
    pub topic: String,
    /// Whether `${$}` and `${%}` in the topic stand for `$` and `%`. The node sets it when the role is saved.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub escapes: bool,
}

/// Actions of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ActionsName {
    /// PUBLISH.
    Publish,
    /// SUBSCRIBE and the delivery of messages.
    Subscribe,
    /// Both.
    Both,
}

/// What happens to a subscription of which only a part is allowed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Partial {
    /// It is refused.
    #[default]
    Refuse,
    /// It is granted, and each message is checked.
    Filter,
}

/// Regular expressions for whole topics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PatternsDocument {
    /// Topics that may be published to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub publish: Vec<String>,
    /// Topics and Topic Filters that may be subscribed to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub subscribe: Vec<String>,
}

/// Why a role is refused.
#[derive(Debug, thiserror::Error)]
pub enum RoleFault {
    /// A rule allows and denies, or neither.
    #[error("rule {0} needs either `allow` or `deny`")]
    Effect(usize),
    /// A rule has no valid Topic Filter.
    #[error("rule {0}: \"{1}\" is no Topic Filter")]
    Filter(usize, String),
    /// A rule has an unknown placeholder.
    #[error(
        "rule {0}: {1} is no placeholder; use ${{user}}, ${{client_id}} or ${{cn}}, or ${{$}} for a literal $"
    )]
    Placeholder(usize, String),
    /// A quota is too high.
    #[error("quotas.retained_messages may be {} at most", Quotas::RETAINED_MESSAGES_MAX)]
    Quota,
    /// There are too many rules.
    #[error("a role may have {RULES_MAX} rules")]
    TooMany,
    /// A pattern cannot be used.
    #[error(transparent)]
    Pattern(#[from] PatternFault),
}

/// A role, ready to decide.
#[derive(Debug, Default)]
pub struct StoredRole {
    /// Version of its row; 0: it has none.
    version: u64,
    role: Role,
    /// Rules with placeholders.
    templates: Vec<Template>,
    /// What its `deny` rules may also mean. They do not concern a client that lacks a name in them.
    other_readings: Vec<Template>,
    /// Whether a rule has text that looks like a placeholder.
    is_ambiguous: bool,
    quotas: Quotas,
    grants_parts: bool,
    limits: ClientLimits,
    /// The JSON document, if a provider has given the rules to one client.
    text: Box<str>,
}

impl RoleDocument {
    /// The role as it is saved: with the placeholders of other brokers translated.
    #[doc(hidden)]
    pub fn translated(mut self) -> Result<Self, RoleFault> {
        for (number, rule) in (1..).zip(&mut self.rules) {
            rule.topic = translate(&rule.topic)
                .map_err(|unknown| RoleFault::Placeholder(number, unknown.to_owned()))?;
            rule.escapes = has_escapes(&rule.topic);
        }
        Ok(self)
    }

    fn of_rule(rule: RuleDocument) -> Self {
        Self { rules: vec![rule], ..Self::default() }
    }
}

impl PatternsDocument {
    fn is_empty(&self) -> bool {
        self.publish.is_empty() && self.subscribe.is_empty()
    }
}

impl RuleDocument {
    fn rule(&self, number: usize) -> Result<Rule, RoleFault> {
        let (allows, actions) = match (self.allow, self.deny) {
            (Some(actions), None) => (true, actions),
            (None, Some(actions)) => (false, actions),
            _ => return Err(RoleFault::Effect(number)),
        };
        let actions = match actions {
            ActionsName::Publish => Actions::Only(Action::Publish),
            ActionsName::Subscribe => Actions::Only(Action::Subscribe),
            ActionsName::Both => Actions::Both,
        };
        if !is_filter(&self.topic) {
            return Err(RoleFault::Filter(number, self.topic.clone()));
        }
        Ok(Rule { allows, actions, filter: self.topic.as_str().into() })
    }
}

impl StoredRole {
    /// Prepares a role.
    ///
    /// # Errors
    /// [`RoleFault`]: the role must not be saved.
    pub fn new(document: &RoleDocument, version: u64) -> Result<Self, RoleFault> {
        if document.rules.len() > RULES_MAX {
            return Err(RoleFault::TooMany);
        }
        if document.quotas.retained_messages > Some(Quotas::RETAINED_MESSAGES_MAX) {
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
        Ok(Self {
            version,
            role,
            templates,
            other_readings,
            is_ambiguous,
            quotas: document.quotas,
            grants_parts,
            limits,
            text: Box::default(),
        })
    }

    /// The rules that a provider has given to one client.
    ///
    /// # Errors
    /// [`RoleFault`]: the client must be refused.
    pub fn of_client(document: &RoleDocument) -> Result<Self, RoleFault> {
        let text = serde_json::to_string(document).expect("it has no maps").into();
        Ok(Self { text, ..Self::new(document, 0)? })
    }

    /// The rules of [`StoredRole::text`]. Damaged ones deny everything.
    pub fn from_text(text: &str) -> Self {
        Self { text: text.into(), ..Self::from_row(0, text) }
    }

    /// The JSON document of [`StoredRole::of_client`]; empty for a role of the cluster.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// A role from its stored row. One that cannot be read denies everything, because a deny rule of it may be missing.
    fn from_row(version: u64, document: &str) -> Self {
        let parsed = serde_json::from_str::<RoleDocument>(document).ok();
        parsed.and_then(|document| Self::new(&document, version).ok()).unwrap_or_else(|| {
            let rule = |filter: &str| Rule { allows: false, actions: Actions::Both, filter: filter.into() };
            let role = Role::new(
                ["#", "$SYS/#", "$events/#", "$dead_letter/#", "$integration/#"].map(rule).into(),
                Patterns::default(),
            );
            Self { version, role, ..Self::default() }
        })
    }
}

/// Adds a rule to `templates` if it has placeholders, and else to `rules`.
fn compile(rule: Rule, escapes: bool, rules: &mut Vec<Rule>, templates: &mut Vec<Template>) {
    match Template::parse(&rule, MARKS) {
        Some(template) if escapes => templates.push_mut(template).unescape(),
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
}

impl ClientRoles {
    /// Fills in the names of a client.
    ///
    /// # Errors
    /// [`UnusableName`]: a rule names what the client does not have, or what cannot be part of a topic.
    pub(crate) fn new(roles: Box<[Arc<StoredRole>]>, names: Names<'_>) -> Result<Self, UnusableName> {
        let templates = roles.iter().flat_map(|role| &role.templates);
        let filled = templates.map(|template| template.fill(names)?.ok_or(UnusableName));
        let others = roles.iter().flat_map(|role| &role.other_readings);
        let filled = filled
            .chain(others.filter_map(|template| template.fill(names).transpose()))
            .collect::<Result<_, _>>()?;
        Ok(Self { roles, filled })
    }

    pub(crate) fn decide(&self, action: Action, topic: &str) -> Verdict {
        let by_roles = self.roles.iter().map(|role| role.role.decide(action, topic)).max();
        by_roles.unwrap_or_default().max(decide(&self.filled, action, topic))
    }

    pub(crate) fn decide_filter(&self, filter: &str) -> FilterVerdict {
        let by_roles = self.roles.iter().map(|role| role.role.decide_filter(filter));
        by_roles.fold(decide_filter(&self.filled, filter), FilterVerdict::and)
    }

    /// The limits that any of the roles sets.
    pub(crate) fn limits(&self) -> ClientLimits {
        let roles = self.roles.iter().filter(|role| !role.limits.is_empty());
        roles.fold(ClientLimits::default(), |all, role| all.and(&role.limits))
    }

    pub(crate) fn quotas(&self) -> Quotas {
        self.roles.iter().fold(Quotas::default(), |all, role| all.and(role.quotas))
    }

    pub(crate) fn grants_parts(&self) -> bool {
        self.roles.iter().any(|role| role.grants_parts)
    }
}

/// Everything about access that the cluster stores and that each node needs for each client.
#[derive(Clone, Debug, Default)]
pub struct Stored {
    roles: HashMap<Box<str>, Arc<StoredRole>, RandomState>,
    /// All authentication providers in their order, also those that are switched off.
    providers: Vec<Arc<Provider>>,
    /// Certificate rules in their order.
    certificate_rules: Vec<Arc<CertificateRule>>,
    /// Key of the cluster for salts.
    pub secret: ClusterSecret,
    blocks: Blocks,
    /// Credentials are or were stored, so clients may authenticate by them.
    has_credentials: bool,
}

impl Stored {
    /// Replaces the roles. Those that have not changed are kept as they are.
    pub fn set_roles<'a>(&mut self, rows: impl Iterator<Item = StoredDocument<'a>>) {
        let new = rows.map(|row| {
            let old = self.roles.get(row.name).filter(|role| role.version == row.version);
            let role = old.map_or_else(|| StoredRole::from_row(row.version, row.document).into(), Arc::clone);
            (row.name.into(), role)
        });
        self.roles = new.collect();
    }

    /// Replaces the authentication providers. Those that have not changed are kept as they are.
    pub fn set_providers<'a>(&mut self, rows: impl Iterator<Item = StoredDocument<'a>>, secrets: &Secrets) {
        let new = rows.map(|StoredDocument { name, version, document }| {
            let is_same = |old: &&Arc<Provider>| **old.name() == *name && old.is_current(version, secrets);
            let old = self.providers.iter().find(is_same).map(Arc::clone);
            old.unwrap_or_else(|| {
                let new = Provider::from_row(name, version, document, secrets);
                self.providers.iter().for_each(|old| new.keep_keys_of(old));
                new.into()
            })
        });
        let mut new: Vec<_> = new.collect();
        new.sort_by(|one, other| one.order().cmp(&other.order()));
        self.providers = new;
    }

    /// Replaces the certificate rules. One that cannot be read admits nobody.
    pub fn set_certificate_rules<'a>(&mut self, rows: impl Iterator<Item = StoredDocument<'a>>) {
        let new = rows.filter_map(|row| CertificateRule::from_row(row.name, row.version, row.document));
        let mut new: Vec<_> = new.map(Arc::new).collect();
        new.sort_by(|one, other| one.order().cmp(&other.order()));
        self.certificate_rules = new;
    }

    /// Replaces the blocks.
    pub fn set_blocks<'a>(&mut self, rows: impl Iterator<Item = StoredDocument<'a>>) {
        self.blocks = Blocks::new(rows, &self.blocks);
    }

    /// Notes whether credentials are or were stored.
    pub fn set_has_credentials(&mut self, has_credentials: bool) {
        self.has_credentials = has_credentials;
    }

    /// The blocked clients.
    pub fn blocks(&self) -> &Blocks {
        &self.blocks
    }

    /// Whether nothing is stored that concerns clients.
    pub fn is_empty(&self) -> bool {
        self.roles.is_empty() && self.blocks.is_empty() && !self.authenticates()
    }

    /// Whether clients authenticate by what is stored.
    pub(crate) fn authenticates(&self) -> bool {
        self.has_credentials || !self.providers.is_empty()
    }

    /// The providers that are asked, in their order. If none is stored, passwords of stored credentials are verified.
    pub(crate) fn asked_providers(&self) -> Arc<[Arc<Provider>]> {
        if self.providers.is_empty() && self.has_credentials {
            return [Arc::new(Provider::stored_passwords())].into();
        }
        self.providers.iter().filter(|provider| provider.is_enabled()).map(Arc::clone).collect()
    }

    /// The certificate rules in their order.
    pub(crate) fn certificate_rules(&self) -> &[Arc<CertificateRule>] {
        &self.certificate_rules
    }

    /// The roles with these names. One that does not exist gives no rights.
    pub(crate) fn roles(&self, names: &[Box<str>]) -> Box<[Arc<StoredRole>]> {
        names.iter().filter_map(|name| self.roles.get(name)).map(Arc::clone).collect()
    }

    /// The role with this name.
    pub(crate) fn role(&self, name: &str) -> Option<&Arc<StoredRole>> {
        self.roles.get(name)
    }

    pub(crate) fn ambiguous_roles(&self) -> impl Iterator<Item = &str> {
        self.roles.iter().filter(|(_, role)| role.is_ambiguous).map(|(name, _)| &**name)
    }
}

/// A decision, and the role and rule that have decided.
#[derive(Debug)]
pub struct Explanation {
    /// Whether the action is allowed.
    pub allowed: bool,
    /// Name of the role, and the rule; no rule: one of the role's patterns. `None`: nothing matches.
    pub by: Option<(Box<str>, Option<RuleDocument>)>,
}

/// Decides about one topic as a client with these roles would see it, and names the rule: the first that denies, else the first
/// that allows.
///
/// # Errors
/// [`ExplainFault`] if a rule cannot be used, or names what the client does not have.
pub fn explain(
    roles: &[(Box<str>, RoleDocument)],
    client: Names<'_>,
    action: Action,
    topic: &str,
) -> Result<Explanation, ExplainFault> {
    let mut allowing = None;
    for (name, role) in roles {
        let single = role.rules.iter().map(|rule| (Some(rule), RoleDocument::of_rule(rule.clone())));
        let patterns = RoleDocument { rules: Vec::new(), ..role.clone() };
        for (rule, part) in single.chain([(None, patterns)]) {
            let decides = ClientRoles::new([Arc::new(StoredRole::new(&part, 0)?)].into(), client)?;
            let by = || Some((name.clone(), rule.cloned()));
            match decides.decide(action, topic) {
                Verdict::Denied => return Ok(Explanation { allowed: false, by: by() }),
                Verdict::Allowed if allowing.is_none() => allowing = by(),
                _ => {}
            }
        }
    }
    Ok(Explanation { allowed: allowing.is_some(), by: allowing })
}

/// Reason why there is no explanation.
#[derive(Debug, thiserror::Error)]
pub enum ExplainFault {
    /// A role cannot be used.
    #[error(transparent)]
    Role(#[from] RoleFault),
    /// The client would be refused.
    #[error("a client with these names is refused: {0}")]
    Name(#[from] UnusableName),
}
