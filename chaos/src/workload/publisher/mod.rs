//! A publisher. At QoS 1 and 2 it keeps unacknowledged messages and sends them again when it reconnects.
//!
//! ```text
//! QoS 1:  Publish --PUBACK--> done
//! QoS 2:  Publish --PUBREC--> Release --PUBCOMP--> done
//! ```
//! With Session Present, Publish is sent again with DUP and the same packet identifier, and Release as PUBREL, in their
//! original order. Without it, Publish is sent as new.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use holdfast_chaos_checkers::history::{EventKind, Message, PublisherFacts, Repeat};
use holdfast_chaos_net::wire;
use holdfast_chaos_net::wire::{Ack, Level, Packet, Publish};

use super::payload;
use super::recorder::{Recorder, Signals};

/// Messages in flight, at most; below the default Receive Maximum of any broker.
const IN_FLIGHT_MAX: usize = 16;

/// Overdue messages that are sent after an outage, at most, to limit the load.
const BEHIND_MAX: u64 = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Publish,
    Release,
}

struct Flight {
    packet_id: u16,
    message: Message,
    step: Step,
    times: SendTimes,
}

/// When a message in flight was sent.
#[derive(Clone, Copy)]
pub(crate) struct SendTimes {
    first: Duration,
    pub(crate) last: Duration,
    pub(crate) repeat: Option<Repeat>,
}

impl SendTimes {
    pub(crate) fn new(now: Duration) -> Self {
        Self { first: now, last: now, repeat: None }
    }

    /// It is sent again on a new connection. `resumed_by` is the time of the CONNECT, if that has resumed the session.
    pub(crate) fn resend(&mut self, now: Duration, qos: u8, resumed_by: Option<Duration>) {
        self.last = now;
        let repeat = |connect_sent| Repeat { first_sent: self.first, connect_sent };
        self.repeat = if qos == 2 { resumed_by.map(repeat) } else { None };
    }
}

pub(crate) struct Publisher {
    facts: PublisherFacts,
    level: Level,
    index: u16,
    topics: Vec<(u16, String)>,
    rate: u32,
    sent: u64,
    next_packet_id: u16,
    flights: VecDeque<Flight>,
    /// Number of overdue messages that were skipped.
    missed: u64,
    began: Option<Instant>,
    ready: bool,
}

impl Publisher {
    pub(super) fn new(
        index: u16,
        facts: PublisherFacts,
        level: Level,
        topics: Vec<(u16, String)>,
    ) -> Publisher {
        Publisher {
            facts,
            level,
            index,
            topics,
            rate: 0,
            sent: 0,
            next_packet_id: 1,
            flights: VecDeque::new(),
            missed: 0,
            began: None,
            ready: false,
        }
    }

    pub(super) fn with_rate(self, rate: u32) -> Publisher {
        Publisher { rate, ..self }
    }

    /// Whether its messages are acknowledged (QoS 1 and 2).
    pub(super) fn is_acknowledged(&self) -> bool {
        self.facts.qos > 0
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
        if !session_present {
            let before = self.flights.len();
            self.flights.retain(|flight| flight.step == Step::Publish);
            (self.flights.len()..before).for_each(|_| recorder.flight_finished());
        }
        for flight in &mut self.flights {
            flight.times.resend(recorder.now(), self.facts.qos, session_present.then_some(connect_sent));
        }
        for flight in &self.flights {
            match flight.step {
                Step::Publish => self.encode(flight, session_present, out),
                Step::Release => wire::ack(out, Ack::Pubrel, flight.packet_id),
            }
        }
        if !self.ready {
            self.ready = true;
            recorder.client_ready();
        }
    }

    pub(super) fn on_packet(&mut self, packet: &Packet<'_>, out: &mut Vec<u8>, recorder: &mut Recorder) {
        let Packet::Ack { kind, packet_id, code } = *packet else { return };
        let flight = self.flights.iter().position(|flight| flight.packet_id == packet_id);
        let refused = code >= 0x80;
        match (kind, flight) {
            (Ack::Puback, Some(at)) if self.facts.qos == 1 => {
                if !refused {
                    self.acked(at, recorder);
                }
                self.finish(at, recorder);
            }
            (Ack::Pubrec, Some(at)) if refused => self.finish(at, recorder),
            (Ack::Pubrec, Some(at)) => {
                if self.flights[at].step == Step::Publish {
                    self.acked(at, recorder);
                    self.flights[at].step = Step::Release;
                }
                wire::ack(out, Ack::Pubrel, packet_id);
            }
            (Ack::Pubrec, None) => wire::ack(out, Ack::Pubrel, packet_id),
            (Ack::Pubcomp, Some(at)) if self.flights[at].step == Step::Release => self.finish(at, recorder),
            _ => {}
        }
    }

    pub(super) fn pump(&mut self, now: Instant, out: &mut Vec<u8>, recorder: &mut Recorder) {
        if !Signals::on(&recorder.signals.publish) {
            return;
        }
        let began = *self.began.get_or_insert(now);
        let mut due =
            ((now - began).as_millis() as u64 * u64::from(self.rate) / 1000).saturating_sub(self.missed);
        let behind = due.saturating_sub(self.sent + BEHIND_MAX);
        self.missed += behind;
        due -= behind;
        while self.sent < due && self.flights.len() < IN_FLIGHT_MAX {
            let (topic, _) = self.topics[self.sent as usize % self.topics.len()];
            let seq = self.sent / self.topics.len() as u64 + 1;
            let message = Message { publisher: self.index, topic, seq };
            let packet_id = if self.is_acknowledged() { self.free_packet_id() } else { 0 };
            let flight =
                Flight { packet_id, message, step: Step::Publish, times: SendTimes::new(recorder.now()) };
            self.sent += 1;
            recorder.record(EventKind::Sent(message));
            self.encode(&flight, false, out);
            if self.is_acknowledged() {
                recorder.flight_started();
                self.flights.push_back(flight);
            }
        }
    }

    fn acked(&self, at: usize, recorder: &mut Recorder) {
        let times = self.flights[at].times;
        recorder.served_publish(times.last, times.repeat);
        recorder.record(EventKind::Acked(self.flights[at].message));
    }

    fn finish(&mut self, at: usize, recorder: &mut Recorder) {
        self.flights.remove(at);
        recorder.flight_finished();
    }

    fn free_packet_id(&mut self) -> u16 {
        loop {
            let id = self.next_packet_id;
            self.next_packet_id = self.next_packet_id.checked_add(1).unwrap_or(1);
            if self.flights.iter().all(|flight| flight.packet_id != id) {
                return id;
            }
        }
    }

    fn encode(&self, flight: &Flight, dup: bool, out: &mut Vec<u8>) {
        let (_, name) = self
            .topics
            .iter()
            .find(|(topic, _)| *topic == flight.message.topic)
            .expect("a message in flight has one of the publisher's topics");
        let payload = payload::encode(flight.message, name);
        let publish = Publish {
            topic: name,
            payload: &payload,
            qos: self.facts.qos,
            dup,
            retain: self.facts.retain,
            packet_id: flight.packet_id,
        };
        wire::publish(out, self.level, &publish);
    }
}

#[cfg(test)]
mod tests;
