//! Fetches against three nodes that refuse, are silent, or die.

use std::time::Duration;

use holdfast_log::NodeId;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::{Fetch, FetchKind};

use super::open::{ANSWER_TIME, IN_FLIGHT_MAX, OpenFetches, PAUSE, QUEUE_TIME_MAX, Replicas};

const START: Duration = Duration::ZERO;

/// Nodes 1 to 3, of which 1 leads.
#[derive(Default)]
struct Nodes {
    dead: Option<u64>,
    sending: Option<u64>,
    /// Node, number and `below` of each fetch.
    sent: Vec<(u64, u64, u64)>,
}

impl Replicas for Nodes {
    fn choose(&self, _: Partition, attempt: usize) -> NodeId {
        NodeId::new(1 + attempt as u64 % 3)
    }

    fn is_reachable(&self, node: NodeId) -> bool {
        self.dead != Some(node.get())
    }

    fn is_sending(&self, node: NodeId) -> bool {
        self.sending == Some(node.get())
    }

    fn send(&mut self, to: NodeId, number: u64, fetch: &Fetch) {
        self.sent.push((to.get(), number, fetch.below));
    }
}

fn open(count: usize, timeout: Option<Duration>) -> OpenFetches {
    let mut fetches = OpenFetches::default();
    for tag in (0..).take(count) {
        let (kind, partition) = (FetchKind::Records, Partition::new(0));
        fetches.add(Fetch { kind, tag, partition, below: 9, question: Default::default(), timeout }, START);
    }
    fetches
}

fn sent(fetches: &mut OpenFetches, now: Duration, dead: Option<u64>) -> Vec<(u64, u64, u64)> {
    let mut nodes = Nodes { dead, ..Nodes::default() };
    assert!(fetches.advance(now, &mut nodes).is_empty());
    nodes.sent
}

#[test]
fn a_lost_fetch_is_repeated_and_only_its_first_answer_counts() {
    let mut fetches = open(1, None);
    assert_eq!(sent(&mut fetches, START, None), [(1, 1, 9)]);
    assert_eq!(sent(&mut fetches, ANSWER_TIME / 2, None), []);
    assert_eq!(sent(&mut fetches, ANSWER_TIME, None), [(2, 1, 9)]);
    fetches.refused(NodeId::new(1), 1, ANSWER_TIME);
    assert_eq!(sent(&mut fetches, ANSWER_TIME, None), [], "a late refusal changes nothing");
    assert!(fetches.finish(1).is_some() && fetches.finish(1).is_none());
    assert_eq!(sent(&mut fetches, 9 * ANSWER_TIME, None), []);
}

#[test]
fn a_fetch_is_not_repeated_while_the_answers_of_its_node_arrive() {
    let mut nodes = Nodes { sending: Some(1), ..Nodes::default() };
    let mut fetches = open(1, None);
    for now in [START, ANSWER_TIME, QUEUE_TIME_MAX] {
        fetches.advance(now, &mut nodes);
    }
    assert_eq!(nodes.sent, [(1, 1, 9)]);
    assert_eq!(sent(&mut fetches, QUEUE_TIME_MAX + ANSWER_TIME / 2, None), []);
    assert_eq!(sent(&mut fetches, QUEUE_TIME_MAX + ANSWER_TIME, None), [(2, 1, 9)]);
}

#[test]
fn fetches_in_flight_are_limited_and_move_on_when_their_node_dies() {
    let mut fetches = open(IN_FLIGHT_MAX + 2, None);
    assert_eq!(sent(&mut fetches, START, None).len(), IN_FLIGHT_MAX);
    fetches.finish(1);
    assert_eq!(sent(&mut fetches, START, None).len(), 1);
    let moved = sent(&mut fetches, START, Some(1));
    assert!(moved.len() == IN_FLIGHT_MAX && moved.iter().all(|(node, ..)| *node == 2));
    fetches.finish(2);
    assert_eq!(sent(&mut fetches, START, Some(1)), [(2, IN_FLIGHT_MAX as u64 + 2, 9)]);
}

#[test]
fn only_the_leader_decides_that_an_offset_does_not_exist() {
    let mut fetches = open(1, None);
    for node in 1..=3 {
        assert_eq!(sent(&mut fetches, START, None), [(node, 1, 9)]);
        assert_eq!(fetches.refused(NodeId::new(node), 1, START).is_some(), node == 3);
    }
    assert_eq!(sent(&mut fetches, START, None), []);
    fetches.end_confirmed(1, None);
    assert_eq!(sent(&mut fetches, PAUSE, None), [(1, 1, 9)]);
    assert!(fetches.refused(NodeId::new(1), 1, PAUSE).is_some());
    fetches.end_confirmed(1, Some(5));
    assert_eq!(sent(&mut fetches, PAUSE, None), [(2, 1, 5)]);
}

#[test]
fn a_fetch_fails_at_its_timeout() {
    let mut fetches = open(1, Some(PAUSE));
    sent(&mut fetches, START, None);
    assert_eq!(fetches.advance(PAUSE, &mut Nodes::default()).len(), 1);
    assert!(fetches.is_empty());
}
