//! The messages in the log, asked for over HTTP: the same on every node, in the order of their times, page by page.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::common::cluster::Cluster;
use crate::common::wire::{Message, PUBACK};
use crate::common::{self, Home, Node, eventually, get, request};

/// Answer to a GET request, which must succeed.
fn ask(node: &Node, path: &str) -> Value {
    let (status, body) = request(node, "GET", path, "");
    assert_eq!(status, 200, "{path}: {body}");
    body
}

/// All messages of a list, page by page.
fn all(node: &Node, query: &str, limit: usize) -> Vec<Value> {
    let (mut items, mut cursor) = (Vec::new(), String::new());
    loop {
        let page = ask(node, &format!("/api/v1/messages?{query}&limit={limit}{cursor}"));
        let found = page["items"].as_array().expect("a list");
        assert!(found.len() <= limit);
        items.extend(found.iter().cloned());
        match page["next_cursor"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => return items,
        }
    }
}

/// The same without the names of the publishers, whose sessions may end meanwhile.
fn nameless(mut items: Vec<Value>) -> Vec<Value> {
    for item in &mut items {
        item["client_id"] = Value::Null;
        item["publisher_note"] = Value::Null;
    }
    items
}

fn texts<'a>(items: &'a [Value], field: &str) -> Vec<&'a str> {
    items.iter().map(|item| item[field].as_str().expect("a text")).collect()
}

#[test]
fn every_node_has_the_same_history_also_after_one_has_died() {
    let mut cluster = Cluster::three();
    for number in 0..3 {
        let mut publisher = cluster.node(number).clean(5, &format!("publisher {number}"));
        for message in 0..20 {
            publisher.store(&format!("kelp/{message}/depth"), format!("{number}-{message}").as_bytes());
        }
    }
    let mut publisher = cluster.node(0).clean(5, "last");
    publisher.publish(&Message::new("kelp/0/depth", 0, b"not logged"));
    let properties = [&[1, 1, 3, 0, 1, b'x', 0x26, 0, 1, b'a', 0, 1, b'b'][..]].concat();
    publisher.publish(&Message::new("other", 1, b"with properties").id(1).properties(&properties));
    publisher.expect(PUBACK);

    // A follower may be a moment behind.
    let mut histories = Vec::new();
    for number in 0..3 {
        let node = cluster.node(number);
        eventually("the node has everything", || all(node, "from=first", 1000).len() == 61);
        histories.push(nameless(all(node, "from=first&filter=kelp/%23", 7)));
    }
    assert_eq!(histories[0].len(), 60);
    assert!(histories.iter().all(|history| *history == histories[0]));
    assert!(histories[0].is_sorted_by_key(|item| item["time"].as_str()), "by time");
    let positions: BTreeSet<&str> = texts(&histories[0], "position").into_iter().collect();
    assert_eq!(positions.len(), 60, "each message once");

    cluster.kill(0);
    cluster.wait_well();
    let node = cluster.node(1);
    assert_eq!(nameless(all(node, "from=first&filter=kelp/%23", 100)), histories[0]);
    let one = all(node, "from=first&filter=kelp/7/%2B", 2);
    assert_eq!(texts(&one, "payload"), ["MC03", "MS03", "Mi03"], "0-7, 1-7, 2-7");
    assert_eq!(all(node, "from=first&contains=-1", 100).len(), 3 * 11);
    assert_eq!(all(node, "from=first&client_id=publisher%202", 100).len(), 20);
    let middle = histories[0][30]["position"].as_str().expect("a position");
    let rest = nameless(all(node, &format!("from={middle}&filter=kelp/%23"), 100));
    assert_eq!(rest, histories[0][31..]);

    let found = &all(node, "filter=other", 1)[0];
    let path = format!("/api/v1/messages/{}/{}", found["partition"], found["offset"]);
    let whole = ask(node, &path);
    assert_eq!(whole["properties"]["content_type"], "x");
    assert_eq!(whole["properties"]["user_properties"][0]["name"], "a");
    assert!(get(node, &format!("{path}/payload")).ends_with("\r\n\r\nwith properties"));
    let hours = ask(node, "/api/v1/messages/density");
    let count = |hour: &Value| hour["messages"].as_u64().expect("a number");
    assert_eq!(hours["items"].as_array().expect("a list").iter().map(count).sum::<u64>(), 61);
}

#[test]
fn the_publisher_is_named_also_after_its_session_has_ended() {
    let home = Home::new();
    let node = home.start();
    let (mut stays, _) = node.durable(5, "stays");
    stays.store("t", b"1");
    node.clean(5, "goes").store("t", b"2");
    eventually("the session has ended", || request(&node, "GET", "/api/v1/clients/goes", "").0 == 404);
    let found = all(&node, "filter=t", 10);
    assert_eq!(
        (&found[0]["client_id"], &found[1]["client_id"]),
        (&Value::from("stays"), &Value::from("goes"))
    );
}

#[test]
fn wrong_questions_are_refused() {
    let home = Home::new();
    let node = home.start();
    for query in ["from=yesterday", "until=first", "filter=a/%23/b", "limit=0", "cursor=00", "form=-1h"] {
        assert_eq!(request(&node, "GET", &format!("/api/v1/messages?{query}"), "").0, 400, "{query}");
    }
    for path in ["/api/v1/messages/0/0", "/api/v1/messages/60000/0"] {
        assert_eq!(request(&node, "GET", path, "").0, 404, "{path}");
    }
}

/// More topics than one look into the index of a segment returns, in more messages than a segment has.
#[test]
fn messages_of_many_topics_are_found_by_the_index_for_readers_and_for_sessions_that_come_back() {
    const MESSAGES: usize = 70_000;
    const TOPICS: usize = 5_000;
    let home = Home::new();
    home.configure("partitions = 1\n[storage]\ntail_cache_bytes = \"1MiB\"\n");
    let node = home.start();
    node.durable(5, "absent").0.subscribe("site/+/7", 1);
    let topic = |number: usize| format!("site/{}/{}", number % TOPICS, number % 10);
    let mut publisher = node.clean(5, "publisher");
    let payload = |number: usize| number.to_string().into_bytes();
    publisher.store_all((0..MESSAGES).map(|number| Message::new(&topic(number), 1, &payload(number))), 500);
    node.kill();
    let node = home.start();
    let expected = MESSAGES / 10;
    let (mut absent, _) = node.durable(5, "absent");
    for number in 0..expected {
        let message = absent.expect_message();
        absent.send(&common::wire::ack(PUBACK, message.id));
        assert_eq!(message.payload, payload(number * 10 + 7));
    }
    let found = all(&node, "from=first&filter=site/%2B/7", 1000);
    assert_eq!(found.len(), expected);
    let one = all(&node, "from=first&filter=site/17/7", 1000);
    assert_eq!(one.len(), MESSAGES / TOPICS);
}
