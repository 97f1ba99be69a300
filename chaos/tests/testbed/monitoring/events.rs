//! Lifecycle events, as subscribers of `$events/client/+` get them.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::helpers::answers::{having, list, settled, sum, text};
use crate::helpers::client::Client;
use crate::helpers::cluster::{Node, node};
use crate::helpers::packets::{CONNACK, Message, Packet, Properties, UNSUBSCRIBE, message, string};
use crate::helpers::sessions::{MAXIMUM_PACKET_SIZE, leave_session, subscriber};

/// Events of requests without effect that a user gets one by one in a second.
const SINGLE_MAX: usize = 200;

fn publishing(kinds: &[&str]) -> String {
    format!("events.publish = {kinds:?}\n")
}

fn reader(node: &Node, client_id: &str) -> Client {
    subscriber(node.client(""), &format!("$events/client/{client_id}"))
}

fn parse(message: &Message) -> Value {
    let event: Value = serde_json::from_slice(&message.payload).expect("JSON");
    assert_eq!((message.qos, message.retain), (1, false));
    assert_eq!(message.properties.user("event").as_deref(), event["event"].as_str());
    event
}

/// The next event, which has to have these fields.
#[track_caller]
fn expect(reader: &mut Client, expected: Value) -> Value {
    let event = parse(&reader.message());
    for (name, value) in expected.as_object().expect("an object") {
        assert_eq!(event.get(name), Some(value), "{name} of {event}");
    }
    event
}

/// The next events that stand for `count` things. A summary stands for several.
#[track_caller]
fn standing_for(reader: &mut Client, count: u64) -> Value {
    let mut events = Vec::new();
    let mut total = 0;
    while total < count {
        let event = parse(&reader.message());
        total += event["count"].as_u64().unwrap_or(1);
        events.push(event);
    }
    assert_eq!(total, count);
    events.into()
}

/// An UNSUBSCRIBE of MQTT 5.0.
fn unsubscribe(filter: &str) -> Vec<u8> {
    Packet::new(UNSUBSCRIBE, [vec![0, 1, 0], string(filter)].concat()).encode()
}

#[test]
fn a_connection_is_reported_from_its_start_to_its_end() {
    let failures = ["authentication_failed", "authorization_failed", "message_dropped"];
    let node = node(&publishing(
        &[&["connected", "disconnected", "subscribed", "unsubscribed"], &failures[..]].concat(),
    ));
    let id = "a/b+#%";
    let encoded_id = "a%2Fb%2B%23%25";
    let reader = &mut reader(&node, encoded_id);
    let mut everything = subscriber(node.client(""), "#");
    let mut old = node.client(id).version(4).resuming().keep_alive(77).address([127, 0, 0, 7]).connect();
    let connected = json!({
        "event": "connected", "client_id": id, "user": null, "address": "127.0.0.7:1", "node": 1, "version": 4,
        "clean_start": false, "session_present": false, "keep_alive": 77
    });
    let epoch = expect(reader, connected)["epoch"].clone();
    let filter = "$share/g/x/#";
    old.subscribe("$SYS/none", 0).subscribe(filter, 2);
    let filters = json!([{ "filter": filter, "qos": 2, "result": "success" }]);
    expect(reader, json!({ "event": "subscribed", "epoch": epoch, "filters": filters }));
    for result in ["success", "not_subscribed"] {
        old.unsubscribe(filter);
        expect(
            reader,
            json!({ "event": "unsubscribed", "filters": [{ "filter": filter, "result": result }] }),
        );
    }
    let mut client = node.client(id).durable().connect();
    expect(
        reader,
        json!({ "event": "disconnected", "epoch": epoch, "reason": "taken_over", "taken_over": true }),
    );
    expect(reader, json!({ "event": "connected", "version": 5, "session_present": true }));

    for (reason, query) in
        [("client", ""), ("network", ""), ("protocol", ""), ("admin", ""), ("admin", "?forget=true")]
    {
        match reason {
            "client" => client.disconnect(),
            "protocol" => drop(client.send(&[0, 0]).wait_until_closed()),
            "admin" => drop(node.delete(&format!("clients/{encoded_id}{query}"))),
            _ => {}
        }
        drop(client);
        expect(reader, json!({ "event": "disconnected", "reason": reason, "taken_over": false }));
        client = node.client(id).connect();
        expect(reader, json!({ "event": "connected" }));
    }
    everything.expect_nothing();
}

