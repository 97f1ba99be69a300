//! The hard limit of retention deletes messages even if sessions need them. This is reported: by a counted gap for a
//! disconnected session, and by 0x97 for one that ends with its connection.

use wire::{Connect, Message, PUBACK, PUBCOMP, PUBREC, PUBREL, ack};

use crate::common::{self, Home, eventually, get, wire};

const KIB: usize = 1024;

fn counted(page: &str, name: &str) -> f64 {
    page.lines()
        .filter(|line| line.starts_with(name))
        .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
        .sum()
}

#[test]
fn what_the_hard_limit_takes_is_counted_and_the_rest_comes_in_order() {
    let home = Home::new();
    home.configure("partitions = 1\n[storage]\ntail_cache_bytes = \"1MiB\"\n[retention]\nbytes = \"1MiB\"\nhard_bytes = \"2MiB\"\n");
    let node = home.start();
    node.durable(5, "absent").0.subscribe("t", 1);
    // Connected, and stuck at its first message.
    let mut stuck = node.open(5);
    let one_at_a_time = [0x21, 0, 1];
    assert_eq!(stuck.connect(Connect { properties: &one_at_a_time, ..Connect::clean("stuck") }).1, 0);
    stuck.subscribe("t", 1);
    let mut publisher = node.clean(5, "publisher");
    publisher.publish(&Message::new("retained", 1, b"stays").id(1).retained());
    publisher.expect(PUBACK);
    let count = 8 * 1024_u32;
    let payload = |number: u32| {
        let mut bytes = number.to_be_bytes().to_vec();
        bytes.resize(KIB, b'.');
        bytes
    };
    publisher.store_all((0..count).map(|number| Message::new("t", 1, &payload(number))), 200);
    common::eventually("the log is cut", || counted_first(&get(&node, "/api/v1/cluster")) > 0);

    // What is still in memory comes; where something is missing it is told, and not left out.
    let mut next = 0_u32;
    while next < count {
        let packet = stuck.expect_any();
        if packet.first == wire::DISCONNECT {
            assert_eq!(packet.reason(), 0x97);
            break;
        }
        let message = packet.message(5);
        assert_eq!(message.payload[..4], next.to_be_bytes(), "a gap without a word");
        stuck.send(&ack(PUBACK, message.id));
        next += 1;
    }

    // What was still in memory is not any more.
    node.kill();
    let node = home.start();
    let (mut absent, present) = node.durable(5, "absent");
    assert!(present);
    let mut came = Vec::new();
    // The last message is never what the limit takes.
    while came.last() != Some(&(count - 1)) {
        let message = absent.expect_message();
        came.push(u32::from_be_bytes(message.payload[..4].try_into().expect("four bytes")));
        absent.send(&ack(PUBACK, message.id));
    }
    absent.expect_silence();
    let start = came[0];
    assert!(start > 0, "nothing was taken");
    assert_eq!(came, (start..count).collect::<Vec<u32>>());
    assert!(came.len() * KIB >= KIB * KIB, "at least what the soft limit keeps: {}", came.len());
    // Figures are shown once a second.
    eventually("what was taken is counted", || {
        let page = get(&node, "/metrics");
        let lost = counted(&page, "holdfast_messages_dropped_total{reason=\"retention_gap\"}");
        lost >= f64::from(start) - 1.0
    });

    let mut reader = node.clean(5, "reader");
    reader.subscribe("retained", 1);
    assert_eq!(reader.expect_message().payload, b"stays", "a retained message is no part of the log");
}

