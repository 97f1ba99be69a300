//! Births are retained below `$sparkplug/certificates/`. Sparkplug 3.0, section 10.1.4.

use serde_json::json;

use super::site::TOPIC_ALIAS;
use crate::helpers::client::Connect;
use crate::helpers::cluster::{node, seconds};
use crate::helpers::packets::{Properties, message};
use crate::helpers::recording::Series;
use crate::helpers::users::{NOT_AUTHORIZED, allow, merged};

const PREFIX: &str = "$sparkplug/certificates/";
const NORTH: &str = "spBv1.0/north/NBIRTH/edge";
const SOUTH: &str = "spBv1.0/south/NBIRTH/edge";

/// The retained certificates that a client gets, as `TOPIC PAYLOAD` of their births.
fn certificates(client: &Connect) -> Vec<String> {
    let mut client = client.connect();
    // The copy of a birth may be stored after the birth is acknowledged.
    client.expect_nothing().suback_code("$sparkplug/#");
    let retained = client.drain().into_iter().filter(|one| one.retain);
    retained.map(|one| format!("{} {}", one.topic.replace(PREFIX, ""), one.text())).collect()
}

#[test]
fn a_certificate_needs_a_rule_for_it_and_the_right_to_its_birth() {
    let node = node("");
    let user = |name, filters: &[&str]| node.client("").user(&node.user_with_role(name, allow(filters)));
    let both = user("both", &["#", "$sparkplug/#"]);
    let north = user("north", &["spBv1.0/north/#", "$sparkplug/#"]);
    let mut live = north.connect();
    live.subscribe("$sparkplug/#", 0);
    let mut edge = user("plain", &["#"]).connect();
    edge.publish(SOUTH, "s");
    assert_eq!(certificates(&both), [format!("{SOUTH} s")]);
    edge.publish(NORTH, "n");
    let copy = format!("{PREFIX}{NORTH}");
    assert_eq!(live.message().topic, copy);
    assert_eq!(certificates(&north), [format!("{NORTH} n")]);
    assert!(certificates(&user("none", &["$sparkplug/#"])).is_empty());
    assert_eq!(edge.suback_code("$sparkplug/#"), NOT_AUTHORIZED);
    let shares = ["#", "spBv1.0/north/#"].map(|rest| live.suback_code(&format!("$share/g/{PREFIX}{rest}")));
    assert_eq!(shares, [NOT_AUTHORIZED, 0]);
    assert_eq!(live.try_publish(message(&copy, "x").retained()), NOT_AUTHORIZED);
    let retain = |payload| {
        node.call("POST", "publish", json!({ "topic": copy, "retain": true, "payload": payload })).0
    };
    assert_eq!(["x", ""].map(retain), [400, 204]);
    assert_eq!(certificates(&both), [format!("{SOUTH} s")]);
}

#[test]
fn a_copy_obeys_the_limits_and_never_stops_its_birth() {
    let series = Series::begin();
    let limits = [("storage.retained_index_bytes = 1", json!({})), ("", json!({ "retained_messages": 1 }))];
    for (dropped, (settings, quotas)) in (1..).zip(limits) {
        let node = node(settings);
        let login =
            node.user_with_role("edge", merged(allow(&["#", "$sparkplug/#"]), json!({ "quotas": quotas })));
        let client = node.client("").user(&login);
        let alias = Properties::default().with_number(TOPIC_ALIAS, 1);
        let mut edge = client.connect();
        edge.publish_all([message(NORTH, "1").with(alias.clone())]);
        assert_eq!(certificates(&client), [format!("{NORTH} 1")]);
        let mut host = client.connect();
        host.subscribe(SOUTH, 0);
        edge.publish(SOUTH, "x");
        assert_eq!(host.message().topic, SOUTH);
        edge.publish_all([message("", "2").qos(0).with(alias)]);
        assert_eq!(certificates(&client), [format!("{NORTH} 2")]);
        node.sleep(seconds(1));
        let counted = series.value(r#"holdfast_messages_dropped_total{reason="birth_certificate"}"#);
        assert_eq!(counted, Some(f64::from(dropped)));
    }
}

#[test]
fn copies_can_be_switched_off() {
    for setting in ["mqtt.sparkplug_aware", "mqtt.retained_available"] {
        let node = node(&format!("{setting} = false"));
        node.publish_all([message(NORTH, "x")]);
        assert!(certificates(&node.client("host")).is_empty(), "{setting}");
    }
}
