//! The memory of an idle device and the allocations for its messages, counted in the worker and the hub of one node.
//!
//! This module gives the test program an allocator that counts, and then calls `malloc`.

use std::sync::Arc;

use allocation_counter::{AllocationInfo, measure, opt_out};
use holdfast_log::MemoryStore;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_context::environment::Outgoing;
use holdfast_node_context::settings::Settings;
use holdfast_node_worker::worker::List;

use crate::subscribing::Fixture;
use crate::wire::{self, Connect, Message};

const CONNECTS_AT_A_TIME: usize = 64;

/// A node with durable devices. Each subscribes to a topic of its own.
struct Fleet {
    node: Fixture,
    /// It outlives the node, so the disk does not count as memory.
    _store: Arc<MemoryStore>,
    devices: Vec<ConnectionKey>,
}

fn topic(device: usize) -> String {
    format!("devices/{device:06}/down")
}

impl Fleet {
    fn new(count: usize) -> Self {
        let store = Arc::new(MemoryStore::new());
        let settings = Settings { connections_max: count, ..Settings::default() };
        let node = Fixture::open_with(&store, 1, settings);
        let mut fleet = Self { node, _store: store, devices: Vec::new() };
        // The lists of a turn keep the room of their largest burst, which must not grow with the fleet.
        for first in (0..count).step_by(CONNECTS_AT_A_TIME) {
            let accept = |_| fleet.node.worker.accept(([127, 0, 0, 1], 9).into());
            fleet.devices.extend((first..count).take(CONNECTS_AT_A_TIME).map(accept));
            let connect = |device| Connect::durable(&format!("device-{device:06}")).bytes(5);
            fleet.exchange(first, connect, &[wire::CONNACK]);
            fleet.exchange(first, |device| wire::subscribe(5, 1, &topic(device), 1), &[wire::SUBACK]);
            fleet.stay_idle(100);
        }
        fleet
    }

    /// Each device from the number `first` on sends a packet, and gets packets of these kinds in any order.
    fn exchange(&mut self, first: usize, packet: impl Fn(usize) -> Vec<u8>, answers: &[u8]) {
        for (device, key) in self.devices.iter().enumerate().skip(first) {
            let mut bytes = Vec::new();
            opt_out(|| bytes = packet(device));
            assert_eq!(self.node.worker.input(*key, &bytes), bytes.len());
        }
        self.settle();
        let mut written = 0;
        let mut slots = Vec::new();
        while first + written < self.devices.len() && !answers.is_empty() {
            self.node.worker.take_dirty(&mut slots);
            assert!(!slots.is_empty(), "only {written} devices have got their answers");
            for slot in slots.drain(..) {
                let conn = self.node.worker.conn_at(slot).expect("it is open");
                conn.listed.leave(List::Output);
                opt_out(|| assert_eq!(sorted_kinds(conn.next_output()), answers));
                self.node.worker.written(slot);
                self.node.worker.output_written(slot);
                written += 1;
            }
        }
    }

    /// Runs hub and worker until nothing has happened for longer than a round. Only the allocations of the worker count.
    fn settle(&mut self) {
        let mut out = Outgoing::new(1);
        let mut requests = Vec::new();
        let mut events = Vec::new();
        let mut quiet_turns = 0;
        while quiet_turns < 10 {
            self.node.advance_clock(10);
            self.node.worker.end_turn(&mut out);
            opt_out(|| requests.append(&mut out.requests));
            let has_work = !requests.is_empty() || self.node.worker.has_more();
            opt_out(|| {
                self.node.opened.hub.turn(&mut requests).expect("nothing fails");
                self.node.events.take(&mut events);
            });
            quiet_turns = if has_work || !events.is_empty() { 0 } else { quiet_turns + 1 };
            events.drain(..).for_each(|event| self.node.worker.event(event));
        }
    }

    fn stay_idle(&mut self, milliseconds: u64) {
        self.node.wait_until(self.node.worker.now.monotonic + milliseconds);
    }

    /// Each device publishes to the next one, and acknowledges its message with this number.
    fn send_messages(&mut self, number: u16) {
        let count = self.devices.len();
        let publish = |device| Message::new(&topic((device + 1) % count), 1, &[7; 100]).id(1).bytes(5);
        self.exchange(0, publish, &[wire::PUBLISH, wire::PUBACK]);
        self.exchange(0, |_| wire::ack(wire::PUBACK, number), &[]);
    }
}

fn sorted_kinds(mut bytes: &[u8]) -> Vec<u8> {
    let mut kinds = Vec::new();
    while let Some((packet, taken)) = wire::take(bytes) {
        kinds.push(packet.kind());
        bytes = &bytes[taken..];
    }
    kinds.sort_unstable();
    kinds
}

/// What a worker and its hub free when they end, after their devices have been idle until the caches have expired.
fn freed_with(devices: usize) -> [AllocationInfo; 2] {
    let mut fleet = Fleet::new(devices);
    fleet.stay_idle(65_000);
    // The events of clients have a bound of their own.
    let _shared = Arc::clone(&fleet.node.opened.shared);
    let Fixture { worker, opened, .. } = fleet.node;
    [measure(|| drop(worker)), measure(|| drop(opened))]
}

#[test]
fn a_further_idle_device_takes_few_bytes_in_few_blocks() {
    const FEW: usize = 256;
    const MANY: usize = 1_024;
    let few = freed_with(FEW);
    let many = freed_with(MANY);
    let further = (MANY - FEW) as i64;
    let bytes = [0, 1].map(|part| (few[part].bytes_current - many[part].bytes_current) / further);
    let blocks = [0, 1].map(|part| (few[part].count_current - many[part].count_current) / further);
    // In the worker: session, client id, list of subscriptions and filter. In the hub: item, client id and record.
    assert!(
        (1..=4).contains(&blocks[0]) && (1..=3).contains(&blocks[1]),
        "{blocks:?} blocks in worker and hub"
    );
    assert!(bytes[0] <= 840 && bytes[1] <= 360, "{bytes:?} bytes in worker and hub");
}

#[test]
fn a_message_between_devices_needs_no_allocation_of_its_own_in_a_worker() {
    const DEVICES: usize = 400;
    let mut fleet = Fleet::new(DEVICES);
    let mut allocations = 0;
    for round in 1..=3 {
        // A new filter makes the cached receivers stale, so each message misses the cache, as in a large fleet.
        let subscribe = wire::subscribe(5, 1, &format!("news/{round}"), 1);
        fleet.exchange(0, |_| subscribe.clone(), &[wire::SUBACK]);
        fleet.stay_idle(2_500);
        allocations = measure(|| fleet.send_messages(round)).count_total;
    }
    // The lists of a turn and of a second grow a few times.
    assert!(allocations < DEVICES as u64 / 4, "{allocations} allocations for {DEVICES} messages");
    for key in fleet.devices {
        let conn = fleet.node.worker.conn(key).expect("it is open");
        assert_eq!(conn.output.capacity(), 0);
        assert_eq!(conn.session().map(|session| session.outbound.in_flight()), Some(0));
    }
}
