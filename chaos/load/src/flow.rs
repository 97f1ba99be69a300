//! Flow control and statistics of publishers and subscribers.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::time::Instant;

use hdrhistogram::Histogram;
use holdfast_chaos_net::wire::{self, Ack, Level, Packet, Publish};

use crate::ack_wait::AckWait;
use crate::connections::{Connections, Handler};
use crate::delayed_acks::DelayedAcks;

/// One delivery in this many has its latency recorded: enough for percentiles, and cheap for the driver.
const LATENCY_SAMPLE_EVERY: u64 = 8;
/// A blocked publisher of QoS 0 waits until it may send this many messages, so that it writes them at once.
const BATCH_MIN: u64 = 32;
/// Longest latency that is recorded, in microseconds: one minute.
const LATENCY_MAX: u64 = 60_000_000;

/// Publishers and subscribers that share one window.
#[derive(Clone, Debug)]
pub(crate) struct FlowGroup {
    /// Deliveries per message.
    pub(crate) fan_out: u64,
    /// Messages on their way, at most.
    pub(crate) window: u64,
    pub(crate) sent: u64,
    pub(crate) delivered: u64,
    /// Deliveries that are given up.
    pub(crate) lost: u64,
}

impl FlowGroup {
    pub(crate) fn new(fan_out: u64, window: u64) -> FlowGroup {
        FlowGroup { fan_out, window: window.max(1), sent: 0, delivered: 0, lost: 0 }
    }

    /// Deliveries that are expected.
    pub(crate) fn pending(&self) -> u64 {
        (self.sent * self.fan_out).saturating_sub(self.delivered + self.lost)
    }

    fn allowance(&self) -> u64 {
        match self.fan_out {
            0 => u64::MAX,
            fan_out => self.window.saturating_sub(self.pending().div_ceil(fan_out)),
        }
    }
}

/// An encoded PUBLISH, into which timestamp and packet identifier are written.
struct Template {
    bytes: Vec<u8>,
    packet_id_at: usize,
    payload_at: usize,
}

/// Fills bytes by xorshift, which LZ4 cannot compress. `state` is not 0.
fn fill_with_noise(bytes: &mut [u8], state: &mut u64) {
    for word in bytes.as_chunks_mut::<8>().0 {
        *state ^= *state << 13;
        *state ^= *state >> 7;
        *state ^= *state << 17;
        *word = state.to_le_bytes();
    }
}

/// State of one publisher.
pub(crate) struct Source {
    group: usize,
    templates: Vec<Template>,
    /// Every so many messages the first template is used, and the others in turn between them. With 0 all are used in
    /// turn.
    first_every: u64,
    inflight_max: u64,
    unacked: u64,
    /// Time at which the oldest unacknowledged message was sent, if none was unacknowledged then. Unit: nanoseconds.
    oldest_sent_at: Option<u64>,
    ack_wait: AckWait,
    packet_id: u16,
    next: u64,
    /// Messages left to send.
    left: u64,
    /// State of the generator of random payloads. `None`: they are all the same.
    noise: Option<u64>,
}

/// Settings of one publisher.
pub(crate) struct Sending<'a> {
    pub(crate) topics: &'a [String],
    pub(crate) first_every: u64,
    pub(crate) payload: usize,
    pub(crate) is_random: bool,
    pub(crate) qos: u8,
    pub(crate) retain: bool,
    pub(crate) inflight_max: u64,
    pub(crate) count: u64,
}

impl Source {
    pub(crate) fn new(group: usize, level: Level, sending: &Sending<'_>) -> Source {
        let payload = vec![b'.'; sending.payload];
        let template = |topic: &String| {
            let mut bytes = Vec::new();
            let Sending { qos, retain, .. } = *sending;
            let publish = Publish { topic, payload: &payload, qos, dup: false, retain, packet_id: 1 };
            let (packet_id_at, payload_at) = wire::publish(&mut bytes, level, &publish);
            Template { bytes, packet_id_at, payload_at }
        };
        Source {
            group,
            templates: sending.topics.iter().map(template).collect(),
            first_every: sending.first_every,
            inflight_max: sending.inflight_max,
            unacked: 0,
            oldest_sent_at: None,
            ack_wait: AckWait::default(),
            packet_id: 0,
            next: 0,
            left: sending.count,
            noise: sending.is_random.then(|| RandomState::new().hash_one(group) | 1),
        }
    }

