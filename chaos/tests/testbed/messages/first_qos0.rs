//! QoS 0 that is published the moment after a CONNACK, a SUBACK or a `connected` event.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;

use super::helpers::nodes::{Nodes, is_on, on_each_cluster};
use super::helpers::receivers::{messages, sorted};
use crate::helpers::answers::{list, text};
use crate::helpers::client::Client;
use crate::helpers::cluster::{Node, seconds};
use crate::helpers::packets::{Message, message};

const SETTINGS: &str = r#"events.publish = ["connected", "disconnected"]"#;
/// Enough to lie in every partition.
const TOPICS: usize = 24;
const PLAIN_AND_SHARED: [(&str, &str); 2] = [("plain", "plain/#"), ("shared", "$share/crew/shared/#")];

fn topics_below(root: &str) -> Vec<String> {
    sorted((0..TOPICS).map(|number| format!("{root}/{number}")))
}

fn send_to_all(publisher: &mut Client, topics: &[String], payload: &str, qos: u8) {
    publisher.publish_all(topics.iter().map(|topic| message(topic, payload).qos(qos)));
}

#[track_caller]
fn expect_all(subscriber: &mut Client, topics: &[String], payload: &str) {
    let received = messages(subscriber, topics.len());
    assert!(received.iter().all(|message| message.text() == payload), "{received:?}");
    assert_eq!(sorted(received.into_iter().map(|message| message.topic)), topics);
}

/// For each pair of nodes: that of the subscriber, and a publisher at the other one.
fn pairs(nodes: &Nodes) -> Vec<(&Node, Client)> {
    nodes.iter().flat_map(|home| nodes.iter().map(move |other| (home, other.client("").connect()))).collect()
}

#[test]
fn a_resumed_session_gets_what_is_published_after_its_connack() {
    on_each_cluster(SETTINGS, |nodes| {
        for (root, filter) in PLAIN_AND_SHARED {
            let topics = topics_below(root);
            nodes[0].client(root).durable().connect().subscribe(filter, 1).disconnect();
            for (round, (home, mut publisher)) in pairs(nodes).into_iter().enumerate() {
                let mut device = home.client(root).durable().connect();
                send_to_all(&mut publisher, &topics, &round.to_string(), 0);
                expect_all(&mut device, &topics, &round.to_string());
                device.disconnect();
            }
        }
    });
}

#[test]
fn the_first_member_of_a_shared_subscription_gets_what_is_published_after_its_suback() {
    on_each_cluster(SETTINGS, |nodes| {
        // The dispatchers of different subscriptions are on different nodes.
        for (round, (home, mut publisher)) in (0..3).flat_map(|_| pairs(nodes)).enumerate() {
            let topics = topics_below(&round.to_string());
            let mut member = home.client(&format!("member-{round}")).connect();
            member.subscribe(&format!("$share/crew/{round}/#"), 0);
            send_to_all(&mut publisher, &topics, "first", 0);
            expect_all(&mut member, &topics, "first");
            member.disconnect();
        }
    });
}

#[test]
fn a_command_that_answers_the_connected_event_arrives() {
    on_each_cluster(SETTINGS, |nodes| {
        for (root, filter) in PLAIN_AND_SHARED {
            let topics = topics_below(root);
            let mut device = nodes[0].client(root).durable().connect();
            device.subscribe(filter, 1);
            nodes[0].sleep(seconds(1));
            let mut backend = nodes.last().client("").connect();
            backend.subscribe(&format!("$events/client/{root}"), 0);
            for round in 0..6 {
                // Every other connection takes the session over, so that its CONNACK comes long after its commit.
                if round % 2 == 1 {
                    device.disconnect();
                }
                let began = nodes[0].now();
                let connect = nodes.nth(round).client(root).durable().will(message("gone", ""));
                let _former = std::mem::replace(&mut device, connect.begin());
                let events =
                    [(); 2].map(|()| serde_json::from_slice::<Value>(&backend.message().payload).unwrap());
                send_to_all(&mut backend, &topics, &round.to_string(), 0);
                assert_eq!(
                    [text(&events[0]["event"]), text(&events[1]["event"])],
                    ["disconnected", "connected"]
                );
                assert_eq!(events[1]["session_present"], true);
                // After three seconds the event is published without the report of the CONNACK.
                assert!(nodes[0].now() - began < Duration::from_millis(2_500));
                expect_all(&mut device, &topics, &round.to_string());
            }
        }
    });
}

/// A topic and a payload.
type Sent = (String, String);

fn each_with(topics: &[String], payloads: &[&str]) -> BTreeSet<Sent> {
    topics
        .iter()
        .flat_map(|topic| payloads.iter().map(|payload| (topic.clone(), (*payload).to_owned())))
        .collect()
}

