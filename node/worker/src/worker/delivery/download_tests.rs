//! Many receivers of large messages whose sockets accept nothing, and the memory that they take.

use holdfast_codec::{Limits, Packet, Side, SubscribeOptions, TopicFilter, Version, decode};
use holdfast_log::{Entry, Offset, Stamp};
use holdfast_node_base::message::{EntryFlags, Record, assemble};
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::arrivals::Piece;
use holdfast_node_context::settings::Settings;
use holdfast_node_session::Subscription;

use super::*;

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

struct Fleet {
    conns: Connections,
    delivery: Delivery,
    devices: Vec<ConnectionKey>,
}

impl Fleet {
    /// Device N subscribes to `all` and to `N`. Every second one speaks MQTT 3.1.1.
    fn new(devices: usize) -> Self {
        let mut conns = Connections::sample();
        conns.env.settings = Arc::new(Settings {
            shared_payload_bytes_min: 32 * KIB,
            outputs_bytes_max: 4 * MIB,
            large_outputs_bytes_max: 4 * MIB,
            tail_bytes_max: u64::MAX,
            ..Settings::default()
        });
        let delivery = Delivery::new(&conns.env);
        let mut fleet = Self { conns, delivery, devices: Vec::new() };
        for number in 0..devices {
            let key = fleet.conns.add_client(&number.to_string(), [Version::V5, Version::V4][number % 2], 0);
            fleet.conns.open_session(key).outbound = holdfast_node_session::Outbound::clean(100);
            for filter in ["all", &number.to_string()] {
                let filter = TopicFilter::parse(filter, &Limits::WIDEST).unwrap();
                let new = Subscription::new(&filter, SubscribeOptions::new(Qos::AtLeastOnce), None);
                let started = Subscription { starts: Some(Positions::default()), ..new };
                fleet.delivery.subscriptions.add(&mut fleet.conns, key, started);
            }
            fleet.devices.push(key);
        }
        fleet
    }

    fn publish(&mut self, topic: &str, payload: &[u8]) {
        let mut bytes = Vec::new();
        // The Content Type "x".
        Record { properties: &[3, 0, 1, b'x'], ..Record::sample(topic, payload) }.encode(&mut bytes);
        let partition = Partition::new(0);
        let base = Offset::new(self.delivery.tails.next(0));
        let payload = assemble(EntryFlags::default(), &bytes).into();
        let entry = Arc::new(Entry::excerpt(partition.group(), base, 1, Stamp::new(50_000), payload));
        arrivals::receive_piece(
            &mut self.conns,
            &mut self.delivery,
            &mut Dispatcher::new(1),
            &Piece::Entry(partition, entry),
            None,
        );
    }

    /// Lets time pass. Returns the connections that are to be closed.
    fn pass(&mut self, ms: u64) -> Vec<ConnectionKey> {
        self.conns.env.now.monotonic += ms;
        let stalled = self.delivery.check_budgets(&mut self.conns);
        CatchUp::default().end_turn(&mut self.conns, &mut self.delivery);
        stalled
    }

    /// The socket of a device accepts up to so many bytes, which are returned.
    fn read(&mut self, device: usize, bytes_max: usize) -> Vec<u8> {
        let key = self.devices[device];
        let conn = self.conns.get(key).unwrap();
        let mut bytes = Vec::new();
        while conn.unwritten() > 0 && bytes.len() < bytes_max {
            let piece = conn.next_output().len().min(bytes_max - bytes.len());
            bytes.extend_from_slice(&conn.next_output()[..piece]);
            conn.advance_output(piece);
        }
        conn.consume_output(conn.written, 0);
        self.delivery.output_written(&mut self.conns, key.slot);
        bytes
    }

    /// Bytes of all buffers and shared payloads.
    fn memory(&self) -> usize {
        let buffers: usize = self.conns.iter_from(0).map(|(_, conn)| conn.output.len()).sum();
        let payloads = self.conns.iter_from(0).flat_map(|(_, conn)| conn.memory.payloads());
        let distinct: std::collections::BTreeMap<_, _> =
            payloads.map(|payload| (payload.bytes().as_ptr(), payload.bytes().len())).collect();
        buffers + distinct.values().sum::<usize>()
    }

