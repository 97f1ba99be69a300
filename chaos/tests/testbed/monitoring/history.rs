//! What was sent, who is behind and why: asked of three nodes, of which one is killed in between.

use std::time::Duration;

use holdfast_chaos::sim::{ApiRequest, Exchange};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::described::Described;
use crate::helpers::answers::{
    becomes, column, encoded, fields, having, list, rows, settled, sorted, sum, text,
};
use crate::helpers::client::{Client, Connect};
use crate::helpers::cluster::{Node, WAIT_MAX, node, seconds};
use crate::helpers::packets::{Message, PUBACK, Properties, message};
use crate::helpers::sessions::{
    AUTHENTICATION_METHOD, MAXIMUM_PACKET_SIZE, RECEIVE_MAXIMUM, leave_session, repeated, subscriber,
};

const POSITION: &str = "holdfast-position";

/// Three nodes whose clients may use `kelp/#` and `other`, and only publish to `secret`.
struct Site {
    nodes: [Node; 3],
    api: Described,
    _acl: NamedTempFile,
}

impl Site {
    fn new() -> Self {
        let acl = NamedTempFile::new().expect("a file");
        let rules = "topic readwrite kelp/#\ntopic readwrite other\ntopic write secret\n";
        std::fs::write(&acl, rules).expect("it is writable");
        let access = format!("access.acl_file = {:?}\naccess.replay_users = [\"*\"]", acl.path());
        let nodes =
            settled(&format!("allow_anonymous = true\nlimits.client.subscribes = [\"500/s\"]\n{access}"));
        let api = Described::of(&nodes[0]);
        api.expect(&nodes, "health", |health| health["sentence"].clone(), json!("All is well."));
        Self { nodes, api, _acl: acl }
    }

    /// Returns the others.
    fn kill_third(&self) -> &[Node] {
        self.nodes[2].kill();
        let sentence = json!("Node 3 is down. The others serve everything.");
        self.api.expect(&self.nodes[..2], "health", |health| health["sentence"].clone(), sentence);
        &self.nodes[..2]
    }
}

#[track_caller]
fn refuse(node: &Node, client_id: &str) {
    let unknown_method = Properties::default().with_text(AUTHENTICATION_METHOD, "unknown");
    assert_eq!(node.client(client_id).properties(unknown_method).try_connect().err(), Some(Some(0x8C)));
}

/// It holds two messages, and acknowledges none.
fn stuck(connect: Connect) -> Connect {
    connect.manual().number(RECEIVE_MAXIMUM, 2)
}

#[track_caller]
fn replay(client: &mut Client, filter: &str) {
    assert_eq!(
        client.try_subscribe(filter, 1, &Properties::default().with_user("holdfast-from", "first")),
        1
    );
}

/// The messages that a stream has brought so far.
fn streamed(stream: &Exchange) -> Value {
    let body = stream.response().text();
    body.lines().filter_map(|line| serde_json::from_str::<Value>(line.strip_prefix("data: ")?).ok()).collect()
}

/// Opens a stream of live messages.
fn live(node: &Node, request: ApiRequest) -> Exchange {
    let stream = node.begin(request);
    becomes(node, || stream.response().status, 200);
    stream
}

/// A rate is for one second, and a step has ten.
fn in_steps(rates: f64) -> Value {
    json!((10.0 * rates).round() as u64)
}

/// The published, forbidden and refused of all steps.
fn totals(rates: &Value) -> Value {
    let steps = &rates["steps"];
    let forbidden = sum(&column(steps, "dropped_by_reason"), "not_authorized");
    [sum(steps, "published"), forbidden, sum(steps, "refused")].map(in_steps).into()
}

fn last_step(rates: &Value) -> &Value {
    list(&rates["steps"]).last().unwrap_or(&Value::Null)
}

