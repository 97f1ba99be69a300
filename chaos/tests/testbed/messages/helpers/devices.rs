//! Publishers of numbered messages, for the tests of one connection's order.

use std::collections::BTreeMap;

use crate::helpers::client::{Client, Connect};
use crate::helpers::cluster::Node;
use crate::helpers::packets::{DISCONNECT, PUBREC, PUBREL, message};

/// Topics of a device.
pub(crate) const TOPICS: usize = 8;
/// The settings of these tests. The names of the shares say what their keys are.
pub(crate) const SETTINGS: &str = r#"
partitions = 8
session_groups = 1
mqtt.shared_strategy = "hash_topic"
mqtt.shared_strategies = ["workers=sticky", "clients=hash_clientid", "any=round_robin"]
"#;

/// What the payload of a message says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Reading {
    pub(crate) device: usize,
    pub(crate) number: usize,
}

impl Reading {
    #[track_caller]
    pub(crate) fn of(payload: &str) -> Self {
        let mut numbers = payload.splitn(3, ' ').map(|number| number.parse().expect("a number"));
        Self { device: numbers.next().expect("a device"), number: numbers.next().expect("a number") }
    }
}

/// A connection that publishes to `root`/0, `root`/1, ... in turn.
struct Device {
    client: Client,
    root: String,
    sent: usize,
    unfinished: usize,
}

#[derive(Default)]
pub(crate) struct Devices {
    all: Vec<Device>,
    /// Bytes that follow the reading in each payload.
    pub(crate) padding: usize,
}

impl Devices {
    /// Connects devices, to these nodes in turn.
    pub(crate) fn on(nodes: &[Node], root: &str, count: usize) -> Self {
        let mut devices = Self::default();
        for (number, node) in nodes.iter().cycle().take(count).enumerate() {
            devices.add(&node.client(&format!("{root}-{number}")), root);
        }
        devices
    }

    pub(crate) fn add(&mut self, connect: &Connect, root: &str) {
        self.all.push(Device { client: connect.connect(), root: root.to_owned(), sent: 0, unfinished: 0 });
    }

    /// Each device sends messages in one write. They take the QoS `levels` in turn.
    pub(crate) fn begin_burst(&mut self, count: usize, levels: &[u8]) {
        let padding = " ".repeat(self.padding);
        for (label, device) in self.all.iter_mut().enumerate() {
            for number in device.sent..device.sent + count {
                let qos = levels[number % levels.len()];
                let topic = format!("{}/{}", device.root, number % TOPICS);
                device.client.begin_publish(&message(&topic, format!("{label} {number}{padding}")).qos(qos));
                device.unfinished += usize::from(qos > 0);
            }
            device.sent += count;
        }
    }

    /// Waits until all messages are acknowledged.
    pub(crate) fn finish(&mut self) {
        for device in &mut self.all {
            while device.unfinished > 0 {
                let answer = device.client.receive().expect("the connection is open");
                assert!(answer.kind != DISCONNECT && answer.reason() < 0x80, "{answer:?}");
                if answer.kind == PUBREC {
                    device.client.acknowledge(PUBREL, answer.packet_id(), 0);
                } else {
                    device.unfinished -= 1;
                }
            }
        }
    }

    pub(crate) fn burst(&mut self, count: usize, levels: &[u8]) {
        self.begin_burst(count, levels);
        self.finish();
    }

    /// The number of their messages so far.
    pub(crate) fn sent(&self) -> usize {
        self.all.iter().map(|device| device.sent).sum()
    }

    /// These are all messages of the devices, once each, and those of each device are in order.
    #[track_caller]
    pub(crate) fn assert_in_order(&self, payloads: &[String]) {
        let expected = self.all.iter().map(|device| Vec::from_iter(0..device.sent)).enumerate().collect();
        assert_eq!(numbers_by_device(payloads), expected);
    }
}

pub(crate) fn numbers_by_device(payloads: &[String]) -> BTreeMap<usize, Vec<usize>> {
    let mut numbers = BTreeMap::<_, Vec<_>>::new();
    for reading in payloads.iter().map(|payload| Reading::of(payload)) {
        numbers.entry(reading.device).or_default().push(reading.number);
    }
    numbers
}