    /// Lets all devices read in pieces until nothing comes. Returns their payloads, and the highest memory.
    fn read_all(&mut self) -> (Vec<Vec<Vec<u8>>>, usize) {
        let mut streams = vec![Vec::new(); self.devices.len()];
        let mut highest = 0;
        while self.pass(10).is_empty() && self.memory() > 0 {
            highest = highest.max(self.memory());
            for (device, stream) in streams.iter_mut().enumerate() {
                stream.extend(self.read(device, 300_001));
            }
        }
        let versions = [Version::V5, Version::V4].into_iter().cycle();
        (streams.iter().zip(versions).map(|(stream, version)| payloads(stream, version)).collect(), highest)
    }
}

fn payloads(mut stream: &[u8], version: Version) -> Vec<Vec<u8>> {
    let mut all = Vec::new();
    while !stream.is_empty() {
        let Ok(Some((Packet::Publish(publish), bytes))) =
            decode(stream, version, Side::Client, &Limits::WIDEST)
        else {
            panic!("no whole PUBLISH in {} bytes", stream.len())
        };
        all.push(publish.payload.to_vec());
        stream = &stream[bytes..];
    }
    all
}

fn image(number: usize, bytes: usize) -> Vec<u8> {
    (0..bytes).map(|at| (at % 251 + number) as u8).collect()
}

#[test]
fn a_fleet_downloads_one_image_from_one_copy_between_its_small_messages() {
    let mut fleet = Fleet::new(12);
    let messages =
        [b"before".to_vec(), image(0, 40 * KIB), b"between".to_vec(), image(1, 2 * MIB), b"after".to_vec()];
    messages.iter().for_each(|payload| fleet.publish("all", payload));
    assert!(
        fleet.conns.iter_from(0).all(|(_, conn)| conn.unwritten() > 2 * MIB),
        "all download side by side"
    );
    let (received, highest) = fleet.read_all();
    assert!(received.iter().all(|payloads| *payloads == messages));
    assert!(highest < 2 * MIB + 50 * KIB, "{highest}");
    assert_eq!(fleet.conns.env.context.shared.large_outputs.get(), 0);
}

#[test]
fn different_images_take_turns_within_their_budget_and_a_smaller_message_passes() {
    for (bytes, memory_max) in [(500 * KIB, 4 * MIB), (MIB + KIB, 5 * MIB)] {
        let mut fleet = Fleet::new(16);
        (1..16).for_each(|device| fleet.publish(&device.to_string(), &image(device, bytes)));
        fleet.publish("0", &image(0, 40 * KIB));
        assert_eq!(payloads(&fleet.read(0, MIB), Version::V5), [image(0, 40 * KIB)]);
        let (received, highest) = fleet.read_all();
        assert!((1..16).all(|device| received[device] == [image(device, bytes)]));
        assert!(highest < memory_max, "{highest}");
    }
}

#[test]
fn the_buffers_of_a_fleet_share_a_budget_if_the_image_comes_in_small_chunks() {
    let mut fleet = Fleet::new(40);
    let chunks: Vec<_> = (0..60).map(|number| image(number, 8 * KIB)).collect();
    chunks.iter().for_each(|chunk| fleet.publish("all", chunk));
    let (received, highest) = fleet.read_all();
    assert!(received.iter().all(|payloads| *payloads == chunks));
    assert!(highest < 4 * MIB, "{highest}");
}

#[test]
fn only_a_device_that_reads_nothing_gives_way_and_only_if_others_wait() {
    let mut fleet = Fleet::new(3);
    (0..2).for_each(|device| fleet.publish(&device.to_string(), &image(device, 2 * MIB)));
    assert!((0..100).all(|_| fleet.pass(1_000).is_empty()));
    fleet.publish("2", &image(2, 2 * MIB));
    assert_eq!(fleet.pass(1_000), [], "each socket is tried first");
    for _ in 0..5 {
        fleet.read(0, 100 * KIB);
        assert!((0..25).all(|_| fleet.pass(1_000).iter().all(|key| *key == fleet.devices[1])));
    }
    let stalled: Vec<_> = (0..2).flat_map(|_| fleet.pass(1_000)).collect();
    assert_eq!(stalled, [fleet.devices[1]]);
}
