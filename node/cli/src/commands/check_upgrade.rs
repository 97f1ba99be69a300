//! `holdfast check-upgrade`: what has to be done in a running cluster before it gets this version. It changes nothing.

use holdfast_node_base::feature::{LEVEL, PREVIOUS_LEVEL};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::client::{ApiClient, CallError};

/// What is not checked in a cluster that is older than the release before.
const SKIPPED_RELEASES: &str =
    "what the releases in between have changed: see \"Upgrade steps\" in the changelog";

/// The part of `/api/v1/cluster` that each release shows.
#[derive(Deserialize)]
struct ClusterLevel {
    /// `None` in 0.1.0, whose level is 1.
    feature_level: Option<u32>,
}

/// An effect of the upgrade that needs a step.
#[derive(Serialize)]
struct Item {
    effect: String,
    cure: &'static str,
}

/// The result of the check, as `--json` prints it.
#[derive(Default, Serialize)]
struct Report {
    items: Vec<Item>,
    not_checked: Vec<&'static str>,
}

impl Report {
    fn text(&self) -> String {
        let items = self.items.iter().map(|Item { effect, cure }| format!("{effect}\n  Cure: {cure}"));
        let mut lines: Vec<_> = items.collect();
        if lines.is_empty() {
            lines.push(
                "Nothing has to be done: this version changes no default. Upgrade node by node.".to_owned(),
            );
        }
        lines.extend(self.not_checked.iter().map(|what| format!("\nNot checked: {what}")));
        lines.join("\n")
    }
}

/// Returns the report, and whether it lists anything.
///
/// # Errors
/// [`CallError`] if the node refuses a request or does not answer.
pub(crate) fn check_upgrade(api: &ApiClient) -> Result<(String, bool), CallError> {
    let cluster: ClusterLevel = api.get("/api/v1/cluster")?;
    let level = cluster.feature_level.unwrap_or(1);
    let mut report = Report::default();
    if level < PREVIOUS_LEVEL {
        report.items.push(Item {
            effect: format!("The cluster is at feature level {level}, and a rolling upgrade needs level {PREVIOUS_LEVEL}"),
            cure: "stop all nodes before you start the new version; or upgrade to 0.7.0 first, and check again",
        });
        report.not_checked.push(SKIPPED_RELEASES);
    }
    api.set_result(json!(report));
    let text = if level >= LEVEL { "The cluster is already upgraded.".to_owned() } else { report.text() };
    Ok((text, !report.items.is_empty()))
}
