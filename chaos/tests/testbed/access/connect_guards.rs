//! The guards against abuse let slow devices and scripts pass.

use std::time::Duration;

use serde_json::json;

use crate::helpers::cluster::{Node, node, seconds};
use crate::helpers::packets::{CONNACK, message};
use crate::helpers::recording::Series;
use crate::helpers::users::{NOT_AUTHORIZED, login};

const CONNECTION_RATE_EXCEEDED: u8 = 0x9F;

/// A node that lets a client id connect so often.
fn limited_to(rate: &str) -> Node {
    node(&format!("limits.connects.client_id = \"{rate}\""))
}

#[test]
fn a_connect_may_come_14_seconds_after_the_socket() {
    let node = node("");
    let connect = node.client("slow");
    let bytes = connect.encode();
    let [mut silent, mut halting] = [connect.open(), connect.open()];
    halting.send(&bytes[..5]);
    node.sleep(seconds(14));
    assert_eq!(halting.send(&bytes[5..]).expect(CONNACK).reason(), 0);
    assert_eq!(silent.send(&bytes).expect(CONNACK).reason(), 0);
}

#[test]
fn a_script_above_the_limit_is_slowed_and_loses_nothing() {
    for has_user in [false, true] {
        let node = limited_to("10/s");
        let login = if has_user { node.user_with_role("ann", json!({})) } else { login("unverified", "x") };
        let mut reader = node.client("reader").user(&login).connect();
        reader.subscribe("t", 0);
        let began = node.now();
        for number in 0..30 {
            let mut script = node.client("script").version(4).user(&login).connect();
            script.publish_all([message("t", number.to_string()).qos(number % 2)]).disconnect();
        }
        assert!(node.now() - began > Duration::from_millis(1_900));
        assert_eq!(reader.payloads(30), Vec::from_iter((0..30).map(|number| number.to_string())));
    }
}

#[test]
fn clients_that_share_an_id_are_refused_even_after_one_disconnect() {
    let twin = limited_to("4/s").client("twin");
    twin.connect().disconnect();
    assert!((0..100).any(|_| twin.connack_code() == CONNECTION_RATE_EXCEEDED));
}

#[test]
fn a_client_is_refused_if_its_wait_would_outlast_the_connect_timeout() {
    let script = limited_to("1/h").client("script");
    script.connect().disconnect();
    assert_eq!(script.connack_code(), CONNECTION_RATE_EXCEEDED);
}

#[test]
fn a_user_that_is_removed_while_its_connect_waits_does_not_stay() {
    let series = Series::begin();
    let node = limited_to("1/4s");
    let script = node.client("script").user(&node.user_with_role("ann", json!({})));
    script.connect().disconnect();
    let mut client = script.begin();
    node.until(
        || series.value(r#"holdfast_limited_total{limit="connects_client_id"}"#),
        |count| *count > Some(0.0),
    );
    node.delete("access/users/ann");
    let codes: Vec<u8> = std::iter::from_fn(|| client.receive()).map(|packet| packet.reason()).collect();
    assert!(matches!(codes[..], [] | [NOT_AUTHORIZED]), "{codes:x?}");
}
