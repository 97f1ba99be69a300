//! Series of topic rules.

use metrics::counter;

/// Counts a message that the rule with this name has refused.
pub fn count_refusal(rule: &str) {
    counter!("holdfast_topic_rule_refused_total", "rule" => rule.to_owned()).increment(1);
}