/// Receives until all wanted messages have come. Returns the others.
#[track_caller]
fn receive_all(client: &mut Client, mut wanted: BTreeSet<Sent>) -> BTreeSet<Sent> {
    let mut others = BTreeSet::new();
    while !wanted.is_empty() {
        let message = client.message();
        let found = (message.topic.clone(), message.text());
        if !wanted.remove(&found) {
            others.insert(found);
        }
    }
    others
}

/// Two of five nodes: the leader of all sessions, and one with which it is the majority and the leader of a partition.
struct Outage {
    doomed: [usize; 2],
    /// The topics whose partitions outlive them.
    served: Vec<String>,
    stopped: Vec<String>,
}

impl Outage {
    fn plan(nodes: &Nodes) -> Self {
        let view = nodes[0].get("cluster");
        let sessions = &view["session_groups"][0];
        let partitions = list(&view["partitions"]);
        let leads_and_stops_one = |pair: &[usize; 2]| {
            partitions.iter().any(|one| is_on(one, pair) && pair.contains(&nodes.numbered(&one["leader"]).at))
        };
        let outsiders = (0..nodes.len()).filter(|at| !is_on(sessions, &[*at]));
        let mut pairs = outsiders.map(|at| [nodes.numbered(&sessions["leader"]).at, at]);
        let doomed = pairs.find(leads_and_stops_one).expect("such a pair");
        let mut outage = Self { doomed, served: Vec::new(), stopped: Vec::new() };
        for (topic, partition) in nodes.partitions_of_topics("plant", TOPICS) {
            if is_on(&partitions[partition], &doomed) { &mut outage.stopped } else { &mut outage.served }
                .push(topic);
        }
        assert!(!outage.served.is_empty() && !outage.stopped.is_empty());
        outage
    }
}

#[test]
fn partitions_without_a_leader_hold_up_neither_a_connack_nor_the_others() {
    let nodes = Nodes::start::<5>("partitions = 5\nsession_groups = 1\nworkers = 1").without_replicas();
    let Outage { doomed, served, stopped } = Outage::plan(&nodes);
    let alive = nodes.except(&doomed);
    let session = |client_id| alive[1].client(client_id).durable();
    let mut member = alive[0].client("member").connect();
    member.subscribe("$share/crew/plant/#", 1);
    session("device").connect().subscribe("plant/#", 1).disconnect();
    session("worker").connect().subscribe("$share/night/plant/#", 1).disconnect();
    session("relay").connect().subscribe("plant/#", 0).disconnect();
    let mut forgetful = session("forgetful").manual().connect();
    forgetful.subscribe("plant/#", 1);
    let mut publisher = alive[2].client("publisher").connect();
    send_to_all(&mut publisher, &topics_below("plant"), "before", 1);
    expect_all(&mut member, &topics_below("plant"), "before");
    let unacknowledged = messages(&mut forgetful, TOPICS);
    forgetful.disconnect();

    doomed.iter().for_each(|at| nodes[*at].kill());
    alive[0].get_until("cluster", |view| {
        list(&view["nodes"]).iter().filter(|one| one["state"] == "dead").count() == 2
    });
    // The shared subscription has a new dispatcher.
    send_to_all(&mut publisher, &served, "stored", 1);
    receive_all(&mut member, each_with(&served, &["stored"]));
    let [mut device, mut worker] = ["device", "worker"].map(|client_id| session(client_id).connect());
    let mut forgetful = session("forgetful").manual().connect();
    let mut relay = session("relay").connect();
    send_to_all(&mut alive[2].client("commander").connect(), &served, "live", 0);
    receive_all(&mut member, each_with(&served, &["live"]));
    assert!(receive_all(&mut relay, each_with(&served, &["live"])).is_empty());
    let owed = each_with(&served, &["before", "stored", "live"]);
    assert!(receive_all(&mut device, owed.clone()).is_empty());
    // A dispatcher also reads from a replica that has lost its majority.
    let read_early = receive_all(&mut worker, owed);
    // Resends keep their order, so they stop at the first one without a leader. QoS 0 does not wait for that.
    let mut received: Vec<Message> = Vec::new();
    while received.iter().filter(|one| one.qos == 0).count() < served.len() {
        received.push(forgetful.message());
    }

    doomed.iter().for_each(|at| nodes[*at].start());
    let owed = each_with(&stopped, &["before"]);
    assert!(receive_all(&mut device, owed.clone()).is_empty());
    receive_all(&mut worker, &owed - &read_early);
    received.retain(|one| one.qos > 0);
    received.extend(messages(&mut forgetful, TOPICS - received.len()));
    assert_eq!(received, Vec::from_iter(unacknowledged.into_iter().map(|one| Message { dup: true, ..one })));
    send_to_all(&mut publisher, &stopped, "after", 1);
    receive_all(&mut member, each_with(&stopped, &["after"]));
    // The subscription at QoS 0 is still connected, and has skipped the backlog of these partitions too.
    assert!(receive_all(&mut relay, each_with(&stopped, &["after"])).is_empty());
}
