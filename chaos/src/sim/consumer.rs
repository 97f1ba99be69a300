//! A subscriber of the scenario `crossings`. It may have a mount point, collect dead letters, fail as a member, or publish too.

use holdfast_chaos_checkers::history::{History, Message};
use holdfast_chaos_net::wire;
use holdfast_chaos_net::wire::{Ack, Level, Packet};
use holdfast_node_base::topic::REFUSED_LETTERS;

use super::ledger::{Condition, Retry};
use super::publisher::Publisher;
use super::recorder::Recorder;
use super::subscriber::Subscriber;
use crate::workload::payload;

/// Start of the topics of dead letters.
const DEAD_LETTERS: &str = "$dead_letter_shared/";
/// The topic of the dead letters of the one topic rule.
pub(super) const RULE_LETTERS: &str = "$dead_letter/rule:ruled";
/// The name of the one integration as a receiver, and the topic of its dead letters.
pub(super) const INTEGRATION: &str = "$integration/out";
pub(super) const INTEGRATION_LETTERS: &str = "$dead_letter/out";
/// The topics whose messages that rule may refuse.
pub(super) const RULED_TOPICS: [&str; 2] = ["d/ruled/0", "d/ruled/1"];
/// Attempts of one message that end in a crash, at most. Their delays double.
const CRASHES_MAX: u32 = 3;
/// Reason Code Unspecified error.
const REFUSED: u8 = 0x80;
/// Pause before a refused SUBSCRIBE is repeated, in microseconds.
const SUBSCRIBE_PAUSE_MICROS: u64 = 200_000;
/// Time that a batch job needs for its first messages, in microseconds. Retention has two rounds meanwhile.
const BUSY_MICROS: u64 = 25_000_000;

/// How long the session of a consumer lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lifetime {
    Durable,
    /// It is durable until it has subscribed and left.
    DurableOnce,
    /// Its next connection resumes the session with a Session Expiry Interval of 0, as libraries do by default.
    Resuming,
    EndsWithConnection,
}

pub(super) struct Consumer {
    pub(super) subscriber: Subscriber,
    pub(super) level: Level,
    /// Empty if it has none.
    pub(super) mount_point: &'static str,
    /// The share name of a member, as the broker knows it.
    pub(super) share: Option<String>,
    /// Whether it refuses some messages, crashes on some and hangs on others.
    pub(super) fails: bool,
    /// Whether this connection has a message that it will never answer.
    pub(super) hangs: bool,
    pub(super) lifetime: Lifetime,
    pub(super) publisher: Option<Publisher>,
    /// Time before which it acknowledges nothing, in microseconds.
    busy_until: Option<u64>,
    /// Time at which it repeats a refused SUBSCRIBE, in microseconds.
    subscribe_at: Option<u64>,
}

/// What a member does with a message that it does not process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Failure {
    Refuse,
    Crash,
    /// It never answers, and goes on with the next message.
    Hang,
}

impl Consumer {
    /// A durable one that only subscribes.
    pub(super) fn new(subscriber: Subscriber, level: Level) -> Self {
        Self {
            subscriber,
            level,
            mount_point: "",
            share: None,
            fails: false,
            hangs: false,
            lifetime: Lifetime::Durable,
            publisher: None,
            busy_until: None,
            subscribe_at: None,
        }
    }

    /// Its share name, or else its client id.
    pub(super) fn receiver(&self) -> &str {
        self.share.as_deref().unwrap_or(self.subscriber.name())
    }

    pub(super) fn on_connecting(&mut self, recorder: &mut Recorder) {
        if self.lifetime == Lifetime::Resuming {
            self.busy_until = Some(recorder.now() + BUSY_MICROS);
        }
    }

    pub(super) fn on_disconnected(&mut self, recorder: &mut Recorder) {
        self.hangs = false;
        self.busy_until = None;
        self.subscribe_at = None;
        self.subscriber.drop_delayed_acks();
        match self.lifetime {
            Lifetime::DurableOnce if self.subscriber.is_subscribed() => self.lifetime = Lifetime::Resuming,
            Lifetime::Durable | Lifetime::DurableOnce => {}
            Lifetime::Resuming | Lifetime::EndsWithConnection => {
                self.lifetime = Lifetime::EndsWithConnection;
                self.subscriber.forget_session();
                recorder.ledger.begin(self.condition(Condition::SessionEnded), recorder.at());
            }
        }
    }

    pub(super) fn is_subscribe_due(&self, now: u64) -> bool {
        self.subscribe_at.is_some_and(|at| at <= now)
    }

    pub(super) fn send_due_subscribe(&mut self, out: &mut Vec<u8>, recorder: &mut Recorder) {
        if self.is_subscribe_due(recorder.now()) {
            self.subscribe_at = None;
            self.subscriber.subscribe(out, recorder);
        }
    }