#[test]
fn rates_and_events_are_the_same_on_all_nodes_and_outlive_a_node() {
    let site = Site::new();
    let Site { nodes, api, .. } = &site;
    api.expect(nodes, "rates", |rates| last_step(rates)["missing_nodes"].clone(), json!([]));
    let mut publisher = nodes[2].client("publisher").connect();
    publisher.publish_all(repeated("kelp/a", 70));
    assert!(repeated("forbidden", 5).all(|one| publisher.try_publish(one) == 0x87));
    (0..11).for_each(|_| refuse(&nodes[2], "stranger"));

    api.expect(nodes, "rates", totals, json!([75, 5, 11]));
    assert!(
        list(&api.get(&nodes[0], "rates")["steps"]).iter().any(|step| step["acknowledge_p99_ms"].is_number())
    );
    let findings = |health: &Value| json!([health["level"], column(&health["findings"], "code")]);
    api.expect(nodes, "health", findings, json!(["warn", ["refusals"]]));
    api.expect(nodes, "cluster", |cluster| column(&cluster["nodes"], "clients"), json!([0, 0, 1]));
    let cluster = api.get(&nodes[0], "cluster");
    assert!(list(&cluster["nodes"]).iter().all(|node| node["disk_bytes"].is_u64()), "{cluster}");
    assert_eq!(
        [&cluster["session_groups"], &cluster["meta_group"]["replicas"]].map(|all| list(all).len()),
        [2, 3]
    );
    assert_eq!(cluster["sessions"]["connected"], 1);
    let led = column(&having(&cluster["partitions"], "leader", 3), "id");
    let are_ongoing = |kind: &'static str| {
        move |events: &Value| -> Value {
            list(&having(&having(events, "kind", kind), "node", 3))
                .iter()
                .map(|one| one["to"].is_null())
                .collect()
        }
    };

    let left = site.kill_third();
    api.expect(left, "cluster/events", are_ongoing("node_down"), json!([true]));
    let has_lost_all = |events: &Value| {
        let lost = column(&having(events, "previous_node", 3), "partition");
        json!(list(&led).iter().all(|partition| list(&lost).contains(partition)))
    };
    api.expect(left, "cluster/events", has_lost_all, json!(true));
    api.expect(left, "rates", |rates| rates["missing_nodes"].clone(), json!([3]));
    let behind = |cluster: &Value| -> Value {
        let replicas = list(&cluster["meta_group"]["replicas"]).iter();
        replicas.filter(|one| one["behind"].as_u64() > Some(0)).map(|one| one["node"].clone()).collect()
    };
    api.expect(left, "cluster", behind, json!([3]));
    let third =
        |cluster: &Value| json!([cluster["nodes"][2]["clients"], cluster["nodes"][2]["since"].is_string()]);
    api.expect(left, "cluster", third, json!([null, true]));
    assert_ne!(having(&api.get(&left[0], "health")["findings"], "code", "copies_missing"), json!([]));

    nodes[2].start();
    api.expect(nodes, "cluster/events", are_ongoing("node_down"), json!([false]));
    api.expect(nodes, "cluster/events", are_ongoing("node_started"), json!([false, false]));
    api.expect(nodes, "rates", totals, json!([75, 5, 11]));
    for path in ["rates", "cluster/events"] {
        let answers = || nodes.each_ref().map(|node| api.get(node, path));
        nodes[0].until(answers, |[first, second, third]| first == second && second == third);
    }
    nodes[0].post("cluster/nodes/3/drain", Value::Null);
    api.expect(nodes, "cluster/events", are_ongoing("node_draining"), json!([true]));
}

/// What the nodes have to know about the clients of the next test.
fn expect_clients(api: &Described, asked: &[Node], missing: &[u64]) {
    let window = |diver: &Value| {
        let connection = fields(&diver["connection"], "inflight_window receive_maximum transport limits");
        json!([diver["inflight"], diver["will_topic"], connection])
    };
    api.expect(
        asked,
        "clients/diver",
        window,
        json!([2, "kelp/will/x", [2, 2, "mqtt", { "subscribes": ["500/s"] }]]),
    );
    let mut events = vec![("connected", 1), ("connected", 2), ("refused", 2), ("refused", 3)];
    events.extend([("subscribed", 1), ("subscribed", 1), ("taken_over", 1)]);
    events.retain(|(_, node)| !missing.contains(node));
    let kinds = |page: &Value| json!([sorted(&rows(page, "kind node")), page["missing_nodes"]]);
    api.expect(asked, "clients/diver/events", kinds, json!([events, missing]));
    let waiting = |rates: &Value| json!([rates["waiting"], column(&rates["subscriptions"], "waiting")]);
    api.expect(asked, "clients/diver/rates", waiting, json!([15, [15, 10]]));
    api.expect(
        asked,
        "clients/clean/rates",
        |rates| fields(rates, "waiting waiting_is_more"),
        json!([10, false]),
    );
    let away = json!("It is away. 5 messages wait for it.");
    api.expect(asked, "clients/away/rates", |rates| rates["sentence"].clone(), away);
    api.expect(
        asked,
        "clients?order=backlog",
        |page| sorted(&column(page, "client_id")),
        json!(["away", "diver"]),
    );
    for (path, names, expected) in [
        (
            "clients/silent/events",
            "kind reason",
            json!([["closed", "keep alive timeout"], ["connected", null]]),
        ),
        ("clients?prefix=clean", "subscriptions inflight", json!([[1, 2]])),
        ("clients/clean/subscriptions", "filter", json!([["kelp/a"]])),
        ("subscriptions?topic=kelp/a", "client_id", json!([["clean"], ["diver"], ["diver"]])),
    ] {
        api.expect(asked, path, |page| rows(page, names), expected);
    }
    let topics = |page: &Value| json!([rows(page, "name subscribers"), page["missing_nodes"]]);
    api.expect(asked, "topics?under=kelp&prefix=a", topics, json!([[["a", 2]], missing]));
}

