//! What the tests of rules share.

use holdfast_chaos::sim::{TargetAnswer, TargetRequest};
use serde_json::Value;

use crate::helpers::cluster::Node;
use crate::helpers::integration::Integration;
use crate::helpers::packets::{Message, Properties, string};

/// The reason code with which a topic rule refuses a message: Payload format invalid.
pub(super) const REFUSED: u8 = 0x99;
pub(super) const TOPIC_ALIAS: u8 = 0x23;

/// Saves a topic rule.
#[track_caller]
pub(super) fn set_rule(node: &Node, name: &str, rule: Value) {
    node.put(&format!("access/topic_rules/{name}"), rule);
}

/// The topics of all items of a list.
#[track_caller]
pub(super) fn topics(node: &Node, path: &str) -> Vec<String> {
    node.all_items(path).iter().map(|item| item["topic"].as_str().expect("a topic").to_owned()).collect()
}

/// The User Properties of a message, as `NAME=VALUE`.
pub(super) fn user_properties(message: &Message) -> Vec<String> {
    let pair = |bytes: &[u8]| {
        let end = 2 + usize::from(u16::from_be_bytes([bytes[0], bytes[1]]));
        format!("{}={}", String::from_utf8_lossy(&bytes[2..end]), String::from_utf8_lossy(&bytes[end + 2..]))
    };
    message.properties.0.iter().filter(|(id, _)| *id == 0x26).map(|(_, bytes)| pair(bytes)).collect()
}

/// User Properties with these names, which claim that the sender is the boss.
pub(super) fn forged(names: &[&str]) -> Properties {
    names.iter().fold(Properties::default(), |properties, name| properties.with_user(name, "boss"))
}

/// The reason code and the properties of an acknowledgement that names a topic rule.
pub(super) fn refused_by(rule: &str) -> Vec<u8> {
    let reason = Properties(vec![(0x1F, string(format!("refused by topic rule {rule}")))]);
    [vec![REFUSED], reason.encode(5)].concat()
}

/// The script of a target that responds with the body of each request.
pub(super) fn echo(request: &TargetRequest) -> TargetAnswer {
    TargetAnswer::Respond { status: 200, headers: Vec::new(), body: request.body.clone() }
}

/// Waits until an integration has no lag and these counts of messages. Returns its status.
#[track_caller]
pub(super) fn wait_for_counts(integration: &Integration, counts: &[(&str, u64)]) -> Value {
    integration.wait(|status| {
        let has_counts = counts.iter().all(|(name, count)| status["messages"][name] == *count);
        has_counts && status["lag"]["messages"] == 0
    })
}
