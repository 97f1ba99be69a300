//! A publisher that keeps unacknowledged messages and sends them again when it reconnects.
//!
//! ```text
//! QoS 1:  Publish --PUBACK--> done
//! QoS 2:  Publish --PUBREC--> Release --PUBCOMP--> done
//! ```
//! With Session Present, Publish is sent again with DUP and the same packet identifier, and Release as PUBREL. Without
//! it, Publish is sent as new and Release is dropped. An impatient publisher drops everything that is in flight when it
//! reconnects.

use std::collections::VecDeque;
use std::time::Duration;

use holdfast_chaos_checkers::history::{EventKind, Message};
use holdfast_chaos_net::wire;
use holdfast_chaos_net::wire::{Ack, Level, Packet, Publish};

use super::bridge::BridgeQueue;
use super::bursts::{Bursts, Publication};
use super::ledger::StuckBridge;
use super::recorder::Recorder;
use crate::workload::payload;
use crate::workload::publisher::SendTimes;

/// Messages that an impatient publisher sends when it reconnects, so that each topic gets some.
const BACKLOG: usize = 5;
/// Messages in flight, at most.
const IN_FLIGHT_MAX: usize = 12;
/// The same for a flood.
const FLOOD_IN_FLIGHT_MAX: usize = 500;
/// Padding of each payload of a flood, in bytes.
pub(super) const FLOOD_PADDING_BYTES: usize = 20_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Publish,
    Release,
}

struct Flight {
    packet_id: u16,
    message: Message,
    qos: u8,
    retain: bool,
    step: Step,
    times: SendTimes,
}

/// What a publisher sends.
enum Source {
    /// Single messages to its topics in turn.
    InTurn {
        index: u16,
        qos: u8,
        retain: bool,
    },
    Bursts(Bursts),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Payloads {
    /// Longer than usual by this many bytes.
    Padded(usize),
    /// With RETAIN, each deletes the value of its topic.
    Empty,
}

pub(super) struct Publisher {
    source: Source,
    impatient: bool,
    /// Whether it has many messages in flight.
    floods: bool,
    level: Level,
    topics: Vec<(u16, String)>,
    sent: u64,
    next_packet_id: u16,
    flights: VecDeque<Flight>,
    /// The start of its topics that it leaves out, and what it writes before them.
    pub(super) mount_point: &'static str,
    pub(super) delay: &'static str,
    /// Whether a PUBACK may stand for a refusal, which needs no majority. MQTT 3.1.1 has no code for it.
    pub(super) has_silent_refusals: bool,
    pub(super) payloads: Payloads,
    /// Message Expiry Interval of all its messages, in seconds.
    pub(super) expiry: Option<u32>,
    /// Without one, a message that finds no room or no connection is not published.
    pub(super) queue: Option<BridgeQueue>,
}

impl Publisher {
    pub(super) fn new(
        index: u16,
        (qos, retain): (u8, bool),
        level: Level,
        topics: Vec<(u16, String)>,
    ) -> Self {
        Self::of_source(Source::InTurn { index, qos, retain }, level, topics)
    }

    pub(super) fn of_bursts(bursts: Bursts, level: Level, topics: Vec<(u16, String)>) -> Self {
        Self::of_source(Source::Bursts(bursts), level, topics)
    }

    /// A publisher of many large messages with QoS 1.
    pub(super) fn of_flood(index: u16, level: Level, topics: Vec<(u16, String)>) -> Self {
        Self {
            floods: true,
            payloads: Payloads::Padded(FLOOD_PADDING_BYTES),
            ..Self::new(index, (1, false), level, topics)
        }
    }

    fn of_source(source: Source, level: Level, topics: Vec<(u16, String)>) -> Self {
        let (impatient, flights) = (false, VecDeque::new());
        Publisher {
            source,
            impatient,
            floods: false,
            level,
            topics,
            sent: 0,
            next_packet_id: 1,
            flights,
            mount_point: "",
            delay: "",
            has_silent_refusals: false,
            payloads: Payloads::Padded(0),
            expiry: None,
            queue: None,
        }
    }

    /// Makes the publisher impatient.
    pub(super) fn set_impatient(&mut self) {
        self.impatient = true;
    }

    /// Time at which the oldest unanswered message was sent.
    pub(super) fn waits_since(&self) -> Option<Duration> {
        self.flights.front().map(|flight| flight.times.last)
    }

    /// Messages in flight as text, for failure messages.
    pub(super) fn flights(&self) -> String {
        let of =
            |flight: &Flight| format!("{}/{} {:?}", flight.message.topic, flight.message.seq, flight.step);
        self.flights.iter().map(of).collect::<Vec<_>>().join(" ")
    }

    /// Whether nothing is in flight.
    pub(super) fn is_idle(&self) -> bool {
        self.flights.is_empty()
    }

    /// `connect_sent` is the time of the CONNECT.
    pub(super) fn on_connected(
        &mut self,
        connect_sent: Duration,
        session_present: bool,
        out: &mut Vec<u8>,
        recorder: &mut Recorder,
    ) {
        if self.impatient {
            self.flights.clear();
            let count = if matches!(self.source, Source::Bursts(_)) { 1 } else { BACKLOG };
            return (0..count).for_each(|_| self.publish(out, recorder));
        }
        if !session_present {
            self.flights.retain(|flight| flight.step == Step::Publish);
        }
        for flight in &mut self.flights {
            flight.times.resend(recorder.at(), flight.qos, session_present.then_some(connect_sent));
        }
        for flight in &self.flights {
            match flight.step {
                Step::Publish => self.send(flight, session_present, out, recorder),
                Step::Release => wire::ack(out, Ack::Pubrel, flight.packet_id),
            }
        }
        self.send_queued(out, recorder);
    }