#[test]
fn every_node_knows_the_window_the_events_and_the_backlog_of_a_client() {
    let site = Site::new();
    let Site { nodes, api, .. } = &site;
    let mut first = subscriber(nodes[0].client("diver").durable(), "kelp/+");
    first.subscribe("kelp/a", 1);
    let mut diver = stuck(nodes[1].client("diver").durable()).will(message("kelp/will/x", "")).connect();
    assert_eq!(first.wait_until_closed(), Some(0x8E));
    assert_eq!(diver.try_subscribe("secret", 1, &Properties::default()), 0x87);
    refuse(&nodes[2], "diver");
    let _clean = subscriber(stuck(nodes[1].client("clean")), "kelp/a");
    leave_session(nodes[0].client("away"), "kelp/b");
    let _silent = nodes[0].client("silent").keep_alive(1).connect();
    let mut publisher = nodes[0].client("publisher").connect();
    publisher.publish_all(repeated("kelp/a", 12));
    let held = [diver.message(), diver.message()];
    publisher.publish_all(repeated("kelp/b", 5).chain(repeated("other", 30)));
    expect_clients(api, nodes, &[]);
    let left = site.kill_third();
    expect_clients(api, left, &[3]);

    let stands = |rates: &Value| fields(last_step(rates), "waiting delivered");
    api.expect(left, "clients/diver/rates", stands, json!([15, 0.0]));
    for message in held {
        diver.acknowledge(PUBACK, message.packet_id, 0);
    }
    publisher.publish_all(repeated("kelp/a", 10_100));
    api.expect(left, "clients/diver/rates", |rates| in_steps(sum(&rates["steps"], "delivered")), json!(2));
    let slow = |events: &Value| {
        column(&having(&having(events, "kind", "slow_consumer"), "client_id", "diver"), "to")
    };
    api.expect(left, "cluster/events", slow, json!([null]));
    for node in left {
        let falls_behind = || {
            publisher.publish("kelp/a", "");
            let behind = having(&api.get(node, "health")["findings"], "code", "client_behind");
            let rates = api.get(node, "clients/diver/rates");
            json!([
                sorted(&column(&behind, "subject")),
                text(&rates["sentence"]).ends_with("so it lags more and more.")
            ])
        };
        becomes(node, falls_behind, json!([["clean", "diver"], true]));
    }
}

/// What the nodes have to know about the messages of the next test.
fn expect_traces(api: &Described, asked: &[Node]) {
    for (client_id, topic, step, words) in [
        ("clean", "kelp/a", "delivered", "behind 3 older messages"),
        ("small", "kelp/large", "delivered", "larger than the 128 bytes"),
        ("publisher", "other", "matches", "No Local"),
        ("member", "kelp/held", "delivered", "sent, and not acknowledged"),
        ("absent", "kelp/a", "delivered", "member of $share/idle/kelp/a"),
        ("replayer", "kelp/a", "delivered", "until its replay"),
        ("replayer", "secret", "allowed", "may not read"),
    ] {
        let end = |trace: &Value| {
            let last = list(&trace["steps"]).last().map(|step| fields(step, "step passed"));
            let sentence = text(&trace["sentence"]);
            json!([trace["client_id"], last, if sentence.contains(words) { words } else { sentence }])
        };
        let path = format!("clients/{client_id}/trace?topic={topic}");
        api.expect(asked, &path, end, json!(["publisher", [step, false], words]));
    }
    api.expect(
        asked,
        "shared_subscriptions",
        |page| rows(page, "share member_count"),
        json!([["crew", 1], ["idle", 1]]),
    );
    api.expect(asked, "messages/density?step=auto", |page| json!(sum(page, "messages")), json!(10.0));
    let listed = api.get(&asked[0], "messages");
    assert_eq!(listed["retention"]["age_seconds"], 7 * 86_400);
    for (at, one) in list(&listed).iter().enumerate() {
        let path = format!("messages?partition={}&offset={}", one["partition"], one["offset"]);
        api.expect(
            asked,
            &path,
            |page| column(page, "position"),
            list(&column(&listed, "position"))[at..].into(),
        );
    }
}

