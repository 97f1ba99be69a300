//! What operators ask: is it well, did this message arrive, who is behind; and what they do: publish, and reset a shared
//! subscription. The answers are the same on every node.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::Command;

use serde_json::Value;

use crate::common::client::Client;
use crate::common::cluster::Cluster;
use crate::common::wire::{self, Connect, Message, PUBACK};
use crate::common::{self, Home, Node, PATIENCE, eventually, request};

fn ask(node: &Node, path: &str) -> Value {
    let (status, body) = request(node, "GET", path, "");
    assert_eq!(status, 200, "{path}: {body}");
    body
}

/// Name and result of the last step of a trace.
fn last_step(node: &Node, client: &str, topic: &str) -> (String, Option<bool>) {
    let trace = ask(node, &format!("/api/v1/clients/{client}/trace?topic={topic}"));
    let last = trace["steps"].as_array().and_then(|steps| steps.last()).expect("a step").clone();
    assert_eq!(trace["sentence"], last["detail"]);
    (last["step"].as_str().expect("a name").to_owned(), last["passed"].as_bool())
}

#[test]
fn a_trace_names_the_step_at_which_a_message_has_stopped() {
    let mut cluster = Cluster::three();
    let step = |name: &str, passed| (name.to_owned(), passed);
    let mut publisher = cluster.node(0).clean(5, "publisher");
    publisher.store("old", b"x");
    let (mut diver, _) = cluster.node(1).durable(5, "diver");
    for filter in ["kelp/+", "old"] {
        diver.subscribe(filter, 1);
    }
    publisher.store("other", b"x");
    publisher.store("kelp/a", b"x");
    let first = diver.expect_message();
    for number in 0..3 {
        let node = cluster.node(number);
        eventually("the message is on its way", || {
            last_step(node, "diver", "kelp/a") == step("delivered", Some(false))
        });
        assert_eq!(last_step(node, "diver", "none"), step("published", Some(false)));
        assert_eq!(last_step(node, "diver", "other"), step("matches", Some(false)));
        assert_eq!(last_step(node, "diver", "old"), step("matches", Some(false)));
        assert_eq!(request(node, "GET", "/api/v1/clients/nobody/trace?topic=kelp/a", "").0, 404);
    }
    diver.send(&wire::ack(PUBACK, first.id));
    let delivered = step("delivered", Some(true));
    eventually("the acknowledgement is recorded", || {
        last_step(cluster.node(0), "diver", "kelp/a") == delivered
    });
    drop(diver);
    eventually("it has gone", || ask(cluster.node(2), "/api/v1/clients/diver")["state"] == "disconnected");
    publisher.store("kelp/a", b"y");
    drop(publisher);
    cluster.kill(1);
    cluster.wait_well();
    let node = cluster.node(2);
    assert_eq!(last_step(node, "diver", "kelp/a"), step("delivered", Some(false)));
    let found = &ask(node, "/api/v1/messages?filter=kelp/a")["items"][1];
    let whole = ask(node, &format!("/api/v1/messages/{}/{}", found["partition"], found["offset"]));
    assert_eq!(
        whole["receivers"][0],
        serde_json::json!({ "client_id": "diver", "state": "waiting", "before": 0 })
    );
}

/// Events of a stream that begin with this name, as JSON.
struct Stream(BufReader<TcpStream>);

impl Stream {
    fn open(node: &Node, path: &str) -> Self {
        let mut stream = TcpStream::connect(node.http).expect("it listens");
        stream.set_read_timeout(Some(PATIENCE)).expect("a socket");
        write!(stream, "GET {path} HTTP/1.1\r\nHost: {}\r\n{}\r\n", node.http, node.operator_header())
            .expect("open");
        let mut reader = BufReader::new(stream);
        let mut line = String::new();
        reader.read_line(&mut line).expect("an answer");
        assert!(line.starts_with("HTTP/1.1 200"), "{line}");
        // The first comment means that it has begun.
        while line.trim() != ":" {
            line.clear();
            assert!(reader.read_line(&mut line).expect("an answer") > 0, "it has ended");
        }
        Self(reader)
    }

    /// The next event: its name, and its data.
    fn next(&mut self) -> (String, Value) {
        let (mut name, mut line) = (String::new(), String::new());
        loop {
            line.clear();
            assert!(self.0.read_line(&mut line).expect("an event") > 0, "it has ended");
            if let Some(event) = line.strip_prefix("event: ") {
                name = event.trim().to_owned();
            } else if let Some(data) = line.strip_prefix("data: ") {
                return (name, serde_json::from_str(data).expect("json"));
            }
        }
    }
}

