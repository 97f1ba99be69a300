//! Each setting has the effect that the manual describes.

use nix::sys::signal::Signal;
use wire::{Connect, Message, PUBACK, string};

use crate::common::client::Client;
use crate::common::{self, Home, Node, eventually, get, wire};

const CLIENT_ID_NOT_VALID: u8 = 0x85;
const TOPIC_FILTER_INVALID: u8 = 0x8f;
const QUOTA_EXCEEDED: u8 = 0x97;
const RETAIN_NOT_SUPPORTED: u8 = 0x9a;

fn node(settings: &str) -> (Home, Node) {
    let home = Home::new();
    home.configure(settings);
    let node = home.start();
    (home, node)
}

/// Properties of the CONNACK that this CONNECT gets, without their length.
fn connack_properties(node: &Node, connect: Connect<'_>) -> Vec<u8> {
    let mut client = node.open(5);
    client.send(&connect.bytes(5));
    let answer = client.expect(wire::CONNACK);
    assert_eq!(answer.body[1], 0);
    let (len, taken) = wire::read_length(&answer.body[2..]).expect("a length");
    answer.body[2 + taken..][..len].to_vec()
}

fn holds(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

#[test]
fn limits_are_told_in_the_connack() {
    let (_home, node) = node(
        "[mqtt]\npacket_bytes_max = \"128KiB\"\nreceive_maximum = 77\ntopic_alias_max = 5\n\
         keep_alive_max = \"50s\"\nsession_expiry_max = \"100s\"\n",
    );
    let answer = connack_properties(&node, Connect::durable("client"));
    for (what, property) in [
        ("Maximum Packet Size", &[0x27, 0, 2, 0, 0][..]),
        ("Receive Maximum", &[0x21, 0, 77]),
        ("Topic Alias Maximum", &[0x22, 0, 5]),
        ("Server Keep Alive", &[0x13, 0, 50]),
        ("Session Expiry Interval", &[0x11, 0, 0, 0, 100]),
    ] {
        assert!(holds(&answer, property), "{what} is not in {answer:x?}");
    }
}

#[test]
fn a_client_id_that_is_too_long_is_refused() {
    let (_home, node) = node("[mqtt]\nclient_id_bytes_max = 30\n");
    let long = "x".repeat(31);
    let (_, reason) = node.open(5).connect(Connect::clean(&long));
    assert_eq!(reason, CLIENT_ID_NOT_VALID);
    node.clean(5, &long[..30]);
}

#[test]
fn too_many_levels_and_too_many_subscriptions_are_refused() {
    let (_home, node) = node("[mqtt]\ntopic_levels_max = 3\nsubscriptions_max = 4\n");
    let mut client = node.clean(5, "client");
    assert_eq!(client.try_subscribe("a/b/c/d", 0), TOPIC_FILTER_INVALID);
    for number in 0..4 {
        client.subscribe(&format!("a/b/{number}"), 0);
    }
    client.subscribe("a/b/0", 1);
    assert_eq!(client.try_subscribe("a/b/4", 0), QUOTA_EXCEEDED);
    client.expect_silence();
}

#[test]
fn each_filter_of_a_subscribe_has_its_own_answer_also_beyond_what_is_granted() {
    let (_home, node) = node("[mqtt]\nsubscribe_filters_max = 2\n");
    // A malformed filter closes a 3.x connection, but a mistake in `$share` does not.
    for (version, [first, second]) in [(4, ["$share/b", "$share//e"]), (5, ["b#", "#e"])] {
        let filters = [("a", 1), (first, 1), ("c", 0), ("d", 2), (second, 1)];
        let filters: Vec<u8> =
            filters.iter().flat_map(|(filter, options)| [string(filter), vec![*options]].concat()).collect();
        let mut client = node.clean(version, "client");
        let middle = if version == 5 { &[0][..] } else { &[] };
        client.send(&wire::packet(0x82, &[&[0, 7], middle, &filters].concat()));
        let answer = client.expect(wire::SUBACK);
        let [invalid, over] = if version == 5 { [TOPIC_FILTER_INVALID, QUOTA_EXCEEDED] } else { [0x80; 2] };
        assert_eq!(answer.body[2 + middle.len()..], [1, invalid, over, over, invalid]);
        node.clean(5, "publisher").store("a", b"x");
        assert_eq!(client.expect_message().payload, b"x", "what was granted is served");
    }
}

/// The timer of the socket that a node has for a client, as the kernel shows it: its kind, and its hundredths of a second.
/// `None`: the table is read in parts, and may leave a socket out while others close.
fn timer(client: &Client) -> Option<(u8, u64)> {
    let [node, own] = [client.stream.peer_addr(), client.stream.local_addr()]
        .map(|address| format!(":{:04X}", address.expect("it is open").port()));
    let table = std::fs::read_to_string("/proc/net/tcp").expect("this is Linux");
    let row = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let row = row.into_iter().find(|row| row[1].ends_with(&node) && row[2].ends_with(&own))?;
    let (kind, left) = row[5].split_once(':').expect("the kernel's words");
    let hex = |text| u64::from_str_radix(text, 16).expect("a number");
    Some((u8::try_from(hex(kind)).expect("a digit"), hex(left)))
}

#[test]
fn the_kernel_asks_silent_sockets_whether_anybody_is_there() {
    const KEEP_ALIVE: u8 = 2;
    for (settings, keep_alive, most) in
        [("", 60, 300), ("", 600, 900), ("[mqtt]\ntcp_keep_alive = \"1h\"\n", 600, 3_600)]
    {
        let (_home, node) = node(settings);
        let mut client = node.open(4);
        assert_eq!(client.connect(Connect { keep_alive, ..Connect::clean("silent") }), (false, 0));
        let mut found = (0, 0);
        // While something of the node is not acknowledged there is another timer.
        eventually("the timer runs", || {
            found = timer(&client).unwrap_or_default();
            found.0 == KEEP_ALIVE
        });
        assert!(found.1 <= most * 100 && found.1 > most * 50, "{found:?}");
    }
    let (_home, node) = node("[mqtt]\ntcp_keep_alive = \"0s\"\n");
    let client = node.clean(4, "silent");
    eventually("no timer runs", || timer(&client).is_some_and(|(kind, _)| kind == 0));
}

#[test]
fn too_many_connections_are_refused() {
    let (_home, node) = node("[mqtt]\nconnections_max = 3\n");
    let mut kept: Vec<_> = ["one", "two", "three"].map(|id| node.clean(5, id)).into();
    let (_, reason) = node.open(5).connect(Connect::clean("four"));
    assert_eq!(reason, QUOTA_EXCEEDED);
    let mut old = node.open(4);
    assert_eq!(old.connect(Connect::clean("four")), (false, 3), "server unavailable");
    kept[0].expect_silence();
    drop(kept.pop());
    common::eventually("there is room again", || node.open(5).connect(Connect::clean("four")).1 == 0);
}

#[test]
fn without_retained_messages_they_are_refused() {
    let (_home, node) = node("[mqtt]\nretained_available = false\n");
    assert!(holds(&connack_properties(&node, Connect::clean("client")), &[0x25, 0]));
    let retained = Message::new("t", 1, b"x").id(1).retained();
    let mut client = node.clean(5, "client");
    client.publish(&retained);
    client.expect_closed(RETAIN_NOT_SUPPORTED);
    // MQTT 3 cannot be told that they are off.
    let mut old = node.clean(4, "old");
    old.publish(&retained);
    old.expect(PUBACK);
    assert!(get(&node, "/api/v1/dead_letters/refused:old").contains("mqtt.retained_available"));
    let mut client = node.clean(5, "client");
    client.store("t", b"x");
    let mut connect = string("MQTT");
    connect.extend([5, 0x26, 0, 0, 0]);
    connect.extend(string("willing"));
    connect.push(0);
    connect.extend(string("will"));
    connect.extend(string("x"));
    let mut willing = node.open(5);
    willing.send(&wire::packet(0x10, &connect));
    assert_eq!(willing.expect(wire::CONNACK).body[1], RETAIN_NOT_SUPPORTED);
}

#[test]
fn metrics_can_be_switched_off() {
    let (_home, on) = node("");
    assert!(get(&on, "/metrics").contains("holdfast_"));
    let (_home, off) = node("[metrics]\nenabled = false\n");
    let text = common::ask(&off, "/metrics");
    assert!(text.starts_with("HTTP/1.1 404"), "{text}");
}

#[test]
fn what_counts_at_the_founding_does_not_change_later() {
    let home = Home::new();
    let node = home.start_with(&["--partitions", "3"]);
    node.durable(5, "durable").0.subscribe("#", 1);
    for number in 0..20 {
        node.clean(5, "publisher").store(&format!("t/{number}"), b"x");
    }
    node.stop();
    let node = home.start_with(&["--partitions", "9"]);
    let (mut durable, present) = node.durable(5, "durable");
    assert!(present);
    for _ in 0..20 {
        let message = durable.expect_message();
        durable.send(&wire::ack(PUBACK, message.id));
    }
    durable.expect_silence();
    let cluster = get(&node, "/api/v1/cluster");
    assert_eq!(cluster.matches("\"first_offset\"").count(), 3, "{cluster}");
}

#[test]
fn the_trace_is_json_on_request() {
    let home = Home::new();
    home.configure("[log]\nformat = \"json\"\n");
    let mut node = home.spawn(&[]);
    let line = node.trace.wait(|line| line.contains("ready")).expect("it starts");
    assert!(line.starts_with('{') && line.ends_with('}'), "{line}");
    node.signal(Signal::SIGTERM);
    assert_eq!(node.exit().code(), Some(0));
    for line in node.trace.text().lines() {
        assert!(line.starts_with('{'), "{line}");
    }
}

#[test]
fn client_events_and_topic_rates_keep_to_their_share_of_the_memory() {
    const SHARE: u64 = (256 << 20) / 32;
    let (_home, node) = node("memory_max = \"256MiB\"\nworkers = 1\n");
    let part = |name: &str| common::metric(&node, &format!("holdfast_memory_bytes{{part=\"{name}\"}}"));
    let mut client = node.clean(5, "pump");

    // The names have 12 MB, and each message is counted.
    let message = |number: usize| Message::new(&format!("{number:04000}"), 1, b"");
    client.store_all((0..3_000).map(message), 50);
    eventually("the topic rates are full", || part("topic_rates") >= SHARE);

    // Each filter is an event of 270 bytes, which makes 8 MB. A ring has less than half of the share.
    let filters: Vec<String> = (0..10).map(|number| format!("{number:0256}")).collect();
    let mut body = vec![0, 1, 0];
    for filter in &filters {
        body.extend([&[1, 0], filter.as_bytes(), &[0]].concat());
    }
    let subscribe = wire::packet(0x82, &body);
    for _ in 0..3_000 {
        client.send(&subscribe);
        client.expect(wire::SUBACK);
    }
    client.send(&Message::new("last", 0, b"x").retained().bytes(5));
    eventually("the gauges are those of the end", || {
        common::metric(&node, "holdfast_retained_messages") == 1
    });
    eventually("the events are counted", || part("client_events") > SHARE / 4);
    assert!(part("client_events") < SHARE / 2, "{}", part("client_events"));
    assert!(part("topic_rates") < SHARE + 5_000, "{}", part("topic_rates"));
    assert!(get(&node, "/metrics").contains("holdfast_memory_bytes{part=\"verified_secrets\"} 0"));
}
