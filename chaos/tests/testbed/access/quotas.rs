//! No user takes the memory of the nodes: the quotas of roles hold over three nodes.

use serde_json::json;

use crate::helpers::cluster::{Node, nodes};
use crate::helpers::packets::{PUBACK, message};
use crate::helpers::users::QUOTA_EXCEEDED;

#[test]
fn a_user_has_so_many_sessions_on_all_nodes_together() {
    let all: [Node; 3] = nodes("");
    let [ann, bob] =
        ["ann", "bob"].map(|user| all[0].user_with_role(user, json!({ "quotas": { "sessions": 3 } })));
    let of_ann = |node: usize, number: usize| all[node].client(&format!("ann-{number}")).user(&ann);
    let codes = [0, 1, 2, 3, 4, 5].map(|number| of_ann(number % 3, number).durable().connack_code());
    assert_eq!(codes, [0, 0, 0, QUOTA_EXCEEDED, QUOTA_EXCEEDED, QUOTA_EXCEEDED]);
    assert_eq!(of_ann(1, 0).durable().connack_code(), 0);
    assert_eq!(all[1].client("bob-0").user(&bob).connack_code(), 0);
    // A clean start ends a session, which makes room for one other.
    assert_eq!(of_ann(2, 1).connack_code(), 0);
    all[0].until(|| of_ann(0, 9).durable().connack_code(), |code| *code == 0);
    assert_eq!(of_ann(0, 8).connack_code(), QUOTA_EXCEEDED);
}

#[test]
fn a_session_has_so_many_bytes_of_subscriptions_and_of_will() {
    let [first, second, third] = nodes("");
    let quotas = json!({ "subscription_bytes": 2 * (3 + 512), "will_bytes": 10 });
    let cay = first.user_with_role("cay", json!({ "quotas": quotas }));
    let with_will = |bytes| second.client("cay").user(&cay).durable().will(message("w", vec![0; bytes]));
    assert_eq!(with_will(10).connack_code(), QUOTA_EXCEEDED);
    let mut client = with_will(9).connect();
    let codes = [&*"a/".repeat(100), "a/1", "a/2", "b", "a/1"].map(|filter| client.suback_code(filter));
    assert_eq!(codes, [QUOTA_EXCEEDED, 0, 0, QUOTA_EXCEEDED, 0]);
    let mut client = third.client("cay").user(&cay).durable().connect();
    assert_eq!(client.suback_code("b"), QUOTA_EXCEEDED);
    client.unsubscribe("a/1");
    assert_eq!(client.suback_code("b"), 0);
}

#[test]
fn a_user_has_so_many_retained_messages_and_bytes() {
    let [first, second, third] = nodes("");
    let dan =
        first.user_with_role("dan", json!({ "quotas": { "retained_messages": 3, "retained_bytes": 100 } }));
    let mut other = third.client("other").user(&first.user_with_role("eva", json!({}))).connect();
    other.subscribe("will", 0);
    let retained = |topic: &str, bytes| message(topic, vec![0; bytes]).retained();
    drop(first.client("dan-0").user(&dan).will(retained("will", 1)).connect());
    other.message();
    let mut burst = first.client("dan-1").user(&dan).connect();
    for number in 1..=8 {
        burst.begin_publish(&retained(&format!("r/{number}"), 1));
    }
    let codes = [(); 8].map(|()| burst.expect(PUBACK).reason());
    assert_eq!((&codes[..2], &codes[2..]), (&[0; 2][..], &[QUOTA_EXCEEDED; 6][..]));
    let elsewhere = second.client("dan-2").user(&dan);
    assert_eq!(elsewhere.clone().will(retained("will/2", 1)).connack_code(), QUOTA_EXCEEDED);
    let mut client = elsewhere.connect();
    let steps = [
        ("r/3", 1, false),
        ("r/1", 89, false),
        ("r/1", 88, true),
        ("r/1", 0, true),
        ("r/3", 1, true),
        ("r/4", 1, false),
    ];
    for (topic, bytes, fits) in steps {
        assert_eq!(
            client.try_publish(retained(topic, bytes)),
            if fits { 0 } else { QUOTA_EXCEEDED },
            "{topic}: {bytes}"
        );
    }
    client.publish("r/4", "not retained");
    other.publish_all([retained("r/2", 1)]);
    second.until(|| client.try_publish(retained("r/4", 1)), |code| *code == 0);
}
