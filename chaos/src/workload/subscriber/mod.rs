//! A subscriber: it repeats SUBSCRIBE until it is granted, then receives messages.

use std::time::Duration;

use holdfast_chaos_checkers::history::{EventKind, SubscriberFacts};
use holdfast_chaos_net::wire::{Level, Packet};

use super::receiver::Receiver;
use super::recorder::Recorder;

/// Pause before a refused SUBSCRIBE is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(100);

pub(crate) struct Subscriber {
    receiver: Receiver,
    subscribed: bool,
    /// Time of the last SUBSCRIBE.
    asked: Duration,
    refused: bool,
}

impl Subscriber {
    pub(super) fn new(index: u16, facts: SubscriberFacts, level: Level) -> Subscriber {
        let receiver = Receiver::new(index, facts, level);
        Subscriber { receiver, subscribed: false, asked: Duration::ZERO, refused: false }
    }

    /// Whether it receives all messages that match: it is durable and no member of a group.
    pub(super) fn sees_everything(&self) -> bool {
        self.receiver.facts.group.is_none() && !self.receiver.facts.clean
    }

    pub(super) fn on_connected(&mut self, session_present: bool, out: &mut Vec<u8>, recorder: &Recorder) {
        self.refused = false;
        self.receiver.on_connected(session_present);
        // The broker may have failed between SUBSCRIBE and SUBACK, so Session Present does not prove that the
        // subscription exists.
        if !session_present || !self.subscribed {
            self.subscribe(out, recorder);
        }
    }

    fn subscribe(&mut self, out: &mut Vec<u8>, recorder: &Recorder) {
        self.receiver.subscribe(out);
        self.asked = recorder.now();
    }

    /// Repeats a refused SUBSCRIBE after a pause.
    pub(super) fn pump(&mut self, out: &mut Vec<u8>, recorder: &Recorder) {
        if self.refused && recorder.now() > self.asked + RETRY_DELAY {
            self.refused = false;
            self.subscribe(out, recorder);
        }
    }

    pub(super) fn on_packet(&mut self, packet: &Packet<'_>, out: &mut Vec<u8>, recorder: &mut Recorder) {
        match *packet {
            Packet::Suback { codes, .. } if codes.iter().all(|code| *code < 0x80) => {
                recorder.served(self.asked);
                recorder.record(EventKind::Subscribed { subscriber: self.receiver.index });
                if !self.subscribed {
                    self.subscribed = true;
                    recorder.client_ready();
                }
            }
            Packet::Suback { .. } => self.refused = true,
            _ => self.receiver.on_packet(packet, out, &mut |what| recorder.record(what)),
        }
    }
}

#[cfg(test)]
mod tests;
