//! All topic rules of one time. A change makes a new set.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError};

use holdfast_node_access::StoredDocument;
use holdfast_node_base::topic::Trie;

use super::rule::{Refusals, Rule};

/// The rules, with an index of their filters.
#[derive(Debug, Default)]
pub struct TopicRules {
    /// In the order of their names.
    pub(super) rules: Vec<Arc<Rule>>,
    /// Indexes of `rules`.
    filters: Trie<usize>,
    /// Whether any rule has `add`.
    pub(super) reserves_properties: bool,
}

impl TopicRules {
    fn new(mut rules: Vec<Arc<Rule>>) -> Self {
        rules.sort_by(|one, other| one.name.cmp(&other.name));
        let mut filters = Trie::new();
        for (index, rule) in rules.iter().enumerate() {
            filters.insert(&rule.document.filter, index);
        }
        let reserves_properties = rules.iter().any(|rule| !rule.document.add.is_empty());
        Self { rules, filters, reserves_properties }
    }

    /// A set of one rule that is not stored.
    pub fn of_draft(name: &str, document: &str) -> Self {
        Self::new(vec![Arc::new(Rule::of_row(&StoredDocument { name, version: 0, document }))])
    }

    /// The set of these rows; `None`: it is this one. Unchanged rules keep their compiled conditions.
    pub(super) fn changed_to(&self, rows: &[StoredDocument<'_>]) -> Option<Self> {
        let known =
            |row: &StoredDocument<'_>| self.named(row.name).filter(|rule| rule.version == row.version);
        if rows.len() == self.rules.len() && rows.iter().all(|row| known(row).is_some()) {
            return None;
        }
        let rules = rows.iter().map(|row| known(row).cloned().unwrap_or_else(|| Arc::new(Rule::of_row(row))));
        Some(Self::new(rules.collect()))
    }

    pub(super) fn named(&self, name: &str) -> Option<&Arc<Rule>> {
        self.rules.binary_search_by(|rule| rule.name.as_str().cmp(name)).ok().map(|index| &self.rules[index])
    }

    /// The refusals on this node, by the names of the rules that have any.
    pub fn refusals(&self) -> BTreeMap<String, Refusals> {
        let all = self.rules.iter().map(|rule| {
            (rule.name.clone(), rule.refusals.lock().unwrap_or_else(PoisonError::into_inner).clone())
        });
        all.filter(|(_, refusals)| refusals.count > 0).collect()
    }

    /// Replaces `found` with the indexes of the rules for a topic, in rising order.
    pub(super) fn find(&self, topic: &str, found: &mut Vec<usize>) {
        found.clear();
        self.filters.matches(topic, found);
        found.sort_unstable();
    }

    /// The sorted names of the rules for a topic.
    pub fn names_for(&self, topic: &str) -> Vec<String> {
        let mut found = Vec::new();
        self.find(topic, &mut found);
        found.into_iter().map(|index| self.rules[index].name.clone()).collect()
    }
}
