//! Shared subscriptions with members on three nodes: each message is delivered once, whichever node dispatches, and
//! whichever node fails.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use crate::common::client::{Client, Received};
use crate::common::cluster::Cluster;
use crate::common::wire::{self, Connect, Message};
use crate::common::{self, PATIENCE, eventually};

/// Share names enough that each session group has some.
const SHARES: [&str; 4] = ["$share/a/t/#", "$share/b/t/#", "$share/c/t/#", "$share/d/t/#"];

/// A member, which acknowledges all that it gets: payloads by Subscription Identifier are not needed, for each member
/// has one share.
struct Member {
    client: Client,
    share: &'static str,
    unreleased: BTreeSet<u16>,
}

impl Member {
    fn new(address: SocketAddr, id: &str, share: &'static str, qos: u8) -> Self {
        let mut client = connect(address, id);
        client.subscribe(share, qos);
        Self { client, share, unreleased: BTreeSet::new() }
    }

    /// Takes in what has come; what is new of it.
    fn receive(&mut self, patience: Duration) -> Vec<String> {
        let mut new = Vec::new();
        while let Received::Packet(packet) = self.client.receive(patience) {
            match packet.kind() {
                wire::PUBLISH => {
                    let message = packet.message(5);
                    let kind = if message.qos == 2 { wire::PUBREC } else { wire::PUBACK };
                    if message.qos < 2 || self.unreleased.insert(message.id) {
                        new.push(String::from_utf8_lossy(&message.payload).into_owned());
                    }
                    self.client.send_to_closed(&wire::ack(kind, message.id));
                }
                wire::PUBREL => {
                    self.unreleased.remove(&packet.id());
                    self.client.send_to_closed(&wire::ack(wire::PUBCOMP, packet.id()));
                }
                kind => panic!("{kind:#x}"),
            }
        }
        new
    }
}

/// A durable session, which may be refused while leaders change.
fn connect(address: SocketAddr, id: &str) -> Client {
    let mut connected = None;
    eventually("the client is let in", || {
        let mut client = Client::open(address, 5);
        client.send_to_closed(&Connect::durable(id).bytes(5));
        let let_in = matches!(client.receive(PATIENCE), Received::Packet(answer)
            if answer.kind() == wire::CONNACK && answer.body[1] == 0);
        connected = let_in.then_some(client);
        let_in
    });
    connected.expect("it is let in")
}

/// Members of every share at each of these nodes.
fn members(cluster: &mut Cluster, nodes: &[usize], qos: u8) -> Vec<Member> {
    let mut members = Vec::new();
    for node in nodes {
        let address = cluster.node(*node).mqtt;
        let of = |share| Member::new(address, &format!("{share} at {node}"), share, qos);
        members.extend(SHARES.into_iter().map(of));
    }
    members
}

/// What each share got, each message as often as it came, until every share has all of `wanted`.
fn collect(members: &mut [Member], got: &mut BTreeMap<&'static str, Vec<String>>, wanted: &BTreeSet<String>) {
    eventually("every share has every message", || {
        for member in &mut *members {
            let new = member.receive(Duration::from_millis(10));
            got.entry(member.share).or_default().extend(new);
        }
        let whole =
            |share: &&str| got.get(share).is_some_and(|got| wanted.iter().all(|one| got.contains(one)));
        SHARES.iter().all(whole)
    });
}

fn publish(publisher: &mut Client, qos: u8, numbers: std::ops::Range<u16>) {
    for number in numbers {
        let (topic, payload) = (format!("t/{}", number % 8), number.to_string());
        if qos == 2 {
            publisher.store_once(&topic, 1, payload.as_bytes());
        } else {
            publisher.store(&topic, payload.as_bytes());
        }
    }
}

fn numbers(range: std::ops::Range<u16>) -> BTreeSet<String> {
    range.map(|number| number.to_string()).collect()
}

/// Terms of the session groups. A new term has a new dispatcher, which may repeat the messages of the last 100 ms.
fn terms(cluster: &mut Cluster) -> Vec<u64> {
    let (_, view) = common::request(cluster.node(0), "GET", "/api/v1/cluster", "");
    let groups = view["session_groups"].as_array().expect("session groups");
    groups.iter().map(|group| group["term"].as_u64().expect("a term")).collect()
}

