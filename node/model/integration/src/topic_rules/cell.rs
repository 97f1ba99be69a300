//! The topic rules in force, as all threads of a node read them.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use holdfast_node_access::StoredDocument;
use holdfast_node_base::metrics::topic_rules as metrics;

use super::applier::{RuleApplier, RuleRefusal};
use super::rule::Refusals;
use super::rule_set::TopicRules;

/// Only the hub writes it. Workers read it for each message, so it has a cache line of its own.
#[derive(Debug, Default)]
#[repr(align(64))]
pub struct TopicRuleCell {
    rules: RwLock<Arc<TopicRules>>,
    /// Number of changes.
    version: AtomicU64,
    is_in_use: AtomicBool,
}

impl TopicRuleCell {
    /// Whether there is any rule.
    #[inline]
    pub fn is_in_use(&self) -> bool {
        self.is_in_use.load(Ordering::Acquire)
    }

    /// The rules.
    pub fn get(&self) -> Arc<TopicRules> {
        Arc::clone(&self.rules.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// An applier of the current rules.
    pub fn applier(&self) -> RuleApplier {
        let mut applier = RuleApplier::default();
        applier.follow(self);
        applier
    }

    /// Counts a message that a rule has refused, for the list of rules and in the metrics. `time` is group time.
    pub fn count_refusal(&self, refusal: &RuleRefusal, time: u64) {
        metrics::count_refusal(&refusal.rule);
        if let Some(rule) = self.get().named(&refusal.rule) {
            let mut refusals = rule.refusals.lock().unwrap_or_else(PoisonError::into_inner);
            *refusals = Refusals { count: refusals.count + 1, last: time, cause: refusal.cause.clone() };
        }
    }

    /// Puts the rows of the meta group in force, for the next message of each thread.
    pub fn load<'a>(&self, rows: impl Iterator<Item = StoredDocument<'a>>) {
        let rows = Vec::from_iter(rows);
        let Some(rules) = self.get().changed_to(&rows) else { return };
        *self.rules.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(rules);
        self.version.fetch_add(1, Ordering::Release);
        self.is_in_use.store(!rows.is_empty(), Ordering::Release);
    }
}

impl RuleApplier {
    /// Takes the rules of a cell if they have changed.
    #[inline]
    pub fn follow(&mut self, cell: &TopicRuleCell) {
        let version = cell.version.load(Ordering::Acquire);
        if version != self.version {
            *self = Self::new(cell.get());
            self.version = version;
        }
    }
}
