//! Findings about single clients, and captures of their packets, over three nodes.

use base64::prelude::{BASE64_STANDARD, Engine};
use holdfast_chaos::sim::ApiRequest;
use serde_json::{Value, json};

use crate::helpers::answers::{assert_says, finding, list, settled, text};
use crate::helpers::cluster::node;
use crate::helpers::packets::{PUBACK, Properties, message};
use crate::helpers::sessions::{AUTHENTICATION_METHOD, leave_session, repeated, subscriber};

const AUTHENTICATION_DATA: u8 = 0x16;

#[test]
fn takeovers_and_reconnects_are_added_up_over_the_nodes() {
    let nodes = settled::<3>("");
    let gate = |turn: u8| nodes[usize::from(turn % 2)].client("gate-7").address([127, 0, 1, turn]).connect();
    let _gates = Vec::from_iter((0..9).map(gate));
    for turn in 0..12 {
        nodes[turn % 3].client("looper").connect().disconnect();
    }
    let is_complete = |conflict: &Value| text(&conflict["detail"]).contains("taken over 8 times");
    let conflict = nodes[2].until(|| finding(&nodes[2], "client_id_conflict"), is_complete);
    assert_says(&conflict["detail"], "127.0.1.7:");
    assert_says(&conflict["detail"], "127.0.1.8:");
    let is_complete = |looping: &Value| looping["detail"] == "looper connected 12 times in a minute.";
    assert_eq!(
        nodes[0].until(|| finding(&nodes[0], "client_reconnecting"), is_complete)["subject"],
        "looper"
    );
}

#[test]
fn a_growing_backlog_is_one_finding_and_a_sleeping_device_none() {
    let [first, second, third] = settled("partitions = 1\nsession_groups = 2");
    for (client_id, topic) in [("erp-1", "orders"), ("erp-2", "orders"), ("sleeper", "commands")] {
        leave_session(first.client(client_id), topic);
    }
    let mut publisher = second.client("publisher").connect();
    publisher.publish("commands", "").publish_all(repeated("orders", 10_500));
    let grow = || {
        publisher.publish("orders", "");
        finding(&third, "backlog_growing")
    };
    let growing = third.until(grow, |growing| text(&growing["detail"]).contains("at least 1 other client."));
    assert_says(&growing["subject"], "erp-");
    assert_says(&growing["detail"], "the oldest has waited");
    let rates = third.get("clients/sleeper/rates");
    assert_eq!(rates["waiting"], 1);
    assert!((1..180).contains(&rates["oldest_waiting_seconds"].as_u64().unwrap()), "{rates}");
}

fn kinds(capture: &Value) -> Vec<String> {
    list(capture)
        .iter()
        .map(|packet| format!("{} {}", text(&packet["direction"]), text(&packet["kind"])))
        .collect()
}

#[test]
fn a_capture_follows_a_client_id_over_nodes_and_refusals() {
    let [first, second, third] = settled("");
    let path = "clients/pump/capture";
    let mut pump = subscriber(first.client("pump").version(4).manual(), "t");
    third.post(path, json!({ "seconds": 60 }));
    second.publish_all(repeated("t", 2));
    for message in [pump.message(), pump.message()] {
        pump.acknowledge(PUBACK, message.packet_id, 0);
    }
    pump.send(&[0, 0]).wait_until_closed();
    let earlier = second.get(path);
    assert_eq!(kinds(&earlier), ["out PUBLISH", "out PUBLISH", "in PUBACK", "in PUBACK", "in MALFORMED"]);

    let method = Properties::default().with_text(AUTHENTICATION_METHOD, "OTHER");
    let refused = second.client("pump").properties(method.with_text(AUTHENTICATION_DATA, "secret"));
    assert!(refused.login("secret", "secret").try_connect().is_err());
    let later = first.get(&format!("{path}?after={}", text(&earlier["position"])));
    assert_eq!(kinds(&later), ["in CONNECT", "out CONNACK"]);
    assert_says(&later["items"][1]["codes"][0], "0x8c");
    assert!(!later.to_string().contains("secret"), "{later}");
}

#[test]
fn captures_are_bounded_audited_and_need_permissions() {
    let node = node("");
    let path = "clients/pump/capture";
    let start = |client_id: &str, seconds: u32| {
        ApiRequest::new("POST", &format!("clients/{client_id}/capture")).json(&json!({ "seconds": seconds }))
    };
    assert_eq!([0, 3_601, 60].map(|seconds| node.send(&start("pump", seconds)).status), [400, 400, 200]);
    let statuses = Vec::from_iter((0..8).map(|number| node.send(&start(&number.to_string(), 60)).status));
    assert_eq!(statuses, [200, 200, 200, 200, 200, 200, 200, 409]);
    node.client("pump").connect().publish_all(vec![message("t", [b'x'; 300]).qos(0); 3_000]).disconnect();
    let capture = node.get(path);
    assert!(capture["full_nodes"] == json!([1]) && capture["recording"] == false);
    assert_eq!(capture["items"][2]["payload"], BASE64_STANDARD.encode([b'x'; 256]));
    assert_eq!(node.get("audit")["items"][0]["changes"][0]["kind"], "capture");

    node.put("admins/ann", json!({ "role": "admin", "password": "kelp and seaweed" }));
    node.put("access/roles/own", json!({ "rules": [{ "allow": "both", "topic": "own/#" }] }));
    let token = |fields: Value| text(&node.post("tokens", fields)["token"]).to_owned();
    let read = |token: &str| node.send(&ApiRequest::new("GET", path).token(token));
    let shown = read(&token(json!({ "name": "operator", "role": "operator" }))).json();
    assert!(list(&shown).len() > 2 && list(&shown).iter().all(|packet| packet.get("payload").is_none()));
    for fields in [
        json!({ "name": "viewer", "role": "viewer" }),
        json!({ "name": "own", "role": "admin", "topic_roles": ["own"] }),
    ] {
        let token = token(fields);
        assert_eq!([read(&token).status, node.send(&start("pump", 60).token(&token)).status], [403; 2]);
    }
}