    /// Handles a packet other than CONNACK and DISCONNECT. Returns false if the consumer crashes.
    pub(super) fn on_packet(
        &mut self,
        packet: &Packet<'_>,
        out: &mut Vec<u8>,
        recorder: &mut Recorder,
    ) -> bool {
        let Packet::Publish { dup, qos, retain, topic, packet_id, payload } = *packet else {
            self.on_answer(packet, out, recorder);
            return true;
        };
        let topic = [self.mount_point.as_bytes(), topic].concat();
        if qos > 0 {
            recorder.arrived(self.receiver(), payload::decode(payload, &topic).ok());
        }
        // The deletion of a retained message has no identity.
        if payload.is_empty() {
            accept(out, qos, packet_id, recorder);
            return true;
        }
        let name = String::from_utf8_lossy(&topic);
        if name == INTEGRATION_LETTERS
            && let Some(message) = identify(&recorder.history, payload)
        {
            recorder.ledger.job_mut(INTEGRATION, message).dead_letters += 1;
            accept(out, qos, packet_id, recorder);
            return true;
        }
        if let Some((share, message)) = parse_dead_letter(&name, payload) {
            tracing::debug!(share, ?message, "a dead letter arrives");
            recorder.ledger.job_mut(share, message).dead_letters += 1;
            accept(out, qos, packet_id, recorder);
            return true;
        }
        if let Some(message) = parse_refusal_letter(&recorder.history, &name, payload) {
            recorder.ledger.refusal_letters.insert(message);
            accept(out, qos, packet_id, recorder);
            return true;
        }
        if let (Some(share), Ok(message)) = (&self.share, payload::decode(payload, &topic)) {
            let may_fail = self.fails && qos > 0 && !recorder.ledger.is_calm;
            let may_be_retry = recorder.ledger.first_begin(&Condition::Retried(share.clone())).is_some();
            let job = recorder.ledger.job_mut(share, message);
            job.attempts += 1;
            // A retry also takes the letters that are newer than the operator's look at them.
            let is_repeated =
                may_be_retry && job.processed_qos.is_some() && !dup && !self.subscriber.holds(packet_id);
            if job.retry != Retry::None || is_repeated {
                job.is_repeated |= is_repeated && qos == 2 && job.processed_qos == Some(2);
                // The history must not have it, because its first delivery may have arrived too.
                job.retry = Retry::Delivered;
                accept(out, qos, packet_id, recorder);
                return true;
            }
            if let Some(failure) = self.failure(message, job.attempts).filter(|_| may_fail) {
                tracing::debug!(share, ?message, ?failure, "a member fails");
                if failure == Failure::Refuse {
                    job.is_refused = true;
                    refuse(out, qos, packet_id);
                }
                self.hangs |= failure == Failure::Hang;
                return failure != Failure::Crash;
            }
            job.processed_qos.get_or_insert(qos);
        }
        let mounted = Packet::Publish { dup, qos, retain, topic: &topic, packet_id, payload };
        self.subscriber.ack_delay_micros = self.busy_until.map(|until| until.saturating_sub(recorder.now()));
        self.subscriber.on_packet(&mounted, out, recorder);
        true
    }

    fn on_answer(&mut self, packet: &Packet<'_>, out: &mut Vec<u8>, recorder: &mut Recorder) {
        match packet {
            Packet::Suback { codes, .. } if codes.iter().any(|code| *code >= REFUSED) => {
                self.subscribe_at = Some(recorder.now() + SUBSCRIBE_PAUSE_MICROS);
                return;
            }
            Packet::Suback { .. } => {
                recorder.ledger.end(&self.condition(Condition::SessionEnded), recorder.at())
            }
            _ => {}
        }
        self.subscriber.on_packet(packet, out, recorder);
        if let Some(publisher) = &mut self.publisher {
            publisher.on_packet(packet, out, recorder);
        }
    }

    fn condition(&self, of: fn(String) -> Condition) -> Condition {
        of(self.subscriber.name().to_owned())
    }

    /// Only first attempts fail, so a message that was processed is never refused later.
    fn failure(&self, message: Message, attempt: u32) -> Option<Failure> {
        match (message.seq + 7 * u64::from(message.topic) + 3 * u64::from(message.publisher)) % 41 {
            5 | 25 if attempt == 1 && self.level == Level::V5 => Some(Failure::Refuse),
            15 if attempt <= CRASHES_MAX => Some(Failure::Crash),
            35 if attempt == 1 => Some(Failure::Hang),
            _ => None,
        }
    }
}

/// The share name and the message of a dead letter.
pub(super) fn parse_dead_letter<'a>(topic: &'a str, payload: &[u8]) -> Option<(&'a str, Message)> {
    let (share, original) = topic.strip_prefix(DEAD_LETTERS)?.split_once('/')?;
    Some((share, payload::decode(payload, original.as_bytes()).ok()?))
}

/// The message with this payload, on whichever topic it has come. The checksum tells its first topic.
pub(super) fn identify(history: &History, payload: &[u8]) -> Option<Message> {
    history.topics.iter().find_map(|topic| payload::decode(payload, topic.as_bytes()).ok())
}

/// The message of a dead letter for which a topic rule or a role has refused it.
pub(super) fn parse_refusal_letter(history: &History, topic: &str, payload: &[u8]) -> Option<Message> {
    identify(history, payload).filter(|_| topic == RULE_LETTERS || topic.starts_with(REFUSED_LETTERS))
}

/// Acknowledges a message that only the ledger has.
fn accept(out: &mut Vec<u8>, qos: u8, packet_id: u16, recorder: &mut Recorder) {
    recorder.delivered += 1;
    wire::ack(out, if qos == 2 { Ack::Pubrec } else { Ack::Puback }, packet_id);
}

fn refuse(out: &mut Vec<u8>, qos: u8, packet_id: u16) {
    let [high, low] = packet_id.to_be_bytes();
    out.extend_from_slice(&[if qos == 2 { 0x50 } else { 0x40 }, 3, high, low, REFUSED]);
}
