//! Messages whose payloads are rising numbers, and the check that they arrive.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use holdfast_chaos::sim::{TargetAnswer, TargetRequest};
use serde_json::Value;

use crate::helpers::answers::text;
use crate::helpers::cluster::{Node, WAIT_MAX};
use crate::helpers::packets::{Message, message};
use crate::helpers::target::Target;

/// The numbers go to `t/0`, `t/1` and so on, in turn.
const TOPICS: u64 = 8;
pub(super) const LARGE_BYTES: usize = 1 << 16;

#[track_caller]
pub(super) fn publish(node: &Node, numbers: Range<u64>) {
    publish_to(node, numbers, TOPICS);
}

#[track_caller]
pub(super) fn publish_to(node: &Node, numbers: Range<u64>, topics: u64) {
    node.publish_all(numbers.map(|number| message(&format!("t/{}", number % topics), number.to_string())));
}

/// A message of [`LARGE_BYTES`] whose payload begins with its number.
pub(super) fn large(topic: &str, number: u64) -> Message {
    let mut payload = vec![b' '; LARGE_BYTES];
    let digits = number.to_string();
    payload[..digits.len()].copy_from_slice(digits.as_bytes());
    message(topic, payload)
}

/// Publishes one number to each topic after each pause, until `find` has a result. Returns that, and the count of the numbers.
#[track_caller]
pub(super) fn publish_until<T>(
    node: &Node,
    pause: Duration,
    mut find: impl FnMut() -> Option<T>,
) -> (T, u64) {
    let end = node.now() + WAIT_MAX;
    let mut count = 0;
    loop {
        publish(node, count..count + TOPICS);
        count += TOPICS;
        node.sleep(pause);
        if let Some(found) = find() {
            return (found, count);
        }
        assert!(node.now() < end, "published {count} messages in vain");
    }
}

fn number_of(message: &Value) -> u64 {
    text(&message["payload"]).trim_end().parse().expect("a number")
}

pub(super) fn numbers(request: &TargetRequest) -> Vec<u64> {
    request.messages().iter().map(number_of).collect()
}

/// The numbers that a target has accepted.
pub(super) fn arrived(target: &Target) -> Vec<u64> {
    target.messages().iter().map(number_of).collect()
}

/// The target gives this answer to each request with one of these numbers, and accepts the others.
pub(super) fn fail_for(target: &Target, failing: Range<u64>, answer: TargetAnswer) {
    target.script(move |request| {
        let fails = numbers(request).iter().any(|number| failing.contains(number));
        if fails { answer.clone() } else { TargetAnswer::status(200) }
    });
}

/// Exactly these numbers arrive. First deliveries keep the order of their topic, and a repeat has the same id.
#[track_caller]
pub(super) fn assert_arrive(node: &Node, target: &Target, expected: impl IntoIterator<Item = u64>) {
    let expected = BTreeSet::from_iter(expected);
    target.wait_for_messages(expected.len());
    let first_missing = || expected.difference(&BTreeSet::from_iter(arrived(target))).next().copied();
    node.until(first_missing, Option::is_none);
    let messages = target.messages();
    let mut ids = BTreeMap::new();
    let mut last_of_topic = BTreeMap::new();
    for message in &messages {
        let number = number_of(message);
        let id = text(&message["id"]);
        match ids.insert(number, id) {
            Some(earlier) => assert_eq!(id, earlier),
            None => {
                assert!(last_of_topic.insert(text(&message["topic"]), number) < Some(number), "{message}")
            }
        }
    }
    assert_eq!(BTreeSet::from_iter(ids.keys().copied()), expected);
    assert_eq!(BTreeSet::from_iter(ids.values()).len(), expected.len(), "each message has its own id");
}
