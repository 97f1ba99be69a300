//! The shape that a request asks for.

use holdfast_node_api::answer::Shape;
use holdfast_node_base::topic::RoutingRules;
use serde::Deserialize;
use utoipa::ToSchema;

/// The limits of the settings `partitions` and `session_groups`. The first one counts sealed partitions too.
const PARTITIONS_MAX: u32 = 1_024;
const SESSION_GROUPS_MAX: u32 = 512;

/// A new shape. What it does not name stays as it is.
#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ReshapeRequest {
    /// Number of partitions that take new messages.
    partitions: Option<u32>,
    /// Number of session groups: a multiple of the present one.
    session_groups: Option<u32>,
    /// All routing rules. An empty list removes them.
    routing_rules: Option<Vec<String>>,
    /// Raises the numbers that the request does not name, if they are too low for so many nodes.
    nodes_expected: Option<u32>,
    /// Only say what would happen.
    #[serde(default)]
    pub(super) dry_run: bool,
}

impl ReshapeRequest {
    /// The shape that a cluster of the shape `from` gets.
    ///
    /// # Errors
    /// The reason why it cannot get it.
    pub(super) fn target(&self, from: &Shape) -> Result<Shape, String> {
        let (partitions, session_groups) = self.numbers(from)?;
        let routing_rules = match &self.routing_rules {
            Some(rules) => {
                RoutingRules::new(rules.clone()).map_err(|error| error.to_string())?.texts().to_vec()
            }
            None => from.routing_rules.clone(),
        };
        if partitions < from.partitions {
            return Err(format!(
                "the cluster has {} partitions, and their number can only rise",
                from.partitions
            ));
        }
        if session_groups == 0 || !session_groups.is_multiple_of(from.session_groups) {
            let present = from.session_groups;
            return Err(format!(
                "the cluster has {present} session groups, and their number can only rise to a multiple"
            ));
        }
        if session_groups > SESSION_GROUPS_MAX {
            return Err(format!("a cluster has at most {SESSION_GROUPS_MAX} session groups"));
        }
        let is_sealing = partitions > from.partitions || routing_rules != from.routing_rules;
        let sealed_partitions = from.sealed_partitions + if is_sealing { from.partitions } else { 0 };
        if partitions > PARTITIONS_MAX - sealed_partitions {
            return Err(format!(
                "a cluster has at most {PARTITIONS_MAX} partitions with its sealed ones, so it has room for {} new ones",
                PARTITIONS_MAX - sealed_partitions
            ));
        }
        Ok(Shape { partitions, sealed_partitions, session_groups, routing_rules })
    }

    /// Partitions and session groups. For expected nodes they are those of a new cluster of that size, at least.
    fn numbers(&self, from: &Shape) -> Result<(u32, u32), String> {
        let (mut partitions, mut session_groups) = (from.partitions, from.session_groups);
        match self.nodes_expected {
            None if self.partitions.or(self.session_groups).is_none() && self.routing_rules.is_none() => {
                return Err("name partitions, session groups, routing rules or the expected nodes".to_owned());
            }
            None => {}
            Some(nodes @ 1..=SESSION_GROUPS_MAX) => {
                if partitions < 2 * nodes {
                    partitions = 2 * nodes.next_power_of_two();
                }
                if session_groups < nodes {
                    session_groups = nodes.next_power_of_two().next_multiple_of(session_groups);
                }
            }
            Some(_) => return Err(format!("the expected nodes must be from 1 to {SESSION_GROUPS_MAX}")),
        }
        Ok((self.partitions.unwrap_or(partitions), self.session_groups.unwrap_or(session_groups)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Open and sealed partitions, and session groups, of a cluster that has had 16, 8 and 6.
    fn target(request: Value) -> Result<[u32; 3], String> {
        let from = Shape {
            partitions: 16,
            sealed_partitions: 8,
            session_groups: 6,
            routing_rules: vec!["a/+".into()],
        };
        let to = serde_json::from_value::<ReshapeRequest>(request).unwrap().target(&from)?;
        Ok([to.partitions, to.sealed_partitions, to.session_groups])
    }

    #[test]
    fn partitions_are_sealed_only_for_more_of_them_or_for_other_rules() {
        assert_eq!(target(json!({ "partitions": 17 })), Ok([17, 24, 6]));
        assert_eq!(target(json!({ "routing_rules": [] })), Ok([16, 24, 6]));
        assert_eq!(target(json!({ "session_groups": 12 })), Ok([16, 8, 12]));
        assert_eq!(target(json!({ "partitions": 16, "routing_rules": ["a/+"] })), Ok([16, 8, 6]));
    }

    #[test]
    fn expected_nodes_raise_only_numbers_that_are_too_low_and_not_named() {
        assert_eq!(target(json!({ "nodes_expected": 6 })), Ok([16, 8, 6]));
        assert_eq!(target(json!({ "nodes_expected": 8 })), Ok([16, 8, 12]));
        assert_eq!(target(json!({ "nodes_expected": 25 })), Ok([64, 24, 36]));
        assert_eq!(target(json!({ "nodes_expected": 25, "partitions": 50 })), Ok([50, 24, 36]));
    }

    #[test]
    fn a_shape_that_is_not_possible_is_refused_with_the_cause() {
        for (request, cause) in [
            (json!({}), "name partitions"),
            (json!({ "partitions": 15 }), "can only rise"),
            (json!({ "partitions": 1_001 }), "room for 1000 new ones"),
            (json!({ "partitions": u32::MAX }), "room for 1000 new ones"),
            (json!({ "session_groups": 0 }), "to a multiple"),
            (json!({ "session_groups": 8 }), "to a multiple"),
            (json!({ "session_groups": 516 }), "at most 512"),
            (json!({ "nodes_expected": 0 }), "from 1 to 512"),
            (json!({ "routing_rules": ["a/#/b"] }), "a/#/b"),
        ] {
            let error = target(request).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
