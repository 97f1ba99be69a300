//! Topic rules: an expiry, the verified sender and a condition for the messages of some topics.
//!
//! Every new message passes [`RuleApplier::apply`] before it is stored or routed.

mod cell;
mod applier;
mod rule_set;
mod rule;
mod requirement;
mod json_syntax;
mod properties;

#[cfg(test)]
mod tests;

pub use applier::{RuleApplier, RuleRefusal};
pub use cell::TopicRuleCell;
pub use properties::{AddedProperty, Sender};
pub use requirement::MESSAGE_WORK_MAX;
pub use rule::TopicRuleDocument;
pub use rule_set::TopicRules;
