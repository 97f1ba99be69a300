//! Ways to receive messages.

use std::collections::BTreeSet;

use crate::helpers::client::Client;
use crate::helpers::cluster::Cluster;
use crate::helpers::packets::{Message, PUBACK, PUBCOMP, PUBREC, PUBREL, Properties, message};

/// An option of a subscription: it brings no retained messages.
pub(crate) const WITHOUT_RETAINED: u8 = 0x20;
/// Another one: Retain As Published.
pub(crate) const AS_PUBLISHED: u8 = 0x08;

/// Waits for the next `count` messages.
#[track_caller]
pub(crate) fn messages(client: &mut Client, count: usize) -> Vec<Message> {
    let mut messages = Vec::new();
    for _ in 0..count {
        messages.push(client.message());
    }
    messages
}

#[track_caller]
pub(crate) fn topics(client: &mut Client, count: usize) -> Vec<String> {
    messages(client, count).into_iter().map(|message| message.topic).collect()
}

/// The next message of a manual client, which acknowledges it. It has QoS 0 or 1.
#[track_caller]
pub(crate) fn take(client: &mut Client) -> Message {
    let message = client.message();
    if message.qos > 0 {
        client.acknowledge(PUBACK, message.packet_id, 0);
    }
    message
}

#[track_caller]
pub(crate) fn take_many(client: &mut Client, count: usize) -> Vec<Message> {
    (0..count).map(|_| take(client)).collect()
}

/// Subscribes, publishes a mark in the same write, and returns what comes before that.
pub(crate) fn snapshot(client: &mut Client, filter: &str, qos: u8, mark_qos: u8) -> Vec<Message> {
    client.begin_subscribe(filter, qos, &Properties::default());
    client.begin_subscribe("mark", 1, &Properties::default());
    client.begin_publish(&message("mark", "").qos(mark_qos));
    std::iter::repeat_with(|| client.message()).take_while(|message| message.topic != "mark").collect()
}

pub(crate) fn sorted<T: Ord>(items: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut items = Vec::from_iter(items);
    items.sort();
    items
}

/// The numbers as payloads.
pub(crate) fn numerals(numbers: std::ops::Range<usize>) -> Vec<String> {
    numbers.map(|number| number.to_string()).collect()
}

/// The client's side of a session, which outlasts its connections. MQTT 5.0, 4.3.3.
#[derive(Default)]
pub(crate) struct Receiver {
    unreleased: BTreeSet<u16>,
    /// Each message of QoS 1 once, and each of QoS 2 as often as the protocol hands it over.
    pub(crate) received: Vec<Message>,
}

impl Receiver {
    /// Receives with a manual client until there are `count` messages. The last one is not acknowledged.
    #[track_caller]
    pub(crate) fn receive_until(&mut self, cluster: &Cluster, client: &mut Client, count: usize) {
        while self.received.len() < count {
            let message = cluster.wait_for("a message", || {
                while let Some(release) = client.try_receive() {
                    assert_eq!(release.kind, PUBREL);
                    self.unreleased.remove(&release.packet_id());
                    client.acknowledge(PUBCOMP, release.packet_id(), 0);
                }
                client.try_message()
            });
            let is_new = match message.qos {
                2 => self.unreleased.insert(message.packet_id),
                _ => self.received.iter().all(|earlier| earlier.payload != message.payload),
            };
            self.received.extend(is_new.then(|| message.clone()));
            if self.received.len() < count {
                client.acknowledge(if message.qos == 2 { PUBREC } else { PUBACK }, message.packet_id, 0);
            }
        }
    }
}
