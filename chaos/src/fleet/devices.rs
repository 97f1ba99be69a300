//! The MQTT 5.0 clients of one worker, with twelve bytes of state each.

use std::collections::VecDeque;
use std::iter::StepBy;
use std::ops::Range;

use holdfast_chaos_net::wire;
use holdfast_chaos_net::wire::{Ack, Connect, Level, Login, Packet, Publish};
use holdfast_node_channel::ConnectionKey;
use holdfast_node_worker::worker::{List, Worker};

use super::command::{Command, Kind, Pattern};
use super::counters::counters;

/// Clients of a node that are connecting at a time, as many as a listener's backlog holds.
const CONNECTING_MAX: usize = 4_096;
/// Connects, publishes or disconnects that one turn reads.
const TURN_MAX: usize = 256;
/// Milliseconds without connects after a refusal.
const RETRY_PAUSE: u64 = 200;
const PAYLOAD_BYTES: usize = 64;

#[derive(Clone, Copy, Default)]
struct Client {
    number: u32,
    generation: u32,
    /// Index in [`Devices::kinds`].
    kind: u16,
    state: State,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Gone,
    Connecting,
    Ready,
}

struct Publishing {
    pattern: Pattern,
    numbers: StepBy<Range<u32>>,
    first: u32,
    rate: u32,
    /// Monotonic, ms.
    began_at: u64,
}

/// A message that its client has still to acknowledge.
struct Unacknowledged {
    due_at: u64,
    key: ConnectionKey,
    packet_id: u16,
    round: u32,
    number: u32,
}

/// The clients of one worker.
#[derive(Default)]
pub(super) struct Devices {
    /// By slot.
    clients: Vec<Client>,
    kinds: Vec<Kind>,
    /// Numbers and kind of the clients that have still to connect.
    unconnected: VecDeque<(StepBy<Range<u32>>, u16)>,
    /// Connects that may begin before others end.
    room: usize,
    paused_until: u64,
    publishing: Option<Publishing>,
    /// Slot of the last publisher.
    publisher: usize,
    ack_delay: u64,
    unacknowledged: VecDeque<Unacknowledged>,
    /// Slots that have still to disconnect, and the end of their sessions.
    leaving: (Range<u32>, u64),
    /// Connections with input that the worker has deferred.
    deferred: Vec<ConnectionKey>,
    /// Whether this turn has given the worker input.
    pub(super) has_sent: bool,
}

impl Devices {
    pub(super) fn new(workers: usize) -> Self {
        Self { room: CONNECTING_MAX / workers, ..Self::default() }
    }

    /// Takes its part of a command: of so many `workers` this is the one at index `at`.
    pub(super) fn command(&mut self, command: Command, at: u32, workers: usize, now: u64) {
        let own = |numbers: &Range<u32>| (numbers.start + at..numbers.end).step_by(workers);
        match command {
            Command::Connect(numbers, kind) => {
                // Pages that are not used take no memory, and a later copy would lengthen a turn.
                self.clients.reserve(if self.kinds.is_empty() { 4 * own(&numbers).len() } else { 0 });
                self.unconnected.push_back((own(&numbers), self.kinds.len() as u16));
                self.kinds.push(kind);
            }
            Command::Publish { pattern, numbers, rate } => {
                self.publishing = Some(Publishing {
                    pattern,
                    numbers: own(&numbers),
                    first: numbers.start,
                    rate,
                    began_at: now,
                });
            }
            Command::DelayAcks(millis) => {
                self.ack_delay = millis;
                self.unacknowledged.shrink_to_fit();
                self.unacknowledged.reserve(if millis > 0 { self.clients.len() } else { 0 });
            }
            Command::Leave(ends_at) => self.leaving = (0..self.clients.len() as u32, ends_at),
            Command::Status | Command::Received | Command::Begin { .. } => {}
        }
    }

    /// Whether something is due by the clock soon.
    pub(super) fn is_active(&self) -> bool {
        self.publishing.is_some() || !self.unacknowledged.is_empty() || !self.leaving.0.is_empty()
    }