    /// A connection that had its CONNACK has ended. A bridge notices if it gets no further, although nothing fails.
    pub(super) fn on_disconnected(&mut self, recorder: &mut Recorder) {
        let (Some(queue), Some(oldest)) = (&mut self.queue, self.flights.front()) else { return };
        if !recorder.ledger.is_calm || !queue.is_forbidden(oldest.message) {
            return;
        }
        queue.connection_failed();
        if queue.is_purged() {
            let forbidden = oldest.message;
            self.flights.retain(|flight| !queue.is_forbidden(flight.message));
            recorder.ledger.stuck_bridge =
                Some(StuckBridge { forbidden, behind: self.flights.len() + queue.waiting() });
        }
    }

    /// Keeps a message that cannot be sent now, if it has a queue.
    pub(super) fn enqueue(&mut self) {
        self.queue.iter_mut().for_each(BridgeQueue::push);
    }

    fn send_queued(&mut self, out: &mut Vec<u8>, recorder: &mut Recorder) {
        while self.flights.len() < self.in_flight_max() && self.queue.as_mut().is_some_and(BridgeQueue::pop) {
            self.publish(out, recorder);
        }
    }

    pub(super) fn on_packet(&mut self, packet: &Packet<'_>, out: &mut Vec<u8>, recorder: &mut Recorder) {
        let Packet::Ack { kind, packet_id, code } = *packet else { return };
        let flight = self.flights.iter().position(|flight| flight.packet_id == packet_id);
        let refused = code >= 0x80;
        match (kind, flight) {
            (Ack::Puback, Some(at)) if self.flights[at].qos == 1 => {
                if !refused {
                    recorder.record(EventKind::Acked(self.flights[at].message));
                }
                if !refused && !self.has_silent_refusals {
                    recorder.served(self.flights[at].times.last);
                }
                self.flights.remove(at);
            }
            (Ack::Pubrec, Some(at)) if refused => {
                self.flights.remove(at);
            }
            (Ack::Pubrec, Some(at)) => {
                if self.flights[at].step == Step::Publish {
                    recorder.record(EventKind::Acked(self.flights[at].message));
                    let times = self.flights[at].times;
                    recorder.served_publish(times.last, times.repeat);
                    self.flights[at].step = Step::Release;
                }
                wire::ack(out, Ack::Pubrel, packet_id);
            }
            (Ack::Pubrec, None) if !refused => wire::ack(out, Ack::Pubrel, packet_id),
            (Ack::Pubcomp, Some(at)) if self.flights[at].step == Step::Release => {
                self.flights.remove(at);
            }
            _ => {}
        }
        self.send_queued(out, recorder);
    }

    /// Publishes one message or one burst, unless too many are in flight.
    pub(super) fn publish(&mut self, out: &mut Vec<u8>, recorder: &mut Recorder) {
        let room = self.in_flight_max() - self.flights.len();
        let publications = match self.source {
            _ if room == 0 => return self.enqueue(),
            Source::Bursts(ref mut bursts) => bursts.draw(room),
            Source::InTurn { index, qos, retain } => {
                if self.queue.as_ref().is_some_and(|queue| queue.skips(self.next_in_turn(index))) {
                    self.sent += 1;
                }
                vec![Publication { message: self.next_in_turn(index), qos, retain }]
            }
        };
        for Publication { message, qos, retain } in publications {
            self.sent += 1;
            recorder.record(EventKind::Sent(message));
            let packet_id = if qos > 0 { self.free_packet_id() } else { 0 };
            let times = SendTimes::new(recorder.at());
            let flight = Flight { packet_id, message, qos, retain, step: Step::Publish, times };
            self.send(&flight, false, out, recorder);
            if qos > 0 {
                self.flights.push_back(flight);
            }
        }
    }

    fn next_in_turn(&self, publisher: u16) -> Message {
        let topics = self.topics.len() as u64;
        let (topic, _) = self.topics[(self.sent % topics) as usize];
        Message { publisher, topic, seq: self.sent / topics + 1 }
    }

    fn in_flight_max(&self) -> usize {
        if self.floods { FLOOD_IN_FLIGHT_MAX } else { IN_FLIGHT_MAX }
    }

    fn free_packet_id(&mut self) -> u16 {
        loop {
            let id = self.next_packet_id;
            // A small range, so that identifiers are reused.
            self.next_packet_id = id % (2 * self.in_flight_max() as u16) + 1;
            if self.flights.iter().all(|flight| flight.packet_id != id) {
                return id;
            }
        }
    }

    fn send(&self, flight: &Flight, dup: bool, out: &mut Vec<u8>, recorder: &mut Recorder) {
        recorder.published(flight.message);
        let own = self.topics.iter().find(|(topic, _)| *topic == flight.message.topic);
        let (_, name) = own.expect("a message in flight has one of the publisher's topics");
        let payload = match self.payloads {
            Payloads::Padded(extra_bytes) => payload::encode_padded(flight.message, name, extra_bytes),
            Payloads::Empty => Vec::new(),
        };
        let Flight { qos, retain, packet_id, .. } = *flight;
        let written = [self.delay, name.strip_prefix(self.mount_point).unwrap_or(name)].concat();
        let publish = Publish { topic: &written, payload: &payload, qos, dup, retain, packet_id };
        if let Some(expiry) = self.expiry {
            wire::publish_expiring(out, &publish, expiry);
        } else {
            wire::publish(out, self.level, &publish);
        }
    }
}
