//! A worker under a flood of QoS 0 to many of its sessions, counted in turns.

use std::sync::Arc;

use holdfast_codec::{Qos, SubscribeOptions, TopicFilter, Version};
use holdfast_node_base::message::Record;
use holdfast_node_base::metrics::Counters;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::shared_state::LeaderView;
use holdfast_node_channel::{ConnectionKey, Event, Qos0Batch};
use holdfast_node_context::counters::WorkerCounters;
use holdfast_node_context::environment::{Outgoing, WorkerContext};
use holdfast_node_context::settings::Settings;
use holdfast_node_session::Subscription;
use holdfast_node_state::session::record::Positions;

use crate::worker::UnreadInput;
use crate::worker::Worker;

const SUBSCRIBERS: usize = 2_000;
const MESSAGES: u8 = 100;
/// A PUBLISH of MQTT 3.1.1 to `a` at QoS 0 has these bytes before its one byte of payload.
const HEADER: [u8; 5] = [0x30, 4, 0, 1, b'a'];

struct Node {
    worker: Worker,
    publisher: ConnectionKey,
    /// What each slot has been written.
    written: Vec<Vec<u8>>,
}

impl Node {
    fn new() -> Self {
        let mut worker = Worker::new(
            WorkerContext::sample(),
            Arc::new(Settings::default()),
            WorkerCounters::new(Counters::new()),
        );
        let filter = TopicFilter::parse("a", &worker.conns.env.settings.limits).unwrap();
        for number in 0..SUBSCRIBERS {
            let key = worker.conns.add_client(&number.to_string(), Version::V4, 0);
            let mut subscription = Subscription::new(&filter, SubscribeOptions::new(Qos::AtMostOnce), None);
            subscription.starts = Some(Positions::from_dense(&[0; 4]));
            worker.delivery.subscriptions.put(&mut worker.conns, key, subscription);
        }
        let publisher = worker.conns.add_client("bystander", Version::V4, 0);
        Self { worker, publisher, written: vec![Vec::new(); SUBSCRIBERS + 1] }
    }

    /// Another worker sends messages whose payloads count up from 0.
    fn flood(&mut self) {
        let mut bytes = Vec::new();
        (0..MESSAGES).for_each(|number| {
            Record { qos: Qos::AtMostOnce, ..Record::sample("a", &[number]) }.encode(&mut bytes)
        });
        self.worker.conns.env.context.shared.add_qos0_bytes(0, bytes.len());
        self.worker.event(Event::Qos0(Qos0Batch {
            partition: Partition::new(0),
            lead: LeaderView::SINGLE_NODE,
            count: MESSAGES.into(),
            bytes: bytes.into(),
            stamp: self.worker.now.group,
            terms: Arc::default(),
            order: Default::default(),
            hashes: Arc::default(),
        }));
    }

    /// Returns the number of the sockets that were written.
    fn end_turn(&mut self) -> usize {
        let mut dirty = Vec::new();
        self.worker.end_turn(&mut Outgoing::new(1));
        self.worker.conns.env.out = Outgoing::new(1);
        self.worker.take_dirty(&mut dirty);
        for slot in dirty.iter().copied() {
            let conn = self.worker.conn_at(slot).unwrap();
            conn.listed.leave(crate::worker::List::Output);
            self.written[slot as usize].extend_from_slice(conn.next_output());
            conn.advance_output(conn.unwritten());
            self.worker.written(slot);
        }
        dirty.len()
    }

    fn finish(&mut self) {
        while self.worker.has_more() {
            assert!(self.end_turn() <= self.worker.conns.env.step);
        }
    }

    fn assert_all_got(&self, payloads: impl Iterator<Item = u8>) {
        let expected: Vec<u8> = payloads.flat_map(|payload| HEADER.into_iter().chain([payload])).collect();
        assert!(self.written[..SUBSCRIBERS].iter().all(|written| *written == expected));
        assert!(!self.worker.conns.env.context.shared.is_any_above(0));
    }
}

#[test]
fn a_puback_leaves_in_the_turn_of_its_commit_while_a_flood_waits_and_the_delay_is_reported() {
    let mut node = Node::new();
    node.worker.input(node.publisher, &[0x32, 5, 0, 1, b'b', 0, 7]);
    node.end_turn();
    node.flood();
    let partition = node.worker.conns.env.context.route.partition("b");
    node.worker.event(Event::Settled { partition, count: 1, refused: None });
    node.end_turn();
    assert_eq!(node.written[SUBSCRIBERS], [0x40, 2, 0, 7]);
    assert!(node.written[0].len() < 20 * 6, "a turn delivers a part of the flood");
    let delay_after = |node: &mut Node, ms| {
        node.worker.now.monotonic += ms;
        node.worker.tick(|_| false, &UnreadInput::NONE);
        node.worker.conns.env.context.shared.delivery_delays.longest()
    };
    assert_eq!(delay_after(&mut node, 1_500), 1_500);
    node.finish();
    node.assert_all_got(0..MESSAGES);
    assert_eq!(delay_after(&mut node, 50), 0);
}

#[test]
fn a_flood_of_the_workers_own_publisher_takes_turns_too_and_keeps_its_order() {
    let mut node = Node::new();
    let packets = |payloads: std::ops::Range<u8>| {
        payloads.flat_map(|payload| HEADER.into_iter().chain([payload])).collect::<Vec<_>>()
    };
    node.worker.input(node.publisher, &packets(0..MESSAGES));
    node.end_turn();
    assert!(node.written[0].len() < 20 * 6, "a turn delivers a part of the flood");
    node.worker.input(node.publisher, &packets(MESSAGES..MESSAGES + 1));
    node.finish();
    node.assert_all_got(0..=MESSAGES);
}