    /// Gives the worker the packets of one turn.
    pub(super) fn send(&mut self, worker: &mut Worker) {
        std::mem::take(&mut self.deferred).into_iter().for_each(|key| self.input(worker, key, |_| {}));
        let now = worker.now;
        for _ in 0..8 * TURN_MAX {
            let Some(message) = self.unacknowledged.pop_front_if(|first| first.due_at <= now.monotonic)
            else {
                break;
            };
            self.input(worker, message.key, |out| wire::ack(out, Ack::Puback, message.packet_id));
            counters().receive(message.round, message.number);
        }
        (0..TURN_MAX).try_for_each(|_| self.connect_next(worker));
        (0..TURN_MAX).try_for_each(|_| self.publish_next(worker));
        let expiry = (self.leaving.1.saturating_sub(now.group) / 1_000).max(1) as u32;
        for slot in Vec::from_iter(self.leaving.0.by_ref().take(TURN_MAX)) {
            let Client { generation, kind, .. } = std::mem::take(&mut self.clients[slot as usize]);
            let expiry = if self.is_device(kind) { expiry } else { 0 };
            // DISCONNECT with a Session Expiry Interval.
            self.input(worker, ConnectionKey { slot, generation }, |out| {
                out.extend([0xe0, 7, 0, 5, 0x11].into_iter().chain(expiry.to_be_bytes()))
            });
        }
    }

    fn is_device(&self, kind: u16) -> bool {
        matches!(self.kinds[usize::from(kind)], Kind::NewDevice { .. } | Kind::ReturningDevice)
    }

    fn input(&mut self, worker: &mut Worker, key: ConnectionKey, encode: impl FnOnce(&mut Vec<u8>)) {
        let Some(mut bytes) = worker.conn(key).map(|conn| std::mem::take(&mut conn.input)) else { return };
        encode(&mut bytes);
        let used = worker.input(key, &bytes);
        self.has_sent |= used > 0;
        if let Some(conn) = worker.conn(key).filter(|_| used < bytes.len()) {
            conn.input = bytes.split_off(used);
            self.deferred.push(key);
        }
    }

    fn connect_next(&mut self, worker: &mut Worker) -> Option<()> {
        while self.unconnected.pop_front_if(|(numbers, _)| numbers.len() == 0).is_some() {}
        let (numbers, kind) = self
            .unconnected
            .front_mut()
            .filter(|_| self.room > 0 && worker.now.monotonic >= self.paused_until)?;
        let (number, kind) = (numbers.next()?, *kind);
        self.room -= 1;
        let key = worker.accept(((127 << 24 | number & 0xff_ffff).to_be_bytes(), 50_000).into());
        self.clients.resize(self.clients.len().max(key.slot as usize + 1), Client::default());
        self.clients[key.slot as usize] =
            Client { number, generation: key.generation, kind, state: State::Connecting };
        let (name, expiry, login) = match &self.kinds[usize::from(kind)] {
            Kind::NewDevice { .. } | Kind::ReturningDevice => ("device", 86_400, None),
            Kind::Member => ("member", 0, None),
            Kind::User(password) => {
                ("user", 0, Some(Login { user: "fleet".to_owned(), password: password.clone() }))
            }
        };
        // Real devices do not connect in the order of their names.
        let client_id = &format!("{name}-{:08x}", number.wrapping_mul(0x9e37_79b1));
        let connect = Connect {
            level: Level::V5,
            client_id,
            clean: false,
            keep_alive: u16::MAX,
            expiry,
            receive_maximum: 0,
        };
        self.input(worker, key, |out| wire::connect_with(out, &connect, None, login.as_ref()));
        Some(())
    }

    fn publish_next(&mut self, worker: &mut Worker) -> Option<()> {
        self.publishing.take_if(|publishing| publishing.numbers.len() == 0);
        let Publishing { pattern, ref numbers, first, rate, began_at } = *self.publishing.as_ref()?;
        let is_due = |number: &u32| {
            u64::from(number - first) * 1_000 <= (worker.now.monotonic - began_at) * u64::from(rate)
        };
        let number =
            numbers.clone().next().filter(|number| is_due(number) && !worker.must_pause_publishers())?;
        self.publisher = (self.publisher + 1).checked_rem(self.clients.len())?;
        let client = self.clients[self.publisher];
        if client.state == State::Ready && self.is_device(client.kind) {
            self.publishing.as_mut()?.numbers.next();
            let topic = &match pattern {
                Pattern::FanIn => format!("up/{}", client.number),
                Pattern::Pairs { devices } => format!("down/{}", (client.number + devices / 2) % devices),
                Pattern::Broadcast => "all/news".to_owned(),
            };
            let mut payload = [0; PAYLOAD_BYTES];
            payload[..8].copy_from_slice([counters().round, number].map(u32::to_be_bytes).as_flattened());
            let publish = Publish {
                topic,
                payload: &payload,
                qos: 1,
                dup: false,
                retain: false,
                packet_id: (number % 65_535) as u16 + 1,
            };
            let key = ConnectionKey { slot: self.publisher as u32, generation: client.generation };
            self.input(worker, key, |out| {
                wire::publish(out, Level::V5, &publish);
            });
        }
        Some(())
    }

