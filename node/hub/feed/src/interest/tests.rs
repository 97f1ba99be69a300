//! Exchange of interest between a node and leaders, and the QoS 0 messages that nodes get.

use bytes::Bytes;
use holdfast_codec::Qos;
use holdfast_log::NodeId;
use holdfast_node_base::message::Record;
use holdfast_node_base::routing::{Cover, Partition, Routing};
use holdfast_node_channel::FilterChange;

use super::*;
use crate::message::ChangeKind;

const HERE: NodeId = NodeId::new(9);
const FIRST: Partition = Partition::new(0);
const SECOND: Partition = Partition::new(1);
const TERM: u64 = 7;

fn records(topics: &[&str]) -> Bytes {
    let mut bytes = Vec::new();
    for topic in topics {
        Record { qos: Qos::AtMostOnce, ..Record::sample(topic, b"x") }.encode(&mut bytes);
    }
    bytes.into()
}

/// A node with subscribers, and the nodes 0 to 2. At first node 0 leads the first partition.
struct Exchange {
    local: LocalInterest,
    leaders: [RemoteInterest; 3],
}

impl Exchange {
    fn new() -> Self {
        let mut exchange = Self { local: LocalInterest::new(2, 100), leaders: Default::default() };
        exchange.leaders.iter_mut().for_each(|leader| leader.set_connected(HERE, true));
        exchange.lead(FIRST, 0, TERM);
        exchange
    }

    fn lead(&mut self, partition: Partition, node: u64, term: u64) {
        self.local.set_leader(partition, Some(PartitionLeader { node: NodeId::new(node), term }));
    }

    fn change(&mut self, filter: &str, wanted: bool) {
        let cover = if filter.contains('+') { Cover::All } else { Cover::One(FIRST) };
        self.local.change(FilterChange { filter: filter.into(), wanted, partition: None }, cover);
    }

    /// Sends at most `room` messages. Returns whether the leader of the first partition has all filters.
    fn send(&mut self, mut room: usize) -> bool {
        self.local.send(|node, update| {
            let Some(left) = room.checked_sub(1) else { return false };
            room = left;
            let leader = &mut self.leaders[usize::try_from(node.get()).unwrap()];
            for change in update.changes {
                let partition = change.partition.and_then(|number| Routing::new(2, 1).numbered(number));
                leader.apply(HERE, partition, &change.kind.unwrap());
            }
            leader.set_version(HERE, update.version.unwrap_or(leader.version(HERE)));
            true
        });
        for (node, leader) in (0..).zip(&mut self.leaders) {
            // An acknowledgement that finds no room is sent later.
            leader.acknowledge(|_, _| false);
            leader.acknowledge(|_, version| {
                self.local.acknowledged(NodeId::new(node), version);
                true
            });
        }
        self.local.is_known(FIRST, self.local.needed_version(FIRST))
    }

    /// Whether node 0 forwards a message in this term.
    fn forwards(&mut self, topic: &str, term: u64) -> bool {
        !self.leaders[0].select(FIRST, term, &records(&[topic])).is_empty()
    }

    /// Whether each node has a filter for the topic.
    fn holders(&mut self, topic: &str) -> [bool; 3] {
        self.leaders.each_mut().map(|leader| leader.interested_nodes(FIRST, topic) == [HERE])
    }
}

#[test]
fn a_change_is_known_when_the_other_node_has_applied_it() {
    let mut exchange = Exchange::new();
    exchange.change("a", true);
    assert!(!exchange.send(0));
    assert!(exchange.send(9) && exchange.forwards("a", TERM));
    // A second worker adds the filter and removes it.
    exchange.change("a", true);
    exchange.change("a", false);
    assert!(exchange.send(0) && exchange.send(9) && exchange.forwards("a", TERM));
    exchange.change("a", false);
    assert!(exchange.send(9) && !exchange.forwards("a", TERM));
}

#[test]
fn a_filter_is_sent_only_to_the_leaders_of_the_partitions_that_it_covers() {
    let mut exchange = Exchange::new();
    exchange.lead(SECOND, 1, TERM);
    exchange.change("a", true);
    exchange.change("b/+", true);
    exchange.send(9);
    assert_eq!([exchange.holders("a"), exchange.holders("b/c")], [[true, false, false], [true, true, false]]);
    exchange.lead(FIRST, 1, TERM + 1);
    exchange.send(9);
    assert_eq!([exchange.holders("a"), exchange.holders("b/c")], [[false, true, false]; 2]);
    exchange.lead(FIRST, 2, TERM + 2);
    exchange.send(9);
    assert_eq!([exchange.holders("a"), exchange.holders("b/c")], [[false, false, true], [false, true, true]]);
}