/// A client that was sent a QoS 2 message waits for its end under that identifier, and some show it only then.
#[test]
fn a_qos_2_message_that_cannot_be_sent_again_is_completed() {
    let home = Home::new();
    home.configure("partitions = 1\n[retention]\nbytes = \"1MiB\"\nhard_bytes = \"1MiB\"\n");
    let node = home.start();
    let mut publisher = node.clean(5, "publisher");
    publisher.publish(&Message::new("state", 2, b"old").id(1).retained());
    publisher.expect(PUBREC);
    publisher.send(&ack(PUBREL, 1));
    publisher.expect(PUBCOMP);
    let filler = (0..4_096).map(|_| Message::new("t", 1, &[7; KIB]));
    publisher.store_all(filler, 200);
    eventually("the log is cut", || counted_first(&get(&node, "/api/v1/cluster")) > 0);
    let (mut diver, _) = node.durable(5, "diver");
    diver.subscribe("state", 2);
    let sent = diver.expect_message();
    assert_eq!((sent.qos, sent.payload.as_slice()), (2, &b"old"[..]));
    drop(diver);
    publisher.publish(&Message::new("state", 1, b"new").id(2).retained());
    publisher.expect(PUBACK);
    let (mut diver, present) = node.durable(5, "diver");
    assert!(present);
    // The two are in no order to each other: they have nothing to do with each other any more.
    let mut came = [diver.expect_any(), diver.expect_any()];
    came.sort_by_key(|packet| packet.first);
    assert_eq!(came[0].message(5).payload, b"new");
    assert_eq!((came[1].first, came[1].id()), (PUBREL, sent.id));
    diver.send(&ack(PUBCOMP, sent.id));
    diver.send(&ack(PUBACK, came[0].message(5).id));
    diver.expect_silence();
}

#[test]
fn a_session_that_keeps_up_holds_back_nothing_whatever_retained_messages_it_wants() {
    let home = Home::new();
    home.configure("partitions = 1\n[retention]\nbytes = \"1MiB\"\n");
    let node = home.start();
    // Retain Handling 0, 1 and 2.
    let clients: Vec<_> = [1, 0x11, 0x21]
        .map(|options: u8| {
            let (mut client, _) = node.durable(5, &format!("wants {options:#x}"));
            assert_eq!(client.try_subscribe("quiet", options), 1);
            client
        })
        .into();
    let mut publisher = node.clean(5, "publisher");
    let payload = vec![b'.'; KIB];
    publisher.store_all((0..4 * 1024).map(|_| Message::new("t", 1, &payload)), 200);
    eventually("the log is cut", || counted_first(&get(&node, "/api/v1/cluster")) > 0);
    drop(clients);
}

#[test]
fn the_lowest_limit_of_a_node_cuts_the_largest_partitions_on_all_nodes() {
    let mut cluster = common::cluster::Cluster::three_with(|cluster| {
        cluster.home(2).set_variable("HOLDFAST_RETENTION_NODE_BYTES", "2MiB");
    });
    cluster.wait_preferred_leaders();
    let mut publisher = cluster.node(0).clean(5, "publisher");
    publisher
        .store_all((0..6_400).map(|number| Message::new(&format!("t/{}", number % 64), 1, &[7; KIB])), 200);
    for number in 0..3 {
        let node = cluster.node(number);
        let mut kept = 0;
        eventually("the logs are cut to the limit", || {
            let (_, view) = common::request(node, "GET", "/api/v1/cluster", "");
            let partitions = view["partitions"].as_array().expect("a list");
            let sum = |field: &str| partitions.iter().filter_map(|one| one[field].as_u64()).sum::<u64>();
            kept = sum("next_offset") - sum("first_offset");
            sum("next_offset") == 6_400 && kept <= 2_048
        });
        assert!(kept > 200, "{kept} messages are left");
        assert!(common::request(node, "GET", "/api/v1/messages?limit=1", "").1["complete_since"].is_string());
    }
}

/// `first_offset` of the only partition.
fn counted_first(page: &str) -> u64 {
    let rest = page.split("\"first_offset\":").nth(1).expect("a partition");
    rest.trim_start()
        .split(|c: char| !c.is_ascii_digit())
        .next()
        .and_then(|word| word.parse().ok())
        .expect("a number")
}
