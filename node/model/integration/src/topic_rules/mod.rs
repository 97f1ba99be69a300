//! Topic rules: an expiry, the verified sender and a condition for the messages of some topics.
//!
//! The admission of a new message ends with [`RuleApplier::apply`].

mod cell;
mod applier;
mod rule_set;
mod rule;
mod requirement;
mod duplicate_keys;
mod properties;

#[cfg(test)]
mod tests;

pub use applier::{RuleApplier, RuleRefusal};
pub use cell::TopicRuleCell;
pub use properties::{AddedProperty, Sender};
pub use requirement::MESSAGE_WORK_MAX;
pub use rule::{Refusals, RuleDeadLetter, TopicRuleDocument};
pub use rule_set::TopicRules;
