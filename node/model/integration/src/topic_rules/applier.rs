//! Applies the topic rules to a message.

use std::borrow::Cow;
use std::sync::Arc;

use holdfast_node_base::message::Record;
use holdfast_node_base::topic::is_same;

use super::properties::{AddedProperty, PropertyBuffer, Sender};
use super::requirement::Evaluation;
use super::rule::RuleDeadLetter;
use super::rule_set::TopicRules;
use crate::batch::{Message, MessageId};

/// A rule refuses a message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the topic rule {rule} refuses the message: {cause}")]
pub struct RuleRefusal {
    /// Name of the rule.
    pub rule: String,
    /// The cause, without any part of the message.
    pub cause: Cow<'static, str>,
    /// Whether the rule wants a dead letter if the publisher cannot be told.
    pub keeps_dead_letter: bool,
}

/// A set of rules, with the buffers of the thread that applies them.
#[derive(Debug, Default)]
pub struct RuleApplier {
    rules: Arc<TopicRules>,
    /// Version of the cell from which the rules are.
    pub(super) version: u64,
    matched: MatchedRules,
    properties: PropertyBuffer,
    work: usize,
}

/// The combined rules for the last topic. A fast publisher often repeats its topic.
#[derive(Debug, Default)]
struct MatchedRules {
    topic: String,
    /// Indexes of the rules that may refuse a message.
    checks: Vec<usize>,
    expiry_seconds: Option<u32>,
    added: Vec<AddedProperty>,
}

impl MatchedRules {
    fn update(&mut self, set: &TopicRules, topic: &str) {
        topic.clone_into(&mut self.topic);
        set.find(topic, &mut self.checks);
        let rules = self.checks.iter().map(|index| &set.rules[*index]);
        self.expiry_seconds = rules.clone().filter_map(|rule| rule.expiry_seconds).min();
        self.added.clear();
        self.added.extend(rules.flat_map(|rule| &rule.document.add));
        self.added.sort_unstable();
        self.added.dedup();
        self.checks.retain(|index| set.rules[*index].may_refuse());
    }
}

impl RuleApplier {
    /// An applier of these rules.
    pub fn new(rules: Arc<TopicRules>) -> Self {
        Self { rules, ..Self::default() }
    }

    /// The work that conditions have cost since the rules last changed.
    pub fn work(&self) -> usize {
        self.work
    }

    /// Checks a new message, and returns it with its expiry and properties. `date` is in ms since 1970.
    ///
    /// # Errors
    /// The refusal of the first rule, in the order of the names. The caller drops the message and reports it.
    pub fn apply<'a>(
        &'a mut self,
        record: Record<'a>,
        sender: Sender<'_>,
        date: u64,
    ) -> Result<Record<'a>, RuleRefusal> {
        self.prepare(&record, sender, date);
        if !self.matched.checks.is_empty() {
            self.check(record, sender, date)?;
        }
        Ok(self.completed(record))
    }

    /// As [`RuleApplier::apply`] without the checks, for a message that was accepted before.
    pub fn complete<'a>(&'a mut self, record: Record<'a>, sender: Sender<'_>, date: u64) -> Record<'a> {
        self.prepare(&record, sender, date);
        self.completed(record)
    }

    /// Finds the rules of a message, and encodes its new properties.
    fn prepare(&mut self, record: &Record<'_>, sender: Sender<'_>, date: u64) {
        if !self.rules.rules.is_empty() && !is_same(&self.matched.topic, record.topic) {
            self.matched.update(&self.rules, record.topic);
        }
        if self.rules.reserves_properties {
            self.properties.copy_unreserved(record.properties);
            for property in &self.matched.added {
                self.properties.add(*property, sender, date);
            }
        }
    }

    fn completed<'a>(&'a self, record: Record<'a>) -> Record<'a> {
        let properties =
            if self.rules.reserves_properties { &self.properties.bytes } else { record.properties };
        Record { expiry: record.expiry.or(self.matched.expiry_seconds), properties, ..record }
    }

    fn check(&mut self, record: Record<'_>, sender: Sender<'_>, date: u64) -> Result<(), RuleRefusal> {
        // A condition sees what subscribers would get, so a forged property cannot satisfy it.
        let Record { topic, payload, properties, qos, retain, .. } = self.completed(record);
        let message = Message {
            // The message has no position yet, and no condition can read one.
            id: MessageId { partition: 0, offset: 0 },
            timestamp: date,
            topic,
            payload,
            properties,
            qos,
            retain,
            client_id: sender.client_id,
            user: sender.user,
            common_name: sender.common_name,
        };
        let evaluation = Evaluation::new(message);
        let result = self.matched.checks.iter().try_for_each(|index| {
            let rule = &self.rules.rules[*index];
            rule.check(&evaluation).map_err(|cause| RuleRefusal {
                rule: rule.name.clone(),
                cause,
                keeps_dead_letter: rule.document.dead_letter != Some(RuleDeadLetter::Drop),
            })
        });
        self.work += evaluation.work();
        result
    }
}