#[test]
fn a_reader_sees_messages_of_all_nodes_as_they_come_and_how_many_it_misses() {
    const BURST: u64 = 2_000;
    let mut cluster = Cluster::three();
    for number in 0..3 {
        let mut stream = Stream::open(cluster.node(number), "/api/v1/messages/live?filter=kelp/%2B");
        let mut publisher = cluster.node((number + 1) % 3).clean(5, "publisher");
        // The other nodes learn of the reader a moment later.
        publisher.store("kelp/first", b"logged");
        let (name, first) = stream.next();
        assert_eq!(
            (name.as_str(), &first["topic"], &first["qos"]),
            ("message", &"kelp/first".into(), &1.into())
        );
        assert!(first["position"].is_string());
        let mut last = first;
        eventually("QoS 0 comes too", || {
            publisher.publish(&Message::new("kelp/live", 0, b"not logged"));
            publisher.store("kelp/end", b"end");
            let (_, message) = stream.next();
            last = message;
            last["topic"] == "kelp/live"
        });
        assert_eq!((&last["qos"], &last["position"]), (&0.into(), &Value::Null));
    }
    let mut stream = Stream::open(cluster.node(0), "/api/v1/messages/live?filter=burst");
    let mut publisher = cluster.node(0).clean(5, "publisher");
    publisher.store_all((0..BURST).map(|_| Message::new("burst", 1, b"x")), 200);
    let (mut came, mut skipped) = (0, 0);
    while came + skipped < BURST {
        match stream.next() {
            (name, _) if name == "message" => came += 1,
            (_, data) => skipped += data["skipped"].as_u64().expect("a number"),
        }
    }
    assert_eq!(came + skipped, BURST);
    assert!(skipped > 0, "nobody reads {came} messages");
}

#[test]
fn a_shared_subscription_is_listed_everywhere_and_continues_where_an_operator_says() {
    let mut cluster = Cluster::three();
    let (mut first, _) = cluster.node(0).durable(5, "first");
    let (second, _) = cluster.node(1).durable(5, "second");
    first.subscribe("$share/crew/kelp/+", 1);
    let mut second = second;
    second.subscribe("$share/crew/kelp/+", 1);
    let mut publisher = cluster.node(2).clean(5, "publisher");
    for number in 0..4 {
        publisher.store(&format!("kelp/{number}"), b"x");
    }
    let take = |first: &mut Client, second: &mut Client, count: usize| {
        let mut came = 0;
        while came < count {
            for client in [&mut *first, &mut *second] {
                if let common::client::Received::Packet(packet) =
                    client.receive(std::time::Duration::from_millis(50))
                {
                    client.send(&wire::ack(PUBACK, packet.message(5).id));
                    came += 1;
                }
            }
        }
    };
    take(&mut first, &mut second, 4);
    for number in 0..3 {
        let node = cluster.node(number);
        eventually("the list is the same everywhere", || {
            let list = ask(node, "/api/v1/shared_subscriptions");
            let one = &list["items"][0];
            let members = one["members"].as_array().map_or(0, Vec::len);
            (&one["share"], &one["filter"], members) == (&"crew".into(), &"kelp/+".into(), 2)
                && one["unacknowledged"] == 0
                && one["node"].is_u64()
        });
    }
    let reset = |node: &Node, name: &str, to: &str| {
        let path = format!("/api/v1/shared_subscriptions/{name}/reset");
        request(node, "POST", &path, &format!("{{\"to\":\"{to}\"}}")).0
    };
    let name = "%24share%2Fcrew%2Fkelp%2F%2B";
    for number in 0..3 {
        assert_eq!(reset(cluster.node(number), name, "first"), 202);
        take(&mut first, &mut second, 4);
    }
    assert_eq!(reset(cluster.node(0), name, "yesterday"), 400);
    assert_eq!(reset(cluster.node(0), "crew", "now"), 404);
    drop((first, second));
    // A member whose end is not noticed yet would get the next message, and keep it over the reset.
    for id in ["first", "second"] {
        let path = format!("/api/v1/clients/{id}");
        eventually("it has gone", || ask(cluster.node(2), &path)["state"] == "disconnected");
    }
    publisher.store("kelp/missed", b"x");
    assert_eq!(reset(cluster.node(1), name, "now"), 202);
    eventually("nothing is behind", || {
        ask(cluster.node(2), "/api/v1/shared_subscriptions")["items"][0]["behind"] == 0
    });
    let (mut first, _) = cluster.node(0).durable(5, "first");
    publisher.store("kelp/new", b"x");
    assert_eq!(first.expect_message().topic, "kelp/new");
}

