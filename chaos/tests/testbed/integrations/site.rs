//! What the tests of integrations ask of a node.

use std::path::PathBuf;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::values::number;
use crate::helpers::answers::{list, text};
use crate::helpers::client::Client;
use crate::helpers::cluster::Node;
use crate::helpers::integration::{Integration, merged};
use crate::helpers::packets::Message;
use crate::helpers::sessions;
use crate::helpers::target::Target;

/// Retention deletes what nobody holds.
pub(super) const SHORT_HISTORY: &str = "retention.bytes = \"1MiB\"\n";

/// A directory for secrets, or for the files of integrations.
pub(super) struct Folder(TempDir);

impl Folder {
    pub(super) fn with(files: &[(&str, &str)]) -> Self {
        let folder = Self(TempDir::new().expect("a temporary directory"));
        files.iter().for_each(|(name, content)| folder.write(name, content));
        folder
    }

    /// The line of a node's settings that names it.
    pub(super) fn setting(&self, key: &str) -> String {
        format!("{key} = \"{}\"\n", self.0.path().display())
    }

    pub(super) fn write(&self, name: &str, content: &str) {
        std::fs::write(self.file(name), content).expect("the directory is writable");
    }

    pub(super) fn remove(&self, name: &str) {
        std::fs::remove_file(self.file(name)).expect("the file exists");
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }
}

/// The file of an integration that sends `t/#` to the host `target`.
pub(super) const INTEGRATION_FILE: &str = "kind = \"http\"\ntopics = [\"t/#\"]\nurl = \"http://target\"\n";

/// Saves an integration that sends `t/#` to a target, and that retries at once.
#[track_caller]
pub(super) fn http(node: &Node, name: &str, target: &Target, settings: Value) -> Integration {
    let retry = json!({ "retry": { "delay": "10ms", "delay_max": "50ms" } });
    node.integration(name).put_http(target, merged(retry, settings))
}

/// Saves a rule that republishes `source`. `publish` and `settings` have further fields.
#[track_caller]
pub(super) fn republish(
    node: &Node,
    name: &str,
    source: &str,
    publish: Value,
    settings: Value,
) -> Integration {
    let rule = json!({ "kind": "republish", "topics": [source], "publish": publish });
    node.integration(name).put(merged(rule, settings))
}

/// The reason why these settings cannot be saved.
#[track_caller]
pub(super) fn mistake(node: &Node, settings: Value) -> String {
    let (status, problem) = node.call("PUT", "integrations/mistake", settings.clone());
    assert_eq!(status, 400, "{settings}: {problem}");
    text(&problem["detail"]).to_owned()
}

/// The error of one step of `test`.
#[track_caller]
pub(super) fn test_error(integration: &Integration, step: &str) -> Value {
    let result = integration.command("test");
    let found = list(&result["steps"]).iter().find(|one| one["step"] == step);
    found.unwrap_or_else(|| panic!("no step {step} in {result}"))["error"].clone()
}

/// The epoch of an integration in a cluster of three, the node that runs it, and another node.
#[track_caller]
pub(super) fn runner_and_other<'a>(nodes: &'a [Node; 3], name: &str) -> (u64, &'a Node, &'a Node) {
    let status = nodes[0].integration(name).wait(|status| status["epoch"].as_u64() > Some(0));
    let at = number(&status["node"]) as usize - 1;
    (number(&status["epoch"]), &nodes[at], &nodes[(at + 1) % 3])
}

/// A clean client that has subscribed at QoS 1.
#[track_caller]
pub(super) fn subscriber(node: &Node, filter: &str) -> Client {
    sessions::subscriber(node.client(""), filter)
}

/// A User Property of a dead letter.
#[track_caller]
pub(super) fn told(letter: &Message, name: &str) -> String {
    letter.properties.user(name).unwrap_or_else(|| panic!("no {name} in {letter:?}"))
}

#[track_caller]
pub(super) fn crash_and_start(node: &Node) {
    node.kill();
    node.start();
}

/// One field of each partition, such as `first_offset`.
#[track_caller]
pub(super) fn offsets(node: &Node, field: &str) -> Vec<u64> {
    list(&node.get("cluster")["partitions"]).iter().map(|partition| number(&partition[field])).collect()
}

/// The findings of the health with this code.
#[track_caller]
pub(super) fn findings(node: &Node, code: &str) -> Vec<Value> {
    list(&node.get("health")["findings"]).iter().filter(|finding| finding["code"] == code).cloned().collect()
}

/// Waits for a finding with this code that mentions a text.
#[track_caller]
pub(super) fn wait_for_finding(node: &Node, code: &str, part: &str) -> Value {
    let has_part = |finding: &Value| finding.to_string().contains(part);
    let found = node.until(|| findings(node, code), |found| found.iter().any(has_part));
    found.into_iter().find(has_part).expect("just seen")
}

/// Whether the node has room for a message.
#[track_caller]
pub(super) fn takes_messages(node: &Node) -> bool {
    node.call("POST", "publish", json!({ "topic": "probe" })).0 == 204
}

/// Lets the disk of a node be full, and waits until the node knows it.
#[track_caller]
pub(super) fn fill_disk(node: &Node) {
    node.testbed().set_disk_full(node.at, true);
    node.until(|| node.call("POST", "publish", json!({ "topic": "probe" })).0, |status| *status == 507);
}
