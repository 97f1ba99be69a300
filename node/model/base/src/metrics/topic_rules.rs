//! Series of topic rules.

use super::named::SeriesOwner;

/// Counts a message that the rule with this name has refused.
pub fn count_refusal(rule: &str) {
    SeriesOwner::TopicRule.counter(rule, "holdfast_topic_rule_refused_total", None).increment(1);
}