#[test]
fn health_says_in_a_sentence_what_is_wrong() {
    let mut cluster = Cluster::three();
    let sentence = |node: &Node| ask(node, "/api/v1/health")["sentence"].as_str().expect("a text").to_owned();
    for number in 0..3 {
        let node = cluster.node(number);
        eventually("all is well", || sentence(node) == "All is well.");
    }
    eventually("the leaders have reported their replicas", || {
        ask(cluster.node(0), "/api/v1/health")["detail"] == "Any one node may fail."
    });
    cluster.kill(2);
    for number in 0..2 {
        let node = cluster.node(number);
        let id = 3;
        eventually("the lost node is named", || {
            sentence(node) == format!("Node {id} is down. The others serve everything.")
        });
    }
    let http = cluster.node(0).http.to_string();
    let run = |args: &[&str]| {
        let output = Command::new(env!("CARGO_BIN_EXE_holdfast")).args(args).args(["--http", &http]).output();
        let output = output.expect("the program");
        assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).expect("text")
    };
    assert!(
        run(&["status"])
            .starts_with("Node 3 is down. The others serve everything.\nNo other node may fail now.\n")
    );
    let (mut diver, _) = cluster.node(1).durable(5, "diver");
    diver.subscribe("kelp/#", 1);
    run(&["publish", "kelp/a", "hello", "--retain"]);
    let message = diver.expect_message();
    assert_eq!((message.topic.as_str(), &message.payload[..], message.qos), ("kelp/a", &b"hello"[..], 1));
    let list = run(&["messages", "kelp/+", "--contains", "ell"]);
    assert!(list.contains("kelp/a") && list.contains("hello"), "{list}");
    assert!(run(&["trace", "diver", "kelp/a"]).contains("yes  diver may read the topic."));
    assert!(run(&["clients", "div"]).contains("connected"));
}

#[test]
fn rates_are_those_of_the_whole_cluster_and_changes_are_sent() {
    let mut cluster = Cluster::three();
    let mut stream = Stream::open(cluster.node(1), "/api/v1/stream");
    let mut publisher = cluster.node(0).clean(5, "publisher");
    for number in 0..3 {
        let node = cluster.node(number);
        eventually("each node knows what was published at node 1", || {
            publisher.store("t", b"x");
            let rates = ask(node, "/api/v1/rates?since=-10m");
            let steps = rates["steps"].as_array().expect("a list");
            steps.iter().any(|step| step["published"].as_f64() > Some(0.0) && step["clients"] == 1)
        });
        let own = ask(node, "/api/v1/clients?node=1&address=127.0.0.1&state=connected");
        assert_eq!(own["items"][0]["client_id"], "publisher");
        for other in ["node=2", "address=10.", "user=ann"] {
            assert_eq!(
                ask(node, &format!("/api/v1/clients?{other}"))["items"],
                serde_json::json!([]),
                "{other}"
            );
        }
    }
    cluster.kill(2);
    let mut names = std::collections::BTreeSet::new();
    loop {
        let (name, data) = stream.next();
        names.insert(name);
        if data["sentence"] == "Node 3 is down. The others serve everything." {
            break;
        }
    }
    assert!(names.contains("rates") && names.contains("cluster"), "{names:?}");
}

