//! Rules of which the first that matches decides, for imports from EMQX, mosquitto and TBMQ. From feature level 9 on.
//!
//! Those of a user and of all its roles form one list, whose verdict counts like that of one more role.

mod topics;
mod condition;
mod document;

use std::net::IpAddr;
use std::sync::Arc;

use crate::action::{Action, Actions};
use crate::ordered::PacketFlags;
use crate::placeholders::unescape;
use crate::role::{FilterVerdict, Rule, Verdict};
use crate::template::{MARKS, Names, Template};
use condition::Condition;
pub use document::{ClientCondition, Comparison, FirstMatchRule, Permission};
use topics::Topics;

/// A rule, ready to be filled in.
#[derive(Debug)]
pub(crate) struct PreparedRule {
    written: FirstMatchRule,
    who: Option<Condition>,
    template: Option<Template>,
    /// With sample names, if there is a template.
    topics: Arc<Topics>,
}

impl PreparedRule {
    pub(crate) fn new(written: &FirstMatchRule) -> Result<Self, String> {
        let allows = written.deny.is_empty();
        if written.allow.is_empty() == allows {
            return Err("it needs either `allow` or `deny`".to_owned());
        } else if written.compare == Comparison::Pattern && !allows {
            return Err("a pattern can only allow".to_owned());
        } else if written.qos.iter().flatten().any(|qos| *qos > 2) {
            return Err("`qos` must be a list of the values 0, 1 and 2".to_owned());
        }
        let topic = written.topic.as_deref();
        let marks = ["${user}", "${client_id}", "${cn}", "${$}", "${%}"];
        if let Some(topic) = topic.filter(|topic| {
            topic.match_indices("${").any(|(at, _)| !marks.iter().any(|mark| topic[at..].starts_with(mark)))
        }) {
            return Err(format!("{topic:?} has an unknown placeholder; use one of {}", marks.join(" ")));
        }
        let mut template = topic.and_then(|topic| {
            Template::parse(&Rule { allows, actions: Actions::Both, filter: topic.into() }, MARKS)
        });
        template.iter_mut().for_each(Template::unescape);
        let sample = template.as_ref().and_then(|template| {
            template.fill_safely(Names { user: Some("u"), client_id: "c", common_name: Some("n") })
        });
        let topics =
            Topics::new(written.compare, sample.map(|rule| rule.filter).or(topic.map(unescape)))?.into();
        Ok(Self {
            who: written.who.as_ref().map(Condition::new).transpose()?,
            written: written.clone(),
            template,
            topics,
        })
    }

    fn allows(&self) -> bool {
        self.written.deny.is_empty()
    }

    /// Its topics for a client. `None`: it does not count for this one.
    fn topics_of(&self, names: Names<'_>, address: Option<IpAddr>) -> Option<Arc<Topics>> {
        if self.who.as_ref().is_some_and(|who| !who.holds(names, address, !self.allows())) {
            return None;
        }
        let Some(template) = &self.template else { return Some(Arc::clone(&self.topics)) };
        let mut filled = template.fill_safely(names)?;
        if self.written.compare == Comparison::Pattern {
            let [user, common_name] = [names.user, names.common_name].map(|name| name.map(regex::escape));
            filled = template.fill_safely(Names {
                user: user.as_deref(),
                client_id: &regex::escape(names.client_id),
                common_name: common_name.as_deref(),
            })?;
        }
        Topics::new(self.written.compare, Some(filled.filter))
            .ok()
            .or((!self.allows()).then_some(Topics::All))
            .map(Arc::new)
    }
}

/// A rule that counts for a client.
#[derive(Debug)]
struct ClientRule {
    rule: Arc<PreparedRule>,
    topics: Arc<Topics>,
}

/// The rules of one client, in their order.
#[derive(Debug, Default)]
pub(crate) struct FirstMatch(Box<[ClientRule]>);

/// A PUBLISH, or one filter of a SUBSCRIBE.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Asked<'a> {
    pub(crate) topic: &'a str,
    /// The filter with `$share/NAME/`, if it is shared.
    pub(crate) share: Option<&'a str>,
    /// `None`: the question is whether some flags may be allowed.
    pub(crate) flags: Option<PacketFlags>,
}

impl<'a> From<&'a str> for Asked<'a> {
    fn from(topic: &'a str) -> Self {
        Self { topic, share: None, flags: None }
    }
}

fn verdict(first: Option<&FirstMatchRule>) -> Verdict {
    first
        .map_or(Verdict::NoRule, |rule| if rule.deny.is_empty() { Verdict::Allowed } else { Verdict::Denied })
}