    /// Reads the output of a connection, and removes it if it has ended.
    pub(super) fn receive(&mut self, worker: &mut Worker, slot: u32) {
        let Some(conn) = worker.conn_at(slot) else { return };
        conn.listed.leave(List::Output);
        let (key, output, is_closing) =
            (ConnectionKey { slot, generation: conn.generation }, conn.output.clone(), conn.is_closing());
        worker.written(slot);
        worker.output_written(slot);
        if let Err(fault) = self.read_packets(worker, key, &output) {
            counters()
                .status
                .fault
                .get_or_insert(format!("client {} {fault}", self.clients[slot as usize].number));
        }
        if is_closing {
            worker.remove(key);
            let Client { number, kind, state, .. } = std::mem::take(&mut self.clients[slot as usize]);
            counters().status.closed += u64::from(state == State::Ready);
            if state == State::Connecting {
                counters().status.retries += 1;
                (self.room, self.paused_until) = (self.room + 1, worker.now.monotonic + RETRY_PAUSE);
                self.unconnected.push_back(((number..number + 1).step_by(1), kind));
            }
        }
    }

    fn read_packets(
        &mut self,
        worker: &mut Worker,
        key: ConnectionKey,
        mut rest: &[u8],
    ) -> Result<(), String> {
        while let Some((packet, bytes)) =
            wire::take(rest, Level::V5).map_err(|error| format!("got {error:?}"))?
        {
            rest = &rest[bytes..];
            let client = self.clients[key.slot as usize];
            match (packet, &self.kinds[usize::from(client.kind)]) {
                (Packet::Connack { code: 1.., .. }, _) => {}
                (Packet::Disconnect { code }, _) => {
                    *counters().status.disconnects.entry(code).or_default() += 1;
                }
                (Packet::Connack { .. }, &Kind::NewDevice { is_wide }) => {
                    let filters = [(&*format!("down/{}", client.number), 1), ("all/#", 1)];
                    self.input(worker, key, |out| {
                        wire::subscribe(out, Level::V5, 1, &filters[..=usize::from(is_wide)])
                    });
                }
                (Packet::Connack { .. }, Kind::Member) => self.input(worker, key, |out| {
                    wire::subscribe(out, Level::V5, 1, &[("$share/store/up/+", 1)])
                }),
                (Packet::Connack { session_present: false, .. }, Kind::ReturningDevice) => {
                    return Err("has lost its session".to_owned());
                }
                (Packet::Connack { .. } | Packet::Suback { codes: [1] | [1, 1], .. }, _) => {
                    (self.clients[key.slot as usize].state, self.room) = (State::Ready, self.room + 1);
                    counters().status.ready += 1;
                }
                (Packet::Ack { kind: Ack::Puback, code: ..0x80, .. }, _) => counters().status.acked += 1,
                (Packet::Publish { qos: 1, topic, packet_id, payload, .. }, kind)
                    if payload.len() == PAYLOAD_BYTES =>
                {
                    let [round, number] = [0, 1].map(|at| u32::from_be_bytes(payload.as_chunks().0[at]));
                    let number = match topic {
                        b"all/news" => client.number,
                        _ if matches!(kind, Kind::Member)
                            || topic == format!("down/{}", client.number).as_bytes() =>
                        {
                            number
                        }
                        _ => return Err("got the message of another".to_owned()),
                    };
                    self.unacknowledged.push_back(Unacknowledged {
                        due_at: worker.now.monotonic + self.ack_delay,
                        key,
                        packet_id,
                        round,
                        number,
                    });
                    self.has_sent = true;
                }
                (packet, _) => return Err(format!("got {packet:?}")),
            }
        }
        Ok(())
    }
}