#[test]
fn topics_are_counted_on_all_nodes_together_level_by_level() {
    let mut cluster = Cluster::three();
    let mut publishers: Vec<Client> =
        (0..3).map(|number| cluster.node(number).clean(5, &format!("publisher {number}"))).collect();
    let (mut diver, _) = cluster.node(1).durable(5, "diver");
    diver.subscribe("kelp/a/depth", 0);
    let level = |node: &Node, path: &str, name: &str| {
        let page = ask(node, &format!("/api/v1/topics?{path}"));
        let items = page["items"].as_array().expect("a list").clone();
        items.into_iter().find(|item| item["name"] == name).unwrap_or_default()
    };
    // An interval may end at any moment, so all nodes publish until each answer has what came from all of them.
    eventually("every node has the rates of all", || {
        for publisher in &mut publishers {
            for topic in ["kelp/a/depth", "kelp/b", "other"] {
                publisher.publish(&Message::new(topic, 0, b"7"));
            }
            publisher.store("kelp/b", b"8");
        }
        (0..3).all(|number| {
            let node = cluster.node(number);
            let kelp = level(node, "", "kelp");
            let rate = |item: &Value| item["messages_per_second"].as_f64().unwrap_or_default();
            let busiest = &ask(node, "/api/v1/topics?order=messages")["items"][0]["name"];
            rate(&kelp) > 0.0 && kelp["topics"] == 2 && kelp["subscribers"].is_null() && *busiest == "kelp"
        })
    });
    for number in 0..3 {
        let node = cluster.node(number);
        let depth = level(node, "under=kelp/a", "depth");
        assert_eq!((&depth["subscribers"], &depth["value"]), (&1.into(), &"Nw==".into()), "{depth}");
        assert_eq!(level(node, "under=kelp", "b")["subscribers"], 0);
    }
    assert_eq!(ask(cluster.node(0), "/api/v1/topics?limit=1")["items"][0]["name"], "kelp");
    cluster.kill(2);
    eventually("a dead node is named", || {
        ask(cluster.node(0), "/api/v1/topics")["missing_nodes"] == serde_json::json!([3])
    });
}

#[test]
fn a_published_message_is_checked_as_one_of_a_client() {
    let home = Home::new();
    let node = home.start();
    let publish = |body: &str| request(&node, "POST", "/api/v1/publish", body).0;
    for wrong in [
        "{}",
        "{\"topic\":\"\"}",
        "{\"topic\":\"a/+\"}",
        "{\"topic\":\"$SYS/x\"}",
        "{\"topic\":\"a\",\"qos\":3}",
        "{\"topic\":\"a\",\"payload\":\"x\",\"payload_base64\":\"eA==\"}",
        "{\"topic\":\"a\",\"payload_base64\":\"%\"}",
    ] {
        assert_eq!(publish(wrong), 400, "{wrong}");
    }
    let mut reader = node.clean(5, "reader");
    reader.subscribe("#", 2);
    let properties =
        "\"content_type\":\"x\",\"user_properties\":[{\"name\":\"a\",\"value\":\"b\"}],\"expiry_seconds\":60";
    assert_eq!(
        publish(&format!("{{\"topic\":\"a\",\"payload_base64\":\"AAE=\",\"qos\":2,{properties}}}")),
        204
    );
    let message = reader.expect_message();
    assert_eq!((message.qos, &message.payload[..]), (2, &[0, 1][..]));
    assert!(
        message.properties.ends_with(&[3, 0, 1, b'x', 0x26, 0, 1, b'a', 0, 1, b'b']),
        "{:?}",
        message.properties
    );
    // A retained message is removed by an empty one.
    assert_eq!(publish("{\"topic\":\"state\",\"payload\":\"on\",\"retain\":true}"), 204);
    assert_eq!(publish("{\"topic\":\"state\",\"retain\":true}"), 204);
    let mut late = node.clean(5, "late");
    late.subscribe("state", 1);
    late.expect_silence();
}

#[test]
fn those_who_are_furthest_behind_come_first() {
    let home = Home::new();
    let node = home.start();
    let mut publisher = node.clean(5, "publisher");
    for (client, count) in [("little", 3), ("most", 5), ("some", 2)] {
        let (mut away, _) = node.durable(5, client);
        away.subscribe("t", 1);
        drop(away);
        eventually("it has gone", || {
            ask(&node, &format!("/api/v1/clients/{client}"))["state"] == "disconnected"
        });
        (0..count).for_each(|_| publisher.store("t", b"x"));
    }
    let stuck = Connect { properties: &[0x21, 0, 1], ..Connect::clean("clean") };
    assert_eq!(node.open(5).connect(stuck).1, 0);
    eventually("all are counted", || {
        let list = ask(&node, "/api/v1/clients?order=backlog");
        let items = list["items"].as_array().expect("a list");
        let behind: Vec<(&str, u64)> = items
            .iter()
            .map(|item| {
                (item["client_id"].as_str().expect("an id"), item["backlog"].as_u64().expect("a number"))
            })
            .collect();
        behind == [("little", 10), ("most", 7), ("some", 2)]
    });
}
