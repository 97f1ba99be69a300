//! A shared subscription with a key keeps the order of each key.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::helpers::devices::{Devices, Reading, SETTINGS, TOPICS};
use super::helpers::nodes::on_each_cluster;
use super::helpers::receivers::messages;
use crate::helpers::client::Client;
use crate::helpers::cluster::Node;
use crate::helpers::packets::{Message, PUBACK, message};

const KEYED_SHARES: [&str; 3] = ["topics", "clients", "workers"];

fn number_in(message: &Message) -> usize {
    message.text().trim_end().parse().expect("a number")
}

#[test]
fn a_share_gets_the_retained_and_plain_qos_0_of_a_topic_in_order() {
    const COUNT: usize = 121;
    on_each_cluster(SETTINGS, |nodes| {
        // Without a key, stored and routed messages take different lanes to the node of a member.
        let shares =
            if nodes.len() == 1 { &["topics", "clients", "any"][..] } else { &["topics", "clients"] };
        for share in shares {
            let mut member = nodes[0].client("").connect();
            member.subscribe(&format!("$share/{share}/{share}/#"), 0);
            for node in nodes.iter() {
                let mut publisher = node.client("").connect();
                publisher.publish_all((0..COUNT).map(|number| {
                    let plain = message(&format!("{share}/{}", number % 5), number.to_string()).qos(0);
                    Message { retain: number % 3 == 0, ..plain }
                }));
                let mut received = messages(&mut member, COUNT);
                received.sort_by(|one, other| one.topic.cmp(&other.topic));
                let expected = Vec::from_iter((0..5).flat_map(|first| (first..COUNT).step_by(5)));
                assert_eq!(Vec::from_iter(received.iter().map(number_in)), expected, "{share}");
            }
        }
    });
}

#[test]
fn a_share_by_topic_keeps_the_order_of_small_retained_and_large_plain_messages() {
    on_each_cluster(SETTINGS, |nodes| {
        let mut member = nodes[0].client("").connect();
        member.subscribe("$share/topics/t", 0);
        for node in nodes.iter() {
            let mut publisher = node.client("").connect();
            publisher.publish_all((0..200).map(|number| match number % 2 {
                0 => message("t", number.to_string()).qos(0).retained(),
                _ => message("t", format!("{number}{}", " ".repeat(6_000))).qos(0),
            }));
            assert_eq!(
                Vec::from_iter(messages(&mut member, 200).iter().map(number_in)),
                Vec::from_iter(0..200)
            );
        }
    });
}

struct Member {
    number: usize,
    client: Client,
    /// Its unacknowledged messages, with their Packet Identifiers.
    held: Vec<(Reading, u16)>,
}

/// Members of a shared subscription that hold their messages.
struct Pool {
    node: Node,
    share: &'static str,
    key_of: fn(Reading) -> usize,
    members: Vec<Member>,
    joined: usize,
    /// Each message with the number of the member that has got it first, in that order.
    first_deliveries: Vec<(Reading, usize)>,
    acknowledged: BTreeSet<Reading>,
}

impl Pool {
    fn new(node: &Node, share: &'static str, key_of: fn(Reading) -> usize) -> Self {
        Self {
            node: node.clone(),
            share,
            key_of,
            members: Vec::new(),
            joined: 0,
            first_deliveries: Vec::new(),
            acknowledged: BTreeSet::new(),
        }
    }

    /// The share name is also the root of the topics.
    fn join(&mut self, node: &Node) {
        self.joined += 1;
        let mut client = node.client(&format!("{}-member-{}", self.share, self.joined)).manual().connect();
        client.subscribe(&format!("$share/{0}/{0}/#", self.share), 1);
        self.members.push(Member { number: self.joined, client, held: Vec::new() });
    }

    /// Lets the members take what is on its way.
    fn read(&mut self) {
        self.node.sleep(Duration::from_millis(50));
        let mut holders = BTreeMap::new();
        for member in &mut self.members {
            for message in member.client.take_messages() {
                let reading = Reading::of(&message.text());
                member.held.push((reading, message.packet_id));
                if self.first_deliveries.iter().all(|(earlier, _)| *earlier != reading) {
                    self.first_deliveries.push((reading, member.number));
                }
            }
            for (reading, _) in &member.held {
                let holder = holders.entry((self.key_of)(*reading)).or_insert(member.number);
                assert_eq!(*holder, member.number, "a key is unacknowledged at two members");
            }
        }
    }

    fn kill_busiest(&mut self) {
        self.members.sort_by_key(|member| member.held.len());
        assert!(self.members.pop().is_some_and(|busiest| !busiest.held.is_empty()));
    }

    fn acknowledge_until(&mut self, count: usize) {
        let acknowledge_all = || {
            self.read();
            for member in &mut self.members {
                for (reading, packet_id) in member.held.drain(..) {
                    member.client.acknowledge(PUBACK, packet_id, 0);
                    self.acknowledged.insert(reading);
                }
            }
            self.acknowledged.len()
        };
        // Jobs that came back are tried one at a time, so a wait with growing pauses would take too long.
        let is_done =
            std::iter::repeat_with(acknowledge_all).take(1_000).any(|acknowledged| acknowledged == count);
        assert!(is_done, "{} of {count} messages", self.acknowledged.len());
    }
}

#[test]
fn keys_stay_in_order_while_members_join_and_die() {
    on_each_cluster(SETTINGS, |nodes| {
        for share in KEYED_SHARES {
            let key_of: fn(Reading) -> usize =
                if share == "topics" { |reading| reading.number % TOPICS } else { |reading| reading.device };
            let mut pool = Pool::new(&nodes[0], share, key_of);
            let mut devices = Devices::on(nodes, share, 6);
            pool.join(&nodes[0]);
            pool.join(nodes.last());
            for turn in 0..3 {
                devices.burst(9, &[1]);
                pool.read();
                pool.join(nodes.nth(turn));
                devices.burst(9, &[1]);
                pool.read();
                pool.kill_busiest();
                devices.burst(9, &[1]);
                pool.acknowledge_until(devices.sent());
            }
            let mut last_numbers = BTreeMap::new();
            for (reading, _) in pool.first_deliveries {
                let last = last_numbers.insert((reading.device, key_of(reading)), reading.number);
                assert!(last < Some(reading.number), "{share}: {reading:?} follows {last:?}");
            }
        }
    });
}

#[test]
fn a_new_member_takes_keys_unless_the_strategy_is_sticky() {
    on_each_cluster(SETTINGS, |nodes| {
        for share in KEYED_SHARES {
            let mut pool = Pool::new(&nodes[0], share, |reading| reading.device);
            let mut devices = Devices::default();
            for root in (0..16).map(|device| format!("{share}/{device}")) {
                devices.add(&nodes[0].client(&root), &root);
            }
            for joining in [1, 3] {
                (0..joining).for_each(|_| pool.join(nodes.last()));
                devices.burst(1, &[1]);
                pool.acknowledge_until(devices.sent());
            }
            let has_first_all = pool.first_deliveries.iter().all(|(_, member)| *member == 1);
            assert_eq!(has_first_all, share == "workers", "{share}");
        }
    });
}