impl FirstMatch {
    /// Without an address, a rule about addresses counts only if it denies.
    pub(crate) fn new<'a>(
        rules: impl Iterator<Item = &'a Arc<PreparedRule>>,
        names: Names<'_>,
        address: Option<IpAddr>,
    ) -> Self {
        let mut rules: Box<[_]> = rules
            .filter_map(|rule| {
                Some(ClientRule { topics: rule.topics_of(names, address)?, rule: Arc::clone(rule) })
            })
            .collect();
        rules.sort_by_key(|one| one.rule.written.position);
        Self(rules)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn concerning<'a>(
        &'a self,
        permissions: &[Permission],
        topic: &str,
    ) -> impl Iterator<Item = &'a ClientRule> {
        self.0.iter().filter(move |ClientRule { rule, topics }| {
            rule.written.allow.iter().chain(&rule.written.deny).any(|one| permissions.contains(one))
                && !(rule.allows() && topics.overreaches(topic))
        })
    }

    fn first_for_packet(&self, permission: Permission, asked: Asked<'_>) -> Option<&FirstMatchRule> {
        let is_match = |ClientRule { rule, topics }: &&ClientRule| {
            let (qos, retain) = (
                rule.written.qos.as_ref(),
                rule.written.retain.filter(|_| permission == Permission::Publish),
            );
            PacketFlags::fit(asked.flags, qos, retain, rule.allows())
                && topics.matches(asked.share.filter(|_| rule.written.with_share).unwrap_or(asked.topic))
        };
        Some(&self.concerning(&[permission], asked.topic).find(is_match)?.rule.written)
    }

    /// The rule that decides about a message from the client, or to it.
    fn first(&self, action: Action, asked: Asked<'_>) -> Option<&FirstMatchRule> {
        if action == Action::Publish {
            return self.first_for_packet(Permission::Publish, asked);
        }
        Some(
            &self
                .concerning(&[Permission::Receive, Permission::Read], asked.topic)
                .find(|one| one.topics.has_all_of(asked.topic))?
                .rule
                .written,
        )
    }

    pub(crate) fn decide(&self, action: Action, asked: Asked<'_>) -> Verdict {
        verdict(self.first(action, asked))
    }

    /// The rule that decides whether the client can publish to a topic, or subscribe to it and get its messages.
    pub(crate) fn explain(
        &self,
        action: Action,
        topic: &str,
        flags: Option<PacketFlags>,
    ) -> Option<&FirstMatchRule> {
        let of_message = self.first(action, Asked { topic, share: None, flags });
        match self.first_for_packet(Permission::Subscribe, topic.into()) {
            _ if action == Action::Publish => of_message,
            Some(rule) if rule.allow.is_empty() => Some(rule),
            Some(_) => of_message,
            None => of_message.filter(|rule| rule.allow.is_empty() || rule.allow.contains(&Permission::Read)),
        }
    }

    pub(crate) fn decide_filter(&self, asked: Asked<'_>) -> FilterVerdict {
        match verdict(self.first_for_packet(Permission::Subscribe, asked)) {
            Verdict::Denied => FilterVerdict { denied: true, ..FilterVerdict::default() },
            Verdict::NoRule => self.decide_messages(&[Permission::Read], asked.topic),
            Verdict::Allowed => {
                let messages = asked
                    .share
                    .map(|_| self.decide_messages(&[Permission::Receive, Permission::Read], asked.topic));
                let partly_denied =
                    messages.is_none_or(|messages| messages.partly_denied || !messages.allowed);
                FilterVerdict {
                    allowed: true,
                    partly_allowed: true,
                    partly_denied,
                    ..FilterVerdict::default()
                }
            }
        }
    }

    fn decide_messages(&self, permissions: &[Permission], filter: &str) -> FilterVerdict {
        let mut verdict = FilterVerdict::default();
        for ClientRule { rule, topics } in
            self.concerning(permissions, filter).filter(|one| one.topics.has_some_of(filter))
        {
            verdict.partly_allowed |= rule.allows();
            verdict.partly_denied |= !rule.allows();
            if topics.has_all_of(filter) {
                return FilterVerdict { allowed: rule.allows(), denied: !verdict.partly_allowed, ..verdict };
            }
        }
        verdict
    }

    pub(crate) fn denies_connect(&self) -> bool {
        verdict(self.first_for_packet(Permission::Connect, "".into())) == Verdict::Denied
    }

    /// Whether a rule allows messages on the assumption that their subscription was checked as a whole.
    pub(crate) fn relies_on_filters(&self) -> bool {
        self.0.iter().any(|one| one.rule.written.allow.contains(&Permission::Receive))
    }

    pub(crate) fn has_flags(&self) -> bool {
        self.0.iter().any(|one| one.rule.written.qos.is_some() || one.rule.written.retain.is_some())
    }
}
