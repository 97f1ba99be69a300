//! Routing rules: which levels of a Topic Name select its slot.
//!
//! A rule is a Topic Filter without `#`. If the first levels of a topic match it, they alone are the routing key.
//! Invariant: at most one rule applies to a topic, so a filter that begins with a whole key matches only topics with that key.

use super::filter::is_filter;
use super::relation::overlaps;

/// Rules of a cluster, at most. Each publish tries them in turn.
const RULES_MAX: usize = 32;
/// Bytes of a rule, at most.
const RULE_BYTES_MAX: usize = 256;

/// Valid routing rules, sorted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoutingRules(Vec<String>);

/// Reasons why routing rules cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RoutingRuleError {
    /// There are too many rules.
    #[error("{0} rules exceed the limit of {RULES_MAX}; one rule with `+` may replace several")]
    TooMany(usize),
    /// A rule is too long.
    #[error("`{0}` is longer than {RULE_BYTES_MAX} bytes")]
    TooLong(String),
    /// A rule is no Topic Filter, or has `#` or an empty last level.
    #[error(
        "`{0}` is not a valid routing rule; expected the first levels of topics, each a name or `+`, such as `device/+`"
    )]
    Malformed(String),
    /// A rule is for topics of the broker.
    #[error("`{0}` begins with `$`; routing rules do not apply to the broker's own topics")]
    Reserved(String),
    /// Two rules apply to one topic.
    #[error("`{0}` and `{1}` apply to the same topics; keep one of them")]
    Overlap(String, String),
}

impl RoutingRules {
    /// Checks rules. Their order and repeats have no meaning.
    ///
    /// # Errors
    /// The first [`RoutingRuleError`]. The caller reports it to the operator.
    pub fn new(mut rules: Vec<String>) -> Result<Self, RoutingRuleError> {
        rules.sort_unstable();
        rules.dedup();
        if rules.len() > RULES_MAX {
            return Err(RoutingRuleError::TooMany(rules.len()));
        }
        for (at, rule) in rules.iter().enumerate() {
            if rule.len() > RULE_BYTES_MAX {
                return Err(RoutingRuleError::TooLong(rule.clone()));
            }
            if !is_filter(rule) || rule.ends_with(['#', '/']) {
                return Err(RoutingRuleError::Malformed(rule.clone()));
            }
            if rule.starts_with('$') {
                return Err(RoutingRuleError::Reserved(rule.clone()));
            }
            let topics = format!("{rule}/#");
            if let Some(other) = rules[..at].iter().find(|other| overlaps(&format!("{other}/#"), &topics)) {
                return Err(RoutingRuleError::Overlap(other.clone(), rule.clone()));
            }
        }
        Ok(Self(rules))
    }

    /// The rules.
    pub fn texts(&self) -> &[String] {
        &self.0
    }

    /// The routing key of a topic: the levels that a rule names, else the whole topic.
    pub fn key<'a>(&self, topic: &'a str) -> &'a str {
        if topic.starts_with('$') {
            return topic;
        }
        self.0.iter().find_map(|rule| key_length(rule, topic)).map_or(topic, |length| &topic[..length])
    }
}

/// Bytes of the levels of `topic` that match `rule`. `None`: the rule does not apply.
fn key_length(rule: &str, topic: &str) -> Option<usize> {
    let mut rest = topic.as_bytes();
    for byte in rule.bytes() {
        rest = match byte {
            b'+' => &rest[rest.iter().position(|byte| *byte == b'/').unwrap_or(rest.len())..],
            _ => rest.strip_prefix(&[byte])?,
        };
    }
    matches!(rest, [] | [b'/', ..]).then_some(topic.len() - rest.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(texts: &[&str]) -> Result<RoutingRules, RoutingRuleError> {
        RoutingRules::new(texts.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn the_routing_key_never_changes() {
        let some = rules(&["device/+", "site/+/line/+", "alarm"]).expect("valid");
        let keys = [
            ("device/17/state/door", "device/17"),
            ("device/17", "device/17"),
            ("device//a", "device/"),
            ("device", "device"),
            ("site/1/line/2/t", "site/1/line/2"),
            ("site/1/hall/2/t", "site/1/hall/2/t"),
            ("alarm/fire", "alarm"),
            ("alarms/fire", "alarms/fire"),
        ];
        for (topic, key) in keys {
            assert_eq!(some.key(topic), key);
        }
        assert_eq!(rules(&["+"]).expect("valid").key("$events/a"), "$events/a");
    }

    #[test]
    fn unusable_rules_are_refused_with_their_reason() {
        for rule in ["", "a/#", "#", "a+", "a/#/b", "a/+/"] {
            assert_eq!(rules(&[rule]), Err(RoutingRuleError::Malformed(rule.into())));
        }
        for [one, other] in [["a", "a/+"], ["+/b", "a/+/c"]] {
            assert_eq!(rules(&[other, one]), Err(RoutingRuleError::Overlap(one.into(), other.into())));
        }
        assert!(matches!(rules(&["$events/+"]), Err(RoutingRuleError::Reserved(_))));
        assert!(matches!(rules(&[&"a".repeat(257)]), Err(RoutingRuleError::TooLong(_))));
        let many = (0..33).map(|number| number.to_string()).collect();
        assert_eq!(RoutingRules::new(many), Err(RoutingRuleError::TooMany(33)));
        assert_eq!(rules(&["b", "a", "b"]).expect("valid").texts(), ["a", "b"]);
    }
}
