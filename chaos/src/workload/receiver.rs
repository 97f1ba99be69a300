//! Receiving side of a subscriber, for storms and simulations. It acknowledges messages, records those that are new to
//! the application, and keeps unreleased packet identifiers of QoS 2 over all connections of a session.

use std::collections::BTreeMap;

use holdfast_chaos_checkers::history::{EventKind, Message, SubscriberFacts};
use holdfast_chaos_net::wire;
use holdfast_chaos_net::wire::{Ack, Level, Packet};

use super::payload;

/// The bit of No Local in the Subscription Options.
const NO_LOCAL: u8 = 0b100;

pub(crate) struct Receiver {
    pub(crate) index: u16,
    pub(crate) facts: SubscriberFacts,
    pub(crate) no_local: bool,
    level: Level,
    pub(crate) unreleased: BTreeMap<u16, Message>,
}

impl Receiver {
    pub(crate) fn new(index: u16, facts: SubscriberFacts, level: Level) -> Receiver {
        Receiver { index, facts, no_local: false, level, unreleased: BTreeMap::new() }
    }

    /// Without Session Present all identifiers are free.
    pub(crate) fn on_connected(&mut self, session_present: bool) {
        if !session_present {
            self.unreleased.clear();
        }
    }

    pub(crate) fn subscribe(&self, out: &mut Vec<u8>) {
        let full = |filter: &String| match &self.facts.group {
            Some(group) => format!("$share/{group}/{filter}"),
            None => filter.clone(),
        };
        let filters: Vec<String> = self.facts.filters.iter().map(full).collect();
        let options = self.facts.qos | if self.no_local { NO_LOCAL } else { 0 };
        let filters: Vec<(&str, u8)> = filters.iter().map(|filter| (filter.as_str(), options)).collect();
        wire::subscribe(out, self.level, 1, &filters);
    }

    /// Handles PUBLISH and PUBREL. Other packets are ignored.
    pub(crate) fn on_packet(
        &mut self,
        packet: &Packet<'_>,
        out: &mut Vec<u8>,
        record: &mut dyn FnMut(EventKind),
    ) {
        match *packet {
            Packet::Publish { qos, retain, topic, packet_id, payload, .. } => {
                match payload::decode(payload, topic) {
                    Ok(message) => self.on_message((qos, packet_id), retain, message, record),
                    Err(fault) => {
                        let fault = format!("{}: {fault}", String::from_utf8_lossy(topic));
                        record(EventKind::Broken { subscriber: self.index, fault });
                    }
                }
                match qos {
                    1 => wire::ack(out, Ack::Puback, packet_id),
                    2 => wire::ack(out, Ack::Pubrec, packet_id),
                    _ => {}
                }
            }
            Packet::Ack { kind: Ack::Pubrel, packet_id, .. } => {
                self.unreleased.remove(&packet_id);
                wire::ack(out, Ack::Pubcomp, packet_id);
            }
            _ => {}
        }
    }

    fn on_message(
        &mut self,
        (qos, packet_id): (u8, u16),
        retained: bool,
        message: Message,
        record: &mut dyn FnMut(EventKind),
    ) {
        let subscriber = self.index;
        if qos == 2 {
            match self.unreleased.insert(packet_id, message) {
                Some(held) if held == message => return,
                Some(held) => record(EventKind::Reused { subscriber, packet_id, held, came: message }),
                None => {}
            }
        }
        record(EventKind::Delivered { subscriber, message, retained });
    }
}
