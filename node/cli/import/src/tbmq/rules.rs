//! The authorization rule patterns of one credential.

use holdfast_node_access::RoleDocument;
use holdfast_node_access::first_match::{ClientCondition, Comparison, FirstMatchRule, Permission};
use serde::Deserialize;

use crate::patterns::translate;
use crate::report::{Place, Report};

/// A missing list allows nothing.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AuthRules {
    #[serde(rename = "pubAuthRulePatterns")]
    pub(super) publish: Option<Vec<String>>,
    #[serde(rename = "subAuthRulePatterns")]
    pub(super) subscribe: Option<Vec<String>>,
}

impl AuthRules {
    /// The role with the same rights, for all its clients or for some.
    pub(super) fn role(&self, who: Option<&ClientCondition>) -> Result<RoleDocument, String> {
        let mut role = RoleDocument::default();
        for (written, permissions, plain) in [
            (&self.publish, &[Permission::Publish][..], &mut role.patterns.publish),
            (&self.subscribe, &[Permission::Subscribe, Permission::Receive], &mut role.patterns.subscribe),
        ] {
            for pattern in written.iter().flatten() {
                if pattern.replace("${clientId}", "").replace("${cn}", "").contains("${") {
                    return Err(format!(
                        "the pattern {pattern:?} has a placeholder other than ${{clientId}} and ${{cn}}"
                    ));
                }
                let pattern = translate(&pattern.replace("${clientId}", "${client_id}"))?;
                if who.is_some() || pattern.contains("${") {
                    role.first_match.push(FirstMatchRule {
                        compare: Comparison::Pattern,
                        who: who.cloned(),
                        ..FirstMatchRule::new(true, permissions, Some(pattern))
                    });
                } else {
                    plain.push(pattern);
                }
            }
        }
        Ok(role)
    }

    /// Names those who may do everything, or nothing.
    pub(super) fn report_extremes(&self, place: &Place, label: &str, report: &mut Report) {
        let lists = [&self.publish, &self.subscribe].map(|list| list.as_deref().unwrap_or_default());
        let rights = match lists.map(|list| {
            list.iter().any(|pattern| [".*", ".+"].contains(&pattern.trim_matches(['^', '$', '(', ')'])))
        }) {
            [true, true] => "do everything",
            [true, false] => "publish to everything",
            [false, true] => "subscribe to everything",
            _ if lists.iter().all(|list| list.is_empty()) => "do nothing",
            _ => return,
        };
        report.note(place, format!("{label} may {rights}"));
    }
}