    fn template(&mut self) -> &Template {
        let next = self.next;
        self.next += 1;
        let count = self.templates.len() as u64;
        let at = match self.first_every {
            0 => next % count,
            every if next.is_multiple_of(every) => 0,
            _ => 1 + next % (count - 1),
        };
        &self.templates[at as usize]
    }

    fn append(&mut self, qos: u8, now: u64, out: &mut Vec<u8>) {
        self.packet_id = self.packet_id.checked_add(1).unwrap_or(1);
        let packet_id = self.packet_id.to_be_bytes();
        let template = self.template();
        let start = out.len();
        out.extend_from_slice(&template.bytes);
        let at = start + template.payload_at;
        let packet_id_at = start + template.packet_id_at;
        if let Some(state) = &mut self.noise {
            fill_with_noise(&mut out[at..], state);
        }
        // Only a message that removes a retained one has an empty payload, and so no timestamp.
        if let Some(stamp) = out.get_mut(at..at + 8) {
            stamp.copy_from_slice(&now.to_be_bytes());
        }
        if qos > 0 {
            out[packet_id_at..packet_id_at + 2].copy_from_slice(&packet_id);
        }
    }
}

/// Role of a connection.
pub(crate) enum Role {
    /// A publisher.
    Source(Source),
    /// A subscriber, with the index of its group.
    Sink(usize),
}

/// All publishers and subscribers, by connection number.
pub(crate) struct Flow {
    pub(crate) groups: Vec<FlowGroup>,
    pub(crate) roles: Vec<Role>,
    pub(crate) sent: u64,
    pub(crate) acked: u64,
    pub(crate) delivered: u64,
    /// Time from the timestamp in the payload to the delivery, in microseconds.
    pub(crate) latency: Histogram<u64>,
    /// Time from a publish to its acknowledgement, of publishers that waited for no other, in microseconds.
    pub(crate) ack_latency: Histogram<u64>,
    /// The longest finished wait of a publisher for any acknowledgement, in nanoseconds.
    pub(crate) ack_wait_max: u64,
    pub(crate) fault: Option<String>,
    /// Messages that the rate permits now; `None` without a rate.
    pub(crate) tokens: Option<u64>,
    /// Messages that a publisher sends at once, at most.
    pub(crate) burst_max: u64,
    pub(crate) acks: DelayedAcks,
    /// Connection that gets the next message of a rate.
    next_publisher: usize,
    qos: u8,
    start: Instant,
    now: u64,
}

impl Flow {
    pub(crate) fn new(qos: u8, groups: Vec<FlowGroup>) -> Flow {
        let latency = Histogram::new_with_max(LATENCY_MAX, 3).expect("the bounds of the histogram are valid");
        Flow {
            groups,
            roles: Vec::new(),
            sent: 0,
            acked: 0,
            delivered: 0,
            ack_latency: latency.clone(),
            latency,
            ack_wait_max: 0,
            fault: None,
            tokens: None,
            burst_max: u64::MAX,
            acks: DelayedAcks::default(),
            next_publisher: 0,
            qos,
            start: Instant::now(),
            now: 0,
        }
    }

    /// Lets every publisher send as many messages as it may. Returns whether some could send more at once.
    pub(crate) fn publish_allowed(&mut self, connections: &mut Connections) -> io::Result<bool> {
        let mut more = false;
        // A rate permits only a few messages at a time, so the publishers take turns.
        let first = if self.tokens.is_some() { self.next_publisher } else { 0 };
        for connection in (first..self.roles.len()).chain(0..first) {
            if self.tokens == Some(0) {
                break;
            }
            let Role::Source(source) = &mut self.roles[connection] else { continue };
            let group = &mut self.groups[source.group];
            let mut allowed = group.allowance().min(source.left);
            if self.qos == 0 {
                let enough = BATCH_MIN.min(group.window / 4).min(source.left);
                allowed = if allowed < enough { 0 } else { allowed };
            } else {
                allowed = allowed.min(source.inflight_max - source.unacked);
            }
            allowed = allowed.min(self.tokens.unwrap_or(u64::MAX)).min(self.burst_max);
            if allowed == 0 {
                continue;
            }
            let now = self.start.elapsed().as_nanos() as u64;
            let mut count = 0;
            while count < allowed {
                let Some(out) = connections.write_buffer(connection) else { break };
                source.append(self.qos, now, out);
                count += 1;
            }
            if source.unacked == 0 {
                source.oldest_sent_at = Some(now);
            }
            self.next_publisher = connection + 1;
            source.left -= count;
            source.unacked += if self.qos > 0 { count } else { 0 };
            if source.unacked > 0 {
                source.ack_wait.on_publish(now);
            }
            group.sent += count;
            self.sent += count;
            self.tokens = self.tokens.map(|tokens| tokens - count);
            more |= connections.flush(connection)? && count < allowed;
        }
        Ok(more)
    }