/// Repeats `attempt` until one has had the same dispatchers throughout, and returns its result. Leaders move for some seconds
/// after a start. `attempt` gets numbers that no earlier one had.
fn with_one_dispatcher<T>(
    cluster: &mut Cluster,
    count: u16,
    mut attempt: impl FnMut(std::ops::Range<u16>) -> T,
) -> T {
    let undisturbed = (0..10).find_map(|round| {
        let before = terms(cluster);
        let result = attempt(round * count..(round + 1) * count);
        (terms(cluster) == before).then_some(result)
    });
    undisturbed.expect("the leaders stay")
}

/// More messages than a dispatcher gives to one member without an acknowledgement.
#[test]
fn members_at_qos_0_get_all_messages_without_an_acknowledgement() {
    let mut cluster = Cluster::three();
    let mut members: Vec<Client> =
        (0..3).map(|number| cluster.node(number).clean(5, &format!("member {number}"))).collect();
    members.iter_mut().for_each(|member| member.subscribe("$share/g/t/#", 0));
    let mut publisher = cluster.node(0).clean(5, "publisher");
    let got = with_one_dispatcher(&mut cluster, 1_000, |range| {
        publish(&mut publisher, 1, range.clone());
        let (wanted, mut got) = (numbers(range), Vec::new());
        eventually("every message has come", || {
            for member in &mut members {
                while let Received::Packet(packet) = member.receive(Duration::from_millis(10)) {
                    got.push(String::from_utf8(packet.message(5).payload).expect("a number"));
                }
            }
            got.retain(|one| wanted.contains(one));
            got.iter().cloned().collect::<BTreeSet<_>>() == wanted
        });
        got
    });
    assert_eq!(got.len(), 1_000);
}

fn assert_once(got: &BTreeMap<&'static str, Vec<String>>) {
    for (share, got) in got {
        let distinct: BTreeSet<&String> = got.iter().collect();
        assert_eq!(distinct.len(), got.len(), "{share} got something twice: {got:?}");
    }
}

#[test]
fn members_on_three_nodes_share_the_messages() {
    let mut cluster = Cluster::three();
    let mut members = members(&mut cluster, &[0, 1, 2], 1);
    let mut publisher = cluster.node(1).clean(5, "publisher");
    let got = with_one_dispatcher(&mut cluster, 60, |range| {
        publish(&mut publisher, 1, range.clone());
        let (wanted, mut got) = (numbers(range), BTreeMap::new());
        collect(&mut members, &mut got, &wanted);
        got.values_mut().for_each(|got| got.retain(|one| wanted.contains(one)));
        got
    });
    assert_once(&got);
}

#[test]
fn mqtt_4_8_2_4_qos_2_comes_once_while_the_dispatching_node_dies() {
    let mut cluster = Cluster::three();
    let mut members = members(&mut cluster, &[1, 2], 2);
    let mut got = BTreeMap::new();
    let mut next = 0;
    // The node that has no members leads some group or other, or will after the next kill.
    for _ in 0..2 {
        let mut publisher = connect(cluster.node(1).mqtt, "publisher");
        publish(&mut publisher, 2, next..next + 20);
        cluster.kill(0);
        drop(publisher);
        let mut publisher = connect(cluster.node(2).mqtt, "publisher");
        next += 20;
        collect(&mut members, &mut got, &numbers(0..next));
        publish(&mut publisher, 2, next..next + 10);
        next += 10;
        collect(&mut members, &mut got, &numbers(0..next));
        cluster.start(0);
        cluster.wait_preferred_leaders();
    }
    assert_once(&got);
}

#[test]
fn what_a_dead_node_had_given_to_its_members_goes_to_the_others() {
    let mut cluster = Cluster::three();
    let mut silent = members(&mut cluster, &[2], 1);
    let mut publisher = cluster.node(0).clean(5, "publisher");
    publish(&mut publisher, 1, 0..20);
    for member in &mut silent {
        // It gets messages and acknowledges none.
        assert_eq!(member.client.expect(wire::PUBLISH).message(5).qos, 1);
    }
    let mut others = members(&mut cluster, &[0, 1], 1);
    cluster.kill(2);
    let mut got = BTreeMap::new();
    collect(&mut others, &mut got, &numbers(0..20));
    let mut message = Message::new("t/1", 1, b"last");
    message = message.id(9);
    publisher.publish(&message);
    collect(&mut others, &mut got, &BTreeSet::from(["last".to_owned()]));
}