#[test]
fn a_trace_knows_replays_shared_subscriptions_rights_and_clean_sessions() {
    let site = Site::new();
    let Site { nodes: nodes @ [first, second, third], api, .. } = &site;
    let mut publisher = first.client("publisher").connect();
    let no_local = 4;
    publisher.subscribe("other", 1 | no_local);
    let _clean = subscriber(stuck(second.client("clean")), "kelp/a");
    let _small = subscriber(second.client("small").number(MAXIMUM_PACKET_SIZE, 128), "kelp/large");
    let _member = subscriber(second.client("member").durable().manual(), "$share/crew/kelp/held");
    leave_session(second.client("absent"), "$share/idle/kelp/a");
    publisher.publish("secret", "").publish_all(repeated("kelp/a", 6));
    publisher.publish("other", "").publish("kelp/held", "").publish("kelp/large", [b'x'; 200]);
    let mut replayer = stuck(third.client("replayer").durable()).connect();
    replay(&mut replayer, "#");
    let sent = [replayer.message(), replayer.message()];
    assert!(sent.iter().all(|one| one.topic != "secret" && one.properties.user(POSITION).is_some()));
    expect_traces(api, nodes);
    api.expect(nodes, "clients?prefix=replayer", |page| column(page, "inflight"), json!([2]));

    let stream = live(second, ApiRequest::new("GET", "messages/live?contains=needle&client_id=publisher"));
    let left = site.kill_third();
    expect_traces(api, left);
    let mut again = stuck(first.client("replayer").durable()).connect();
    for before in sent {
        assert_eq!(again.message(), Message { dup: true, ..before });
    }
    first.post("publish", json!({ "topic": "kelp/live", "payload": "needle of the API" }));
    publisher.publish("kelp/live", "hay").publish("kelp/live", "a needle");
    becomes(first, || column(&streamed(&stream), "payload_bytes"), json!([8]));

    second.post(
        &format!("shared_subscriptions/{}/reset", encoded("$share/idle/kelp/a")),
        json!({ "to": "now" }),
    );
    let has_passed = |trace: &Value| json!(list(&trace["steps"]).last().map(|step| [&step["passed"]]));
    api.expect(left, "clients/absent/trace?topic=kelp/a", has_passed, json!([null]));
    let actions =
        |page: &Value| list(page).iter().map(|one| fields(&one["changes"][0], "kind name")).collect();
    api.expect(left, "audit", actions, json!([["reset", "$share/idle/kelp/a"], ["publish", "kelp/live"]]));
}

#[test]
fn a_topic_counts_once_on_however_many_nodes_it_is_published() {
    let nodes = settled::<3>("");
    for (number, node) in nodes.iter().enumerate() {
        let few = (5 * number..5 * number + 10).map(|at| format!("kelp/few/{at}"));
        let many = (0..300).flat_map(|at| [format!("kelp/own/{number}/{at}"), format!("kelp/same/{at}")]);
        node.publish_all(few.chain(many).map(|topic| message(&topic, "")));
    }
    let expected = json!([["few", 20], ["own", 900], ["same", 300]]);
    Described::of(&nodes[0]).expect(&nodes, "topics?under=kelp/", |page| rows(page, "name topics"), expected);
}

