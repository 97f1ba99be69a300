//! Lists, totals and floors on three nodes that ignore their replicas, so that all of them come from the leaders.

use serde_json::Value;

use crate::common::cluster::{Cluster, leaders};
use crate::common::wire::{Message, PUBACK, ack};
use crate::common::{Node, eventually, get, request};

fn three_nodes() -> Cluster {
    let mut cluster = Cluster::three_with(|cluster| {
        for number in 0..3 {
            cluster.home(number).set_variable("HOLDFAST_IGNORE_LOCAL_REPLICAS", "1");
            cluster.home(number).set_variable("HOLDFAST_RETENTION_BYTES", "1MiB");
        }
    });
    cluster.wait_preferred_leaders();
    cluster
}

/// One field of all items of a list, which is read in short pages.
fn all(node: &Node, list: &str, field: &str) -> Vec<Value> {
    let (mut items, mut cursor) = (Vec::new(), String::new());
    loop {
        let (status, page) = request(node, "GET", &format!("/api/v1/{list}?limit=7{cursor}"), "");
        assert_eq!(status, 200, "{list}: {page}");
        items.extend(page["items"].as_array().expect("a list").iter().map(|item| item[field].clone()));
        let Some(next) = page["next_cursor"].as_str() else { return items };
        cursor = format!("&cursor={next}");
    }
}

fn gauge(node: &Node, name: &str) -> u64 {
    let page = get(node, "/metrics");
    page.lines().filter_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok()).sum()
}

#[test]
fn lists_and_totals_are_whole_on_every_node_and_lists_fail_without_a_leader() {
    let mut cluster = three_nodes();
    let names: Vec<String> = (0..20).map(|number| format!("n{number:02}")).collect();
    let mut clients = Vec::new();
    for (at, name) in names.iter().enumerate() {
        let node = cluster.node(at % 3);
        let mut client = if at % 2 == 0 { node.clean(5, name) } else { node.durable(5, name).0 };
        client.subscribe(&format!("$share/{name}/jobs"), 1);
        client.subscribe("news", 1);
        // Some messages are larger than the part of a page that one partition may send.
        let payload = vec![7; if at % 8 == 0 { 300_000 } else { 1 }];
        client.publish(&Message::new(name, 1, &payload).id(1).retained());
        client.expect(PUBACK);
        clients.push(client);
    }
    for number in 0..3 {
        let node = cluster.node(number);
        assert_eq!(all(node, "clients", "client_id"), names);
        assert_eq!(all(node, "clients", "subscriptions"), [2; 20]);
        assert_eq!(all(node, "retained", "topic"), names);
        assert_eq!(all(node, "shared_subscriptions", "share"), names);
        assert!(
            all(node, "shared_subscriptions", "members").iter().all(|members| members[0]["node"].is_u64())
        );
        assert_eq!(all(node, "subscriptions", "filter"), ["jobs", "news"].repeat(20));
        assert_eq!(all(node, "clients/n00/subscriptions", "filter"), ["jobs", "news"]);
        let view = || request(node, "GET", "/api/v1/cluster?partitions=false", "").1;
        eventually("the node knows the totals", || view()["sessions"]["connected"] == 20);
        assert_eq!(view()["partitions"], serde_json::json!([]));
    }
    for name in ["holdfast_sessions{state=\"connected\"}", "holdfast_retained_messages"] {
        eventually(name, || (0..3).map(|number| gauge(cluster.node(number), name)).sum::<u64>() == 20);
    }
    cluster.kill(1);
    cluster.kill(2);
    let node = &*cluster.node(0);
    std::thread::scope(|scope| {
        for list in ["clients", "clients/n01", "subscriptions", "shared_subscriptions", "retained"] {
            scope.spawn(move || {
                assert_eq!(request(node, "GET", &format!("/api/v1/{list}"), "").0, 503, "{list}")
            });
        }
    });
}

#[test]
fn absent_sessions_keep_their_messages_while_leaders_change_and_logs_are_cut() {
    let mut cluster = three_nodes();
    let mut publisher = cluster.node(0).clean(5, "publisher");
    let message = |number: u8| Message::new("t", 1, &[number; 32 * 1024]);
    publisher.store_all((0..10).map(message), 10);
    cluster.node(1).durable(5, "member").0.subscribe("$share/g/t", 1);
    publisher.store_all((10..20).map(message), 10);
    cluster.node(2).durable(5, "absent").0.subscribe("t", 1);
    publisher.store_all((20..100).map(message), 10);
    let offsets = |node: &Node, field: &str| -> Vec<u64> {
        let (_, view) = request(node, "GET", "/api/v1/cluster", "");
        view["partitions"].as_array().expect("a list").iter().filter_map(|one| one[field].as_u64()).collect()
    };
    eventually("the end is reported", || offsets(cluster.node(0), "next_offset").contains(&100));
    let partition =
        offsets(cluster.node(0), "next_offset").iter().position(|next| *next > 0).expect("one is used");
    let leader = leaders(cluster.node(0))[partition] as usize;
    cluster.kill(leader - 1);
    let node = cluster.node(leader % 3);
    eventually("the log is cut", || offsets(node, "first_offset")[partition] > 0);
    assert_eq!(offsets(node, "first_offset")[partition], 10);
    let (mut absent, _) = node.durable(5, "absent");
    for number in 20..100 {
        let message = absent.expect_message();
        assert_eq!(message.payload[0], number);
        absent.send(&ack(PUBACK, message.id));
    }
}
