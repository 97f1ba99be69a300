//! What counts as a wait of a client, on virtual time.

use std::cell::Cell;

use holdfast_codec::{ReasonCode, Version};
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::{ReadAnswer, ReadRequest};
use holdfast_node_session::{Ack, Inbound};

use super::*;
use crate::worker::connection::conn::List;

/// First byte of a PUBLISH of QoS 1.
const PUBLISH: u8 = 0x32;

/// A worker with one client.
struct Rig {
    conns: Connections,
    delivery: Delivery,
    waits: ClientWaits,
    key: ConnectionKey,
    /// Bytes in its socket.
    unread: Cell<Option<u32>>,
}

impl Rig {
    fn new() -> Self {
        let mut conns = Connections::sample();
        conns.env.now.monotonic = 0;
        let key = conns.add_client("diver", Version::V5, 60);
        let delivery = Delivery::new(&conns.env);
        Self { conns, delivery, waits: ClientWaits::default(), key, unread: Cell::new(Some(0)) }
    }

    /// Lets some seconds pass, and returns the whole seconds that are reported then.
    fn wait_after(&mut self, seconds: u64, kind: WaitKind) -> u64 {
        for _ in 0..seconds * 20 {
            let input = UnreadInput { bytes: &|_| self.unread.get(), large_packet_waits_since: None };
            self.waits.measure(&mut self.conns, &Requests::default(), &self.delivery, &input);
            self.conns.env.now.monotonic += 50;
        }
        self.conns.env.context.shared.client_waits(kind).longest() / 1_000
    }

    fn conn(&mut self) -> &mut Conn {
        self.conns.get(self.key).expect("it is connected")
    }

    fn inbound(&mut self) -> &mut Inbound {
        &mut self.conns.open_session(self.key).inbound
    }

    fn publish(&mut self) -> u64 {
        let number = self.inbound().push(1, Ack::PubAck);
        self.waits.publishers.note_input(&mut self.conns, self.key);
        number
    }

    fn acknowledge(&mut self, number: u64) {
        self.inbound().settle(number, ReasonCode::Success);
        assert!(self.inbound().next_ack().is_some());
    }

    /// Reads a PUBLISH of 100 bytes, which back pressure holds.
    fn pause(&mut self) {
        let conn = self.conn();
        conn.count_received(100);
        conn.input = vec![PUBLISH; 100];
        conn.input_waits = true;
        conn.listed.enter(List::Paused);
        self.waits.publishers.note_input(&mut self.conns, self.key);
    }

    /// Gives the client a turn in each second, for one message. Returns the wait at the end.
    fn take_turns(&mut self, seconds: u64) -> u64 {
        let mut wait = 0;
        for _ in 0..seconds {
            self.pause();
            wait = self.wait_after(1, WaitKind::Publish);
            let number = self.publish();
            self.acknowledge(number);
        }
        wait
    }
}

#[test]
fn a_publish_counts_until_ten_seconds_after_its_answer() {
    let mut rig = Rig::new();
    let number = rig.publish();
    assert_eq!(rig.wait_after(13, WaitKind::Publish), 12);
    rig.acknowledge(number);
    assert_eq!(rig.wait_after(9, WaitKind::Publish), 12);
    assert_eq!(rig.wait_after(1, WaitKind::Publish), 0);
    assert!(!rig.conn().listed.has(List::Publishing));
}

#[test]
fn a_client_that_always_has_an_open_publish_waits_only_as_long_as_each() {
    let mut rig = Rig::new();
    let mut open = rig.publish();
    for _ in 0..30 {
        assert!(rig.wait_after(1, WaitKind::Publish) <= 1);
        let next = rig.publish();
        rig.acknowledge(std::mem::replace(&mut open, next));
    }
}

#[test]
fn a_pubrel_waits_for_its_pubcomp() {
    let mut rig = Rig::new();
    rig.inbound().qos2_arrives(7, 0, false);
    assert!(rig.inbound().release(7));
    rig.waits.publishers.note_input(&mut rig.conns, rig.key);
    assert_eq!(rig.wait_after(11, WaitKind::Publish), 10);
    rig.inbound().released(7);
    assert_eq!(rig.wait_after(11, WaitKind::Publish), 0);
}

#[test]
fn the_time_in_the_socket_counts_although_the_client_gets_its_turns() {
    for (messages_in_socket, seconds) in [(0, 0), (3, 3), (20, 20)] {
        let mut rig = Rig::new();
        rig.unread.set(Some(100 * messages_in_socket));
        assert_eq!(rig.take_turns(60), seconds);
    }
}

#[test]
fn input_that_waits_for_a_client_that_does_not_read_is_no_wait() {
    let mut rig = Rig::new();
    rig.pause();
    rig.unread.set(None);
    assert_eq!(rig.wait_after(30, WaitKind::Publish), 0, "its TLS records are not taken");
    rig.unread.set(Some(1_000));
    let conn = rig.conn();
    conn.output = vec![0; 2 * conn.output_max + 1];
    rig.pause();
    assert_eq!(rig.wait_after(30, WaitKind::Publish), 0, "its answers pile up");
}

#[test]
fn under_a_rate_limit_only_back_pressure_counts() {
    let mut rig = Rig::new();
    let limits = serde_json::from_str(r#"{"client": {"messages_in": ["1/s"]}}"#).expect("limits");
    rig.conns.env.context.shared.limits().set(std::sync::Arc::new(limits));
    rig.conns.follow_limits(rig.key);
    rig.unread.set(Some(100_000));
    assert_eq!(rig.take_turns(30), 0);
    rig.pause();
    rig.conn().listed.leave(List::Paused);
    assert_eq!(rig.wait_after(30, WaitKind::Publish), 0);
    rig.pause();
    assert_eq!(rig.wait_after(13, WaitKind::Publish), 12);
}

#[test]
fn a_read_counts_until_its_answer_or_the_end_of_its_connection() {
    let mut rig = Rig::new();
    let connection = Some(rig.key);
    let partition = Partition::new(1);
    let ask = |rig: &mut Rig| {
        let read = ReadRequest {
            worker: 0,
            connection,
            tag: 8,
            partition,
            from: 0,
            filters: [].into(),
            offsets: Vec::new(),
        };
        rig.conns.env.out.reads = vec![read];
        rig.waits.reads.note_requests(&rig.conns.env);
    };
    ask(&mut rig);
    assert_eq!(rig.wait_after(13, WaitKind::Read), 12);
    rig.waits.reads.note_answer(&ReadAnswer {
        connection,
        tag: 8,
        partition,
        entries: Vec::new(),
        through: 0,
        truncated: 0,
        cleaned_below: 0,
        missing: Vec::new(),
    });
    assert_eq!(rig.wait_after(11, WaitKind::Read), 0);
    ask(&mut rig);
    rig.conns.remove(rig.key);
    assert_eq!(rig.wait_after(11, WaitKind::Read), 0);
}