#[test]
fn only_wanted_kinds_are_written_and_a_crash_loses_no_disconnect() {
    let node = node(&publishing(&["disconnected"]));
    leave_session(node.client("reader"), "$events/client/pump");
    let _pump = subscriber(node.client("pump"), "x");
    node.kill();
    node.start();
    let lost = json!({ "event": "disconnected", "client_id": "pump", "reason": "node_lost" });
    expect(&mut node.client("reader").durable().connect(), lost);
}

#[test]
fn a_client_cannot_forge_events_or_dead_letters() {
    let node = node(&publishing(&["disconnected"]));
    let mut reader = node.client("reader").connect();
    for topic in ["$dead_letter/x", "$integration/x", "$events/client/forger"] {
        reader.subscribe(topic, 1);
        let forged = message(topic, "x");
        assert_eq!(node.client("new").connect().try_publish(forged.clone()), 0x87);
        let mut old = node.client("old").version(4).connect();
        old.begin_publish(&forged.clone().qos(0));
        old.begin_publish(&forged.qos(2).retained());
        // A dead letter of a dead letter could multiply in a ring of bridges.
        assert_eq!(old.receive().is_none(), topic.starts_with("$dead_letter"));
    }
    for _ in 0..2 {
        node.client("forger").version(4).will(message("$events/client/forger", "x")).connect();
        expect(&mut reader, json!({ "event": "disconnected" }));
    }
    reader.expect_nothing();
}

#[test]
fn refusals_are_reported_to_those_whose_rule_names_the_events() {
    let acl = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&acl, "topic read $events/#\n").unwrap();
    let kinds = publishing(&["connected", "authentication_failed", "authorization_failed"]);
    let node = node(&format!("{kinds}allow_anonymous = true\naccess.acl_file = {:?}", acl.path()));
    let rules = json!([{ "allow": "both", "topic": "#" }, { "deny": "both", "topic": "secret/#" }]);
    node.put("access/roles/most", json!({ "rules": rules }));
    let password = node.put("access/users/ann", json!({ "roles": ["most"] }))["password"].clone();
    let reader = &mut reader(&node, "pump");

    assert!(node.client("pump").login("ann", "guess").try_connect().is_err());
    let failed =
        json!({ "event": "authentication_failed", "user": "ann", "epoch": null, "reason": "credentials" });
    assert!(!expect(reader, failed).to_string().contains("guess"));
    let _anonymous = node.client("pump").will(message("gone", "")).connect();
    expect(reader, json!({ "event": "authorization_failed", "action": "will", "topic": "gone" }));
    expect(reader, json!({ "event": "connected" }));
    let mut ann = node.client("pump").login("ann", text(&password)).connect();
    expect(reader, json!({ "event": "connected", "user": "ann" }));
    for filter in ["$events/client/+", "secret/#"] {
        assert_eq!(ann.try_subscribe(filter, 0, &Properties::default()), 0x87);
    }
    expect(
        reader,
        json!({ "event": "authorization_failed", "user": "ann", "action": "subscribe", "topic": "secret/#" }),
    );
    ann.begin_publish(&message("secret/a", "").qos(0));
    expect(reader, json!({ "event": "authorization_failed", "action": "publish", "topic": "secret/a" }));
}

#[test]
fn dropped_messages_are_counted_for_their_client() {
    let node = node(&publishing(&["message_dropped"]));
    let mut reader = reader(&node, "+");
    let _small = subscriber(node.client("small").number(MAXIMUM_PACKET_SIZE, 100), "large");
    for qos in [0, 1].repeat(5) {
        reader.publish_all([message("large", [0; 200]).qos(qos)]);
    }
    let events = having(&standing_for(&mut reader, 10), "event", "message_dropped");
    assert_eq!(
        sum(&having(&having(&events, "client_id", "small"), "reason", "packet_too_large"), "count"),
        10.0
    );
}

/// Checks the number of events that a burst has got one by one. It may lie in two seconds.
#[track_caller]
fn assert_limited(events: &Value, client_id: &str) {
    let single = list(&having(events, "client_id", client_id)).len();
    assert!((SINGLE_MAX..=2 * SINGLE_MAX).contains(&single), "{single}");
}

