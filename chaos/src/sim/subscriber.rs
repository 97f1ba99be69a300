//! A simulated subscriber: it repeats SUBSCRIBE until it is granted, then receives messages.

use std::collections::VecDeque;
use std::time::Duration;

use holdfast_chaos_checkers::history::{EventKind, Message, OrderEvent, SubscriberFacts};
use holdfast_chaos_net::wire::{Level, Packet};

use super::recorder::Recorder;
use crate::workload::payload;
use crate::workload::receiver::Receiver;

pub(super) struct Subscriber {
    receiver: Receiver,
    /// Time of the last SUBSCRIBE.
    asked: Duration,
    subscribed: bool,
    /// If set, it acknowledges each message after this time, and records how long it held it.
    pub(super) ack_delay_micros: Option<u64>,
    delayed_acks: VecDeque<DelayedAck>,
}

/// A PUBACK or PUBREC that is held back.
struct DelayedAck {
    due_micros: u64,
    message: Message,
    bytes: Vec<u8>,
}

impl Subscriber {
    pub(super) fn new(index: u16, facts: SubscriberFacts, level: Level) -> Subscriber {
        Subscriber {
            receiver: Receiver::new(index, facts, level),
            asked: Duration::ZERO,
            subscribed: false,
            ack_delay_micros: None,
            delayed_acks: VecDeque::new(),
        }
    }

    pub(super) fn set_no_local(&mut self) {
        self.receiver.no_local = true;
    }

    pub(super) fn name(&self) -> &str {
        &self.receiver.facts.name
    }

    /// Whether it waits for the PUBREL of this Packet Identifier.
    pub(super) fn holds(&self, packet_id: u16) -> bool {
        self.receiver.unreleased.contains_key(&packet_id)
    }

    /// Whether it waits for any PUBREL.
    pub(super) fn is_in_exchange(&self) -> bool {
        !self.receiver.unreleased.is_empty()
    }

    pub(super) fn is_subscribed(&self) -> bool {
        self.subscribed
    }

    /// Its index among the subscribers of the history.
    pub(super) fn index(&self) -> u16 {
        self.receiver.index
    }

    /// Whether it is a member of a shared subscription.
    pub(super) fn is_member(&self) -> bool {
        self.receiver.facts.group.is_some()
    }

    /// Whether it is subscribed and has acknowledged everything.
    pub(super) fn is_idle(&self) -> bool {
        self.subscribed && self.delayed_acks.is_empty()
    }

    pub(super) fn is_ack_due(&self, now: u64) -> bool {
        self.delayed_acks.front().is_some_and(|ack| ack.due_micros <= now)
    }

    pub(super) fn send_due_acks(&mut self, out: &mut Vec<u8>, recorder: &mut Recorder) {
        while self.is_ack_due(recorder.now())
            && let Some(DelayedAck { message, bytes, .. }) = self.delayed_acks.pop_front()
        {
            recorder.order(OrderEvent::Released { connection: recorder.current.connection, message });
            out.extend(bytes);
        }
    }

    pub(super) fn drop_delayed_acks(&mut self) {
        self.delayed_acks.clear();
    }

    /// It knows that its session is gone. A late CONNECT may have made an empty one, so Session Present does not.
    pub(super) fn forget_session(&mut self) {
        self.receiver.on_connected(false);
        self.subscribed = false;
    }

    pub(super) fn on_connected(&mut self, session_present: bool, out: &mut Vec<u8>, recorder: &mut Recorder) {
        self.receiver.on_connected(session_present);
        // The broker may have failed between SUBSCRIBE and SUBACK, so Session Present does not prove that the
        // subscription exists.
        if !session_present || !self.subscribed {
            self.subscribe(out, recorder);
        }
    }

    pub(super) fn subscribe(&mut self, out: &mut Vec<u8>, recorder: &mut Recorder) {
        self.asked = recorder.at();
        recorder.order(OrderEvent::Subscribing { subscriber: self.index() });
        self.receiver.subscribe(out);
    }

    pub(super) fn on_packet(&mut self, packet: &Packet<'_>, out: &mut Vec<u8>, recorder: &mut Recorder) {
        match *packet {
            Packet::Suback { codes, .. } if codes.iter().all(|code| *code < 0x80) => {
                recorder.record(EventKind::Subscribed { subscriber: self.receiver.index });
                self.subscribed = true;
                recorder.served(self.asked);
            }
            // The disk is full: repeat until it is not.
            Packet::Suback { .. } => self.subscribe(out, recorder),
            _ => self.receive(packet, out, recorder),
        }
    }

    fn receive(&mut self, packet: &Packet<'_>, out: &mut Vec<u8>, recorder: &mut Recorder) {
        let ack_start = out.len();
        self.receiver.on_packet(packet, out, &mut |what| {
            recorder.record(what);
        });
        if let Some(delay) = self.ack_delay_micros
            && let Packet::Publish { qos: 1.., dup, topic, payload, .. } = *packet
            && let Ok(message) = payload::decode(payload, topic)
        {
            // A resumed session gets its flights again [MQTT-4.4.0-1], although their key has moved on.
            if !dup {
                let connection = recorder.current.connection;
                recorder.order(OrderEvent::Held { subscriber: self.index(), connection, message });
            }
            let bytes = out.split_off(ack_start);
            self.delayed_acks.push_back(DelayedAck { due_micros: recorder.now() + delay, message, bytes });
        }
    }
}