#[test]
fn a_node_gets_all_messages_until_its_whole_interest_is_known() {
    let mut exchange = Exchange::new();
    assert!(exchange.forwards("a", TERM) && exchange.leaders[0].unwanted_term(FIRST).is_none());
    exchange.send(9);
    assert!(!exchange.forwards("a", TERM) && exchange.leaders[0].unwanted_term(FIRST) == Some(TERM));
    assert!(exchange.forwards("a", TERM + 2), "another leader may have got filters in between");
    exchange.lead(FIRST, 0, TERM + 2);
    exchange.change("b/+", true);
    exchange.send(9);
    assert!(!exchange.forwards("a", TERM + 2) && exchange.leaders[0].unwanted_term(FIRST).is_none());
}

#[test]
fn changes_that_were_meant_for_an_earlier_connection_are_ignored() {
    let mut exchange = Exchange::new();
    exchange.send(9);
    exchange.leaders[0].set_connected(HERE, true);
    exchange.change("a", true);
    assert!(!exchange.send(9) && exchange.forwards("b", TERM));
    exchange.local.remove_peer(NodeId::new(0));
    exchange.lead(FIRST, 0, TERM);
    assert!(exchange.send(9) && exchange.forwards("a", TERM) && !exchange.forwards("b", TERM));
}

#[test]
fn filters_that_change_before_they_are_sent_end_in_their_last_state() {
    let mut exchange = Exchange::new();
    for wanted in [true, false, true, false, true] {
        exchange.change("a", wanted);
        exchange.change("b", !wanted);
    }
    assert!(exchange.send(9) && exchange.forwards("a", TERM) && !exchange.forwards("b", TERM));
}

#[test]
fn a_large_set_is_sent_in_pieces_and_counts_only_as_a_whole() {
    let mut exchange = Exchange::new();
    exchange.local.remove_peer(NodeId::new(0));
    let name = |number| format!("site/{number}/a/name/of/some/length/{number}");
    (0..12_000).for_each(|number| exchange.change(&name(number), true));
    exchange.lead(FIRST, 0, TERM);
    let mut pieces = 0;
    while !exchange.send(1) {
        assert!(exchange.forwards("nobody", TERM), "the set is not whole");
        pieces += 1;
        exchange.change(&format!("late/{pieces}"), true);
    }
    assert!(pieces > 2 && !exchange.forwards("nobody", TERM));
    assert!([&name(0), &name(11_999), "late/2"].iter().all(|topic| exchange.forwards(topic, TERM)));
}

#[test]
fn each_of_a_hundred_nodes_gets_the_records_that_it_wants_in_order() {
    let mut interest = RemoteInterest::default();
    for node in (0..100).map(NodeId::new) {
        interest.set_connected(node, true);
        interest.apply(node, None, &ChangeKind::Clear(()));
        interest.apply(node, None, &ChangeKind::Add(format!("{}/+", node.get())));
        interest.apply(node, Some(FIRST), &ChangeKind::Add(format!("{}/a", node.get())));
        interest.apply(node, Some(FIRST), &ChangeKind::Complete(TERM));
    }
    let selected = interest.select(FIRST, TERM, &records(&["99/a", "99/b", "3/a", "x", "99/c"]));
    let part = |node, count, topics| NodeRecords { node: NodeId::new(node), count, records: records(topics) };
    assert_eq!(selected, [part(3, 1, &["3/a"]), part(99, 3, &["99/a", "99/b", "99/c"])]);
}

#[test]
fn damaged_records_are_not_forwarded() {
    let mut batch = records(&["a", "b"]);
    batch.truncate(batch.len() - 1);
    let selected = Exchange::new().leaders[0].select(FIRST, TERM, &batch);
    assert_eq!(selected, [NodeRecords { node: HERE, count: 1, records: records(&["a"]) }]);
}

#[test]
fn many_filters_reach_a_leader_in_steps_and_survive_the_removal_of_their_old_copies() {
    let mut exchange = Exchange::new();
    (0..9_000).for_each(|number| exchange.change(&number.to_string(), true));
    assert!((0..20).any(|_| exchange.send(9)));
    exchange.lead(FIRST, 1, TERM + 1);
    exchange.lead(FIRST, 0, TERM + 2);
    exchange.change("8999", false);
    exchange.send(9);
    assert!(!exchange.leaders[0].is_complete(HERE, FIRST, TERM + 2));
    for _ in 0..20 {
        exchange.send(9);
    }
    let leader = &mut exchange.leaders[0];
    while leader.remove_cleared() {}
    assert!(leader.is_complete(HERE, FIRST, TERM + 2));
    assert!(
        (0..9_000).all(|number| leader.interested_nodes(FIRST, &number.to_string()).is_empty() == (number == 8_999))
    );
}