    pub(crate) fn send_due_acks(&mut self, connections: &mut Connections) -> io::Result<()> {
        self.acks.send_due(self.start.elapsed().as_nanos() as u64, connections)
    }

    /// Number of published messages: the acknowledged ones, at QoS 0 the sent ones.
    pub(crate) fn published(&self) -> u64 {
        if self.qos == 0 { self.sent } else { self.acked }
    }

    /// Deliveries that are expected.
    pub(crate) fn pending(&self) -> u64 {
        self.groups.iter().map(FlowGroup::pending).sum()
    }

    /// The longest time for which one publisher had a publish open and got no acknowledgement, in nanoseconds.
    pub(crate) fn longest_ack_wait(&self) -> u64 {
        let now = self.start.elapsed().as_nanos() as u64;
        let present_wait = |role: &Role| match role {
            Role::Source(source) => source.ack_wait.length(now),
            Role::Sink(_) => 0,
        };
        self.roles.iter().map(present_wait).fold(self.ack_wait_max, u64::max)
    }

    fn end_ack_wait(&mut self, connection: usize) {
        let Role::Source(source) = &mut self.roles[connection] else { return };
        self.ack_wait_max = self.ack_wait_max.max(source.ack_wait.on_ack(self.now, source.unacked > 0));
    }

    fn on_delivery(&mut self, group: usize, payload: &[u8]) {
        self.groups[group].delivered += 1;
        self.delivered += 1;
        if self.delivered.is_multiple_of(LATENCY_SAMPLE_EVERY)
            && let Some(stamp) = payload.first_chunk::<8>()
        {
            let micros = self.now.saturating_sub(u64::from_be_bytes(*stamp)) / 1000;
            self.latency.saturating_record(micros);
        }
    }

    fn on_ack(&mut self, connection: usize, code: u8) {
        let Role::Source(source) = &mut self.roles[connection] else { return };
        source.unacked = source.unacked.saturating_sub(1);
        if let Some(sent_at) = source.oldest_sent_at.take() {
            self.ack_latency.saturating_record(self.now.saturating_sub(sent_at) / 1000);
        }
        self.end_ack_wait(connection);
        if code < 0x80 {
            self.acked += 1;
        } else {
            self.fault = Some(format!("a publish was refused with reason code {code:#x}"));
        }
    }
}

impl Handler for Flow {
    fn on_read(&mut self) {
        self.now = self.start.elapsed().as_nanos() as u64;
    }

    fn on_packet(&mut self, connection: usize, packet: Packet<'_>, out: &mut Vec<u8>) {
        match packet {
            Packet::Publish { qos, packet_id, payload, .. } => {
                if let Role::Sink(group) = self.roles[connection] {
                    self.on_delivery(group, payload);
                }
                let kind = if qos == 1 { Ack::Puback } else { Ack::Pubrec };
                match qos {
                    0 => {}
                    _ if self.acks.delay > 0 => self.acks.push(self.now, connection, kind, packet_id),
                    _ => wire::ack(out, kind, packet_id),
                }
            }
            Packet::Ack { kind: Ack::Puback | Ack::Pubcomp, code, .. } => self.on_ack(connection, code),
            Packet::Ack { kind: Ack::Pubrec, code, .. } if code >= 0x80 => self.on_ack(connection, code),
            Packet::Ack { kind: Ack::Pubrec, packet_id, .. } => {
                self.end_ack_wait(connection);
                wire::ack(out, Ack::Pubrel, packet_id);
            }
            Packet::Ack { kind: Ack::Pubrel, packet_id, .. } => wire::ack(out, Ack::Pubcomp, packet_id),
            Packet::Disconnect { code } => {
                self.fault = Some(format!("the broker ended connection {connection} with {code:#x}"));
            }
            Packet::Connack { code, .. } if code != 0 => {
                self.fault = Some(format!("the broker refused connection {connection} with {code:#x}"));
            }
            Packet::Connack { .. } | Packet::Suback { .. } | Packet::Other => {}
        }
    }

    fn on_closed(&mut self, connection: usize) {
        if self.fault.is_none() {
            self.fault = Some(format!("the broker closed connection {connection}"));
        }
    }
}