#[test]
fn retention_waits_for_the_replay_of_a_durable_session_and_ends_that_of_a_clean_one() {
    let node = node("partitions = 2\nretention.node_bytes = \"1MiB\"");
    let mut publisher = node.client("publisher").connect();
    publisher.publish_all((0..20).map(|number| message(&format!("t/{number}"), "x")));
    let stored = node.get("messages");
    let topics =
        [0, 1].map(|partition| text(&having(&stored, "partition", partition)[0]["topic"]).to_owned());
    // This session holds the log until both replays have begun.
    leave_session(node.client("holder"), "#");
    // Two of them leave room for a DISCONNECT in the buffer of a socket.
    publisher.publish_all((0..2_400).map(|number| message(&topics[number % 2], [0; 1_600])));
    replay(&mut stuck(node.client("durable").durable()).connect(), &topics[0]);
    let mut clean = stuck(node.client("clean")).connect();
    replay(&mut clean, &topics[1]);
    let mut held = vec![clean.message()];
    node.client("holder").connect();
    let are_cut =
        |cluster: &Value| [0, 1].map(|at| cluster["partitions"][at]["first_offset"].as_u64() > Some(30));
    becomes(&node, || are_cut(&node.get("cluster")), [false, true]);

    while !clean.is_closed() && node.now() < WAIT_MAX {
        for message in held {
            clean.acknowledge(PUBACK, message.packet_id, 0);
        }
        node.sleep(Duration::from_millis(50));
        held = clean.take_messages();
    }
    assert_eq!(clean.wait_until_closed(), Some(0x97));
    let payloads = node.client("durable").durable().connect().payloads(1_201);
    assert_eq!(Vec::from_iter(payloads.iter().map(String::len)), [&[1], &[1_600; 1_200][..]].concat());
}

#[test]
fn nobody_can_invent_a_position() {
    let node = node("");
    let kept = Properties::default().with_user("holdfast-positions", "stays");
    let forged = Properties::default().with_user(POSITION, "1.2.3").with_user("holdfast-positions", "stays");
    let forgery = message("t", "").with(forged);
    let mut reader = subscriber(node.client("reader"), "t");
    node.client("forger").will(forgery.clone()).connect().publish_all([forgery]);
    let pairs =
        json!([{ "name": POSITION, "value": "1.2.3" }, { "name": "holdfast-positions", "value": "stays" }]);
    node.post("publish", json!({ "topic": "t", "user_properties": pairs }));
    for _ in 0..3 {
        assert_eq!(reader.message().properties, kept);
    }
    replay(&mut reader, "t");
    let stored = node.get("messages");
    assert_eq!(list(&stored).len(), 3);
    for one in list(&stored) {
        assert_eq!(reader.message().properties, kept.clone().with_user(POSITION, text(&one["position"])));
    }
}

#[test]
fn a_publish_through_the_api_has_the_limits_of_a_client() {
    let sizes = "packet_bytes_max = \"4KiB\"\nconnect_bytes_max = \"4KiB\"";
    let node = node(&format!("[mqtt]\nretained_available = false\ntopic_levels_max = 3\n{sizes}"));
    let api = Described::of(&node);
    for wrong in [
        json!({ "topic": "t", "retain": true }),
        json!({ "topic": "a/b/c/d" }),
        json!({ "topic": "t", "payload": "x".repeat(5_000) }),
        json!({ "topic": "t", "response_topic": "#" }),
    ] {
        assert_eq!(node.call("POST", "publish", wrong.clone()).0, 400, "{wrong}");
    }
    let right =
        json!({ "topic": "a/b/c", "is_text": true, "response_topic": "back", "correlation_data": "AAE=" });
    node.post("publish", right.clone());
    let stored = &api.get(&node, "messages")["items"][0];
    let shown = api.get(&node, &format!("messages/{}/{}", stored["partition"], stored["offset"]));
    let names = "is_text response_topic correlation_data";
    assert_eq!(fields(&shown["properties"], names), fields(&right, names));
    let density = api.get(&node, "messages/density?step=auto");
    assert!(density["step_seconds"].as_u64().unwrap() <= 10 && sum(&density, "messages") == 1.0, "{density}");
}

#[test]
fn subscribers_are_counted_only_as_far_as_that_delays_no_delivery() {
    let node = node("workers = 1");
    node.publish_all((0..100).map(|number| message(&format!("a/a/a/a/a/a/{number:02}"), "")));
    let filter = |number: u32| {
        (0..6).map(|bit| if number >> bit & 1 == 0 { "a/" } else { "+/" }).collect::<String>() + "+"
    };
    let mut readers: Vec<Client> = (0..50).map(|_| node.client("").connect()).collect();
    for reader in &mut readers {
        for number in 0..64 {
            reader.begin_subscribe(&filter(number), 0, &Properties::default());
        }
    }
    let ends = |page: &Value| {
        json!([list(page).len(), page["items"][0]["subscribers"], page["items"][99]["subscribers"]])
    };
    Described::of(&node).expect(&[node], "topics?under=a/a/a/a/a/a", ends, json!([100, 50, null]));
}

