//! `holdfast check-upgrade`: what has to be done in a running cluster before it gets this version. It changes nothing.

use std::collections::BTreeSet;

use holdfast_node_api::format::{listed, printable};
use holdfast_node_base::feature::{LEVEL, PREVIOUS_LEVEL};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::access::encode;
use crate::client::{ApiClient, CallError};

/// What is not checked in a cluster that is older than the release before.
const SKIPPED_RELEASES: &str =
    "what the releases in between have changed: see \"Upgrade steps\" in the changelog";

/// What the API of the release before does not show.
const UNSEEN: &str =
    "MQTT 3.x clients that were not refused lately, and your scripts: see \"Upgrade steps\" in the changelog";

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
    /// Adds an effect that concerns these names, if there are any.
    fn add_for<'a>(&mut self, names: impl Iterator<Item = &'a str>, effect: &str, cure: &'static str) {
        let names: BTreeSet<String> = names.map(printable).collect();
        if !names.is_empty() {
            self.items.push(Item { effect: format!("{effect}: {}", listed(&Vec::from_iter(names))), cure });
        }
    }

    /// Adds those whose messages will become dead letters.
    fn add_new_dead_letters(&mut self, api: &ApiClient) -> Result<(), CallError> {
        let list = |path: &str| api.pages(&format!("/api/v1/{path}"), usize::MAX);
        let settings: Value = api.get("/api/v1/settings")?;
        let setting = items(&settings["items"]).filter(|item| item["key"] == "access.refused_3x");
        let is_auto = setting.flat_map(|item| items(&item["values"])).any(|entry| entry["value"] == "auto");
        let refusals: Value = api.get("/api/v1/access/refusals")?;
        // The reason of such a disconnect names the setting.
        let is_disconnect =
            |refusal: &&Value| is_auto && refusal["reasons"].to_string().contains("access.refused_3x");
        self.add_for(
            items(&refusals["items"]).filter(is_disconnect).map(|refusal| text(&refusal["client_id"])),
            "These MQTT 3.x clients are disconnected for refused messages, which will be acknowledged and become dead letters",
            "correct their topics or roles; `access.refused_3x = \"close\"` keeps the disconnect",
        );
        let (integrations, mut bridges) = (list("integrations")?, Vec::new());
        for bridge in items(&integrations["items"]).filter(|summary| summary["kind"] == "mqtt") {
            let name = text(&bridge["name"]);
            let settings: Value = api.get(&format!("/api/v1/integrations/{}", encode(name)))?;
            bridges.extend(items(&settings["in"]).next().map(|_| name));
        }
        self.add_for(
            bridges.into_iter(),
            "These bridges will keep forbidden and invalid messages as dead letters, and no longer count them as skipped",
            "narrow `in` to the topics that they may publish; `holdfast dead-letter discard refused:NAME` gives the letters up",
        );
        let (shares, policies) = (list("shared_subscriptions")?, list("shared_policies")?);
        let with_policy: BTreeSet<_> =
            items(&policies["items"]).map(|policy| text(&policy["name"])).collect();
        let lacks_policy = |share: &&Value| {
            ["share", "plain_share"].iter().all(|name| !with_policy.contains(text(&share[name])))
        };
        self.add_for(
            items(&shares["items"]).filter(lacks_policy).map(|share| text(&share["share"])),
            "These share names have no policy, and will keep the messages that they drop today as dead letters",
            "watch the finding `shared_dead_letters`, and run `holdfast shared retry NAME` or `holdfast shared discard NAME`",
        );
        self.not_checked.push(UNSEEN);
        Ok(())
    }

    fn text(&self) -> String {
        let items = self.items.iter().map(|Item { effect, cure }| format!("{effect}\n  Cure: {cure}"));
        let mut lines: Vec<_> = items.collect();
        if lines.is_empty() {
            lines.push("Nothing has to be done. Upgrade node by node.".to_owned());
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
    } else if level < LEVEL {
        report.add_new_dead_letters(api)?;
    }
    api.set_result(json!(report));
    let text = if level >= LEVEL { "The cluster is already upgraded.".to_owned() } else { report.text() };
    Ok((text, !report.items.is_empty()))
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