#[test]
fn requests_without_effect_above_the_limit_are_summed_up() {
    let node = node(&publishing(&["unsubscribed"]));
    let mut reader = reader(&node, "+");
    let mut client = node.client("noisy").connect();
    client.send(&unsubscribe("x").repeat(1_000));
    let events = standing_for(&mut reader, 1_000);
    assert_eq!(having(&events, "event", "unsubscribed"), events);
    assert_limited(&events, "noisy");
}

/// Each worker has more devices than events that are limited.
fn assert_own_events(node: &Node, reading_node: &Node) {
    let ids: BTreeSet<String> = (0..3 * SINGLE_MAX).map(|number| format!("d{number}")).collect();
    let mut reader = reader(reading_node, "+");
    let mut devices =
        Vec::from_iter(ids.iter().map(|id| node.client(id).number(MAXIMUM_PACKET_SIZE, 100).begin()));
    let assert_all = |reader: &mut Client, kind: &str| {
        let named =
            ids.iter().map(|_| text(&expect(reader, json!({ "event": kind }))["client_id"]).to_owned());
        assert!(named.collect::<BTreeSet<_>>() == ids, "some {kind} are summed up");
    };
    for device in &mut devices {
        device.begin_subscribe("fleet", 1, &Properties::default());
    }
    assert_all(&mut reader, "subscribed");
    reader.publish("fleet", [0; 200]);
    assert_all(&mut reader, "message_dropped");
    for device in &mut devices {
        device.send(&unsubscribe("fleet"));
    }
    assert_all(&mut reader, "unsubscribed");
}

#[test]
fn each_of_many_devices_has_its_own_events() {
    let settings = publishing(&["subscribed", "unsubscribed", "message_dropped"]);
    let single = node(&settings);
    assert_own_events(&single, &single);
    let [first, _, third] = settled(&settings);
    assert_own_events(&first, &third);
}

#[test]
fn neither_strangers_nor_another_user_displace_the_refusal_of_a_user() {
    let node =
        node(&format!("workers = 1\n{}", publishing(&["authentication_failed", "authorization_failed"])));
    node.put("access/roles/watcher", json!({ "rules": [{ "allow": "subscribe", "topic": "$events/#" }] }));
    let password = node.put("access/users/watcher", json!({ "roles": ["watcher"] }))["password"].clone();
    let watcher = |client_id| node.client(client_id).login("watcher", text(&password));
    let mut reader = subscriber(watcher("reader"), "$events/client/+");
    let [mut noisy, mut quiet] = ["noisy", "quiet"].map(|client_id| watcher(client_id).connect());
    let strangers = Vec::from_iter((0..300).map(|number| node.client(&format!("stranger-{number}")).begin()));
    for mut stranger in strangers {
        assert_eq!(stranger.expect(CONNACK).reason(), 0x87);
    }
    let forbidden = message("secret", "").qos(0);
    noisy.publish_all(vec![forbidden.clone(); 1_000]).unsubscribe("none");
    quiet.begin_publish(&forbidden);
    let events = standing_for(&mut reader, 1_301);
    assert_eq!(list(&having(&events, "client_id", "quiet")).len(), 1);
    assert_limited(&events, "noisy");
}

#[test]
fn connected_and_disconnected_alternate_while_a_client_moves_and_its_node_dies() {
    const MOVES: usize = 1_000;
    let kinds = publishing(&["connected", "disconnected"]);
    let nodes = settled::<3>(&format!("limits.connects.client_id = [\"10000/s\"]\n{kinds}"));
    let mut reader = reader(&nodes[MOVES % 3], "rover");
    let mut connection = None;
    for number in 0..MOVES {
        // The end of the old connection races with the new one, or the new one takes over.
        drop(connection.take_if(|_| number % 2 == 1));
        let rover = nodes[number % 3].client("rover");
        connection = Some(if number % 5 == 0 { rover } else { rover.durable() }.connect());
    }
    nodes[(MOVES - 1) % 3].kill();
    let mut last = Value::Null;
    for _ in 0..MOVES {
        let connected = expect(&mut reader, json!({ "event": "connected" }));
        assert!(connected["epoch"].as_u64() > last["epoch"].as_u64());
        last = expect(
            &mut reader,
            json!({ "event": "disconnected", "epoch": connected["epoch"], "node": connected["node"] }),
        );
    }
    assert_eq!(last["reason"], "node_lost");
}
