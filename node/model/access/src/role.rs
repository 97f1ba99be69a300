//! Roles: lists of rules that allow or deny topics. A deny overrides every allow, so their order has no meaning.

use holdfast_node_base::topic::{Trie, covers, matches_filter, overlaps};

use crate::action::{Action, Actions};
use crate::patterns::Patterns;

/// Maximum number of rules that are tested one by one. Longer lists have an index.
const LISTED_MAX: usize = 32;

/// One rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// Whether it allows or denies.
    pub allows: bool,
    /// Actions that it applies to.
    pub actions: Actions,
    /// Topic Filter of its topics.
    pub filter: Box<str>,
}

/// Decision of rules about a topic. If there are several, the greatest counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// No rule matches.
    #[default]
    NoRule,
    /// A rule allows the topic, and none denies it.
    Allowed,
    /// A rule denies the topic.
    Denied,
}

/// Decision of rules about the topics that a Topic Filter matches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FilterVerdict {
    /// Whether one rule allows all of them.
    pub(crate) allowed: bool,
    /// Whether some of them may be allowed.
    pub(crate) partly_allowed: bool,
    /// Whether one rule denies all of them.
    pub(crate) denied: bool,
    /// Whether some of them are denied.
    pub(crate) partly_denied: bool,
    /// A pattern matches the text of the filter. That need not allow all of its topics: `[^/]+` matches `#`.
    pub(crate) by_pattern: bool,
}

/// A list of rules.
#[derive(Debug, Default)]
pub struct Role {
    rules: Vec<Rule>,
    /// Numbers of the rules by their filters, for long lists.
    index: Option<Trie<usize>>,
    pub(crate) patterns: Patterns,
}

impl Role {
    /// A role with these rules, and regular expressions that allow more.
    pub fn new(rules: Vec<Rule>, patterns: Patterns) -> Self {
        let index = (rules.len() > LISTED_MAX).then(|| {
            let mut index = Trie::new();
            for (number, rule) in rules.iter().enumerate() {
                index.insert(&rule.filter, number);
            }
            index
        });
        Self { rules, index, patterns }
    }

    /// Decides about one topic.
    pub fn decide(&self, action: Action, topic: &str) -> Verdict {
        let by_rules = match &self.index {
            None => decide(&self.rules, action, topic),
            Some(index) => {
                let mut found = Vec::new();
                index.matches(topic, &mut found);
                strictest(found.into_iter().map(|number| &self.rules[number]), action)
            }
        };
        if by_rules == Verdict::NoRule && self.patterns.allow(action, topic) {
            return Verdict::Allowed;
        }
        by_rules
    }

    /// The filter of a rule that denies publishing to a topic. `filled` are further rules, those of one client.
    pub(crate) fn denying<'a>(&'a self, filled: &'a [Rule], topic: &str) -> Option<&'a str> {
        let denies = |rule: &&Rule| {
            !rule.allows && rule.actions.include(Action::Publish) && matches_filter(&rule.filter, topic)
        };
        self.rules.iter().chain(filled).find(denies).map(|rule| &*rule.filter)
    }

    /// Decides about a subscription to a Topic Filter without Share Name.
    pub(crate) fn decide_filter(&self, filter: &str) -> FilterVerdict {
        let mut verdict = decide_filter(&self.rules, filter);
        verdict.by_pattern = self.patterns.allow(Action::Subscribe, filter);
        verdict.partly_allowed |= verdict.by_pattern;
        verdict
    }
}

/// Decides about one topic by a short list of rules.
pub(crate) fn decide(rules: &[Rule], action: Action, topic: &str) -> Verdict {
    strictest(rules.iter().filter(|rule| matches_filter(&rule.filter, topic)), action)
}

fn strictest<'a>(matching: impl Iterator<Item = &'a Rule>, action: Action) -> Verdict {
    let verdicts = matching.filter(|rule| rule.actions.include(action));
    verdicts
        .map(|rule| if rule.allows { Verdict::Allowed } else { Verdict::Denied })
        .max()
        .unwrap_or_default()
}

/// Decides about a subscription by a list of rules.
pub(crate) fn decide_filter(rules: &[Rule], filter: &str) -> FilterVerdict {
    let mut verdict = FilterVerdict::default();
    for rule in rules.iter().filter(|rule| rule.actions.include(Action::Subscribe)) {
        let (whole, part) = (covers(&rule.filter, filter), overlaps(&rule.filter, filter));
        if rule.allows {
            verdict.allowed |= whole;
            verdict.partly_allowed |= part;
        } else {
            verdict.denied |= whole;
            verdict.partly_denied |= part;
        }
    }
    verdict
}

impl FilterVerdict {
    /// Combines the decisions of two lists of rules that both apply.
    pub(crate) fn and(self, other: Self) -> Self {
        Self {
            allowed: self.allowed || other.allowed,
            partly_allowed: self.partly_allowed || other.partly_allowed,
            denied: self.denied || other.denied,
            partly_denied: self.partly_denied || other.partly_denied,
            by_pattern: self.by_pattern || other.by_pattern,
        }
    }
}