/// The role `own`, which may use all topics below the name of its user but one.
fn set_own_role(node: &Node, denied: &str) {
    let rules = json!([{ "allow": "both", "topic": "${user}/#" }, { "deny": "both", "topic": denied }]);
    node.put("access/roles/own", json!({ "rules": rules }));
}

/// The requests for all routes that need a credential, and that neither read nor publish messages.
fn other_routes(api: &Described) -> Vec<ApiRequest> {
    let of_messages = ["publish", "request", "messages", "live", "{offset}", "payload"];
    let mut requests = Vec::new();
    for (path, route) in api.0["paths"].as_object().expect("an object") {
        let segments =
            Vec::from_iter(path.split('/').map(|part| if part.starts_with('{') { "1" } else { part }));
        for method in ["GET", "PUT", "POST", "PATCH", "DELETE"] {
            let is_closed = !list(&route[method.to_lowercase()]["security"]).is_empty();
            if is_closed && !of_messages.iter().any(|end| path.ends_with(&format!("/{end}"))) {
                requests.push(ApiRequest::new(method, &segments.join("/")));
            }
        }
    }
    requests
}

#[test]
fn a_token_with_topic_roles_reads_and_publishes_what_a_client_may() {
    let site = Site::new();
    let Site { nodes: [first, second, third], api, .. } = &site;
    first.put("admins/eve", json!({ "role": "admin", "password": "kelp and seaweed" }));
    let wanted = json!({ "name": "kelp", "role": "admin", "topic_roles": ["own"] });
    assert_eq!(first.call("POST", "tokens", wanted.clone()).0, 400);
    set_own_role(first, "kelp/private");
    let token = first.post("tokens", wanted)["token"].as_str().unwrap().to_owned();
    let get = |node: &Node, path: &str| node.send(&ApiRequest::new("GET", path).token(&token));
    let publish = |topic| ApiRequest::new("POST", "publish").json(&json!({ "topic": topic })).token(&token);
    assert_eq!(
        ["kelp/a", "kelp/private", "other"].map(|topic| third.send(&publish(topic)).status),
        [204, 403, 403]
    );
    becomes(second, || column(&second.get("topics?under=kelp"), "name"), json!(["a"]));
    let mut publisher = second.client("buoy").connect();
    publisher.publish("kelp/private", "x").publish("other", "x");

    for node in site.kill_third() {
        let stored = node.get_until("messages", |page| list(page).len() == 3);
        assert_eq!(column(&get(node, "messages?filter=kelp/%23").json(), "topic"), json!(["kelp/a"]));
        assert_eq!(
            ["messages?filter=other", "messages/live?filter=other"].map(|path| get(node, path).status),
            [403; 2]
        );
        for one in list(&stored) {
            let place = format!("messages/{}/{}", one["partition"], one["offset"]);
            let from_place =
                format!("messages?filter=kelp/a&partition={}&offset={}", one["partition"], one["offset"]);
            let statuses =
                [format!("{place}/payload"), place, from_place].map(|path| get(node, &path).status);
            assert_eq!(statuses, [if one["topic"] == "kelp/a" { 200 } else { 404 }; 3], "{one}");
        }
    }
    let others = other_routes(api);
    assert!(others.len() > 50);
    for request in others {
        assert_eq!(first.send(&request.clone().token(&token)).status, 403, "{request}");
    }

    let stream = live(second, ApiRequest::new("GET", "messages/live?filter=kelp/%23").token(&token));
    publisher.publish("kelp/private", "").publish("kelp/a", "");
    second.sleep(seconds(2));
    set_own_role(first, "kelp/a");
    publisher.publish("kelp/a", "");
    second.finish(&stream);
    assert_eq!(column(&streamed(&stream), "topic"), json!(["kelp/a"]));
    assert_eq!(
        column(&get(second, "messages?filter=kelp/%23").json(), "topic"),
        json!(["kelp/private", "kelp/private"])
    );
}
