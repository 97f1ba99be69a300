//! Durable devices that send QoS 1 messages to partners drawn at random. They have no sockets and no clock, so the load
//! driver and the simulation run the same fleet. All times are in microseconds.
//!
//! A device whose connection breaks connects to any node, and sends its open publishes again.

mod device;
mod ledger;

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Range;
use std::time::Duration;

use hdrhistogram::Histogram;
use holdfast_chaos_net::seed::Seed;
use holdfast_chaos_net::wire::{self, Ack, Connect, Level, Packet, Publish};

use crate::habits::Habits;
use crate::shuffle::shuffled;
use device::{Device, Presence};
use ledger::{Delivery, Ledger};

const SECOND: u64 = 1_000_000;
/// Messages of a quick client in a second, unless that is more than half of its node's.
const QUICK_RATE: u64 = 200;
/// One of this many devices reconnects in each second.
const RECONNECTS_ONE_IN: u64 = 100;
const LATE_ACK: Range<u64> = 200_000..1_500_000;
const WILDCARD_TOPICS: usize = 5;
/// Pause before a device connects again after a failure.
const RETRY_PAUSE: Range<u64> = 100_000..SECOND;
/// Time after which a device gives up a connection without CONNACK or SUBACK.
const CONNECT_TIMEOUT: u64 = 30 * SECOND;
/// Subscription options: QoS 1, and the same with Retain Handling 2.
const QOS_1: u8 = 1;
const QOS_1_WITHOUT_RETAINED: u8 = 0x21;

/// The size and the habits of a fleet.
#[derive(Clone, Debug)]
pub struct FleetPlan {
    /// First levels of all topics, and beginning of all client identifiers.
    pub name: String,
    /// Number of nodes.
    pub nodes: usize,
    /// Number of devices, without the quick clients; at least one.
    pub devices: usize,
    /// When they send.
    pub pace: Pace,
    /// What else they do.
    pub habits: Habits,
    /// Size of a payload.
    pub payload_bytes: usize,
    /// Unacknowledged publishes of one connection, at most.
    pub in_flight_max: usize,
    /// Devices that make their first connection at a time.
    pub opening_max: usize,
    /// Protocol level.
    pub level: Level,
    /// Seed of partners and habits.
    pub seed: u64,
}

/// When devices send.
#[derive(Clone, Copy, Debug)]
pub enum Pace {
    /// This many messages a second in all, whatever the broker does.
    Rate(u64),
    /// Whenever fewer than this many messages are unfinished.
    Window(u64),
}

/// The connections of a fleet, by the number of the device. Their owner reports a failure to [`DeviceFleet::on_closed`].
pub trait DeviceSockets {
    /// Connects to a node, and sends CONNECT.
    fn open(&mut self, device: usize, node: usize, connect: &Connect<'_>);
    /// Sends DISCONNECT if it can, and closes the connection. The fleet gets none of its packets afterwards.
    fn close(&mut self, device: usize);
    /// The buffer of bytes to send.
    fn output(&mut self, device: usize) -> &mut Vec<u8>;
}

/// Totals since the start.
#[derive(Clone, Copy, Debug, Default)]
pub struct FleetCounts {
    /// Messages that devices have begun to publish.
    pub created: u64,
    /// Those with a PUBACK.
    pub acked: u64,
    /// Those that have reached their device.
    pub delivered: u64,
    /// Those that lack one of both.
    pub unfinished: u64,
    /// Further deliveries of the same message.
    pub repeated: u64,
    /// Reconnects by habit.
    pub reconnects: u64,
    /// Connections that the broker has ended, refused or not answered.
    pub broken_connections: u64,
}

/// Times since [`DeviceFleet::reset_latencies`].
pub(crate) struct Latencies {
    pub(crate) delivery: Histogram<u64>,
    pub(crate) ack: Histogram<u64>,
    pub(crate) quick_ack: Histogram<u64>,
    pub(crate) connack: Histogram<u64>,
    ack_wait_max: u64,
}

impl Latencies {
    fn new() -> Self {
        let empty =
            || Histogram::new_with_max(60 * SECOND, 3).expect("the bounds of the histogram are valid");
        Self { delivery: empty(), ack: empty(), quick_ack: empty(), connack: empty(), ack_wait_max: 0 }
    }
}

/// Ordered by time, and then by the order in which they were set.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Timer {
    due_at: u64,
    number: u64,
    device: usize,
    connection: u32,
    action: TimedAction,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum TimedAction {
    Puback(u16),
    Close,
    Connect,
    CheckOnline,
}

/// What the fleet has done since it began to send.
#[derive(Default)]
struct Traffic {
    began_at: u64,
    device_messages: u64,
    quick_messages: u64,
    reconnect_turns: u64,
}

/// See the module.
pub struct DeviceFleet {
    plan: FleetPlan,
    seed: Seed,
    /// The quick clients follow the devices.
    devices: Vec<Device>,
    partners: Vec<usize>,
    /// The order in which the devices send.
    senders: Vec<usize>,
    /// Devices that have begun their first connection, and those that have completed it.
    opened: usize,
    ready: usize,
    /// `None`: the devices do not send.
    traffic: Option<Traffic>,
    timers: BinaryHeap<Reverse<Timer>>,
    timers_set: u64,
    ledger: Ledger,
    counts: FleetCounts,
    pub(crate) latencies: Latencies,
    fault: Option<String>,
}

impl DeviceFleet {
    /// A fleet that [`DeviceFleet::advance`] will connect.
    pub fn new(plan: FleetPlan) -> Self {
        let mut seed = Seed::new(plan.seed);
        let quick_clients = if plan.habits.quick { plan.nodes } else { 0 };
        Self {
            devices: (0..plan.devices + quick_clients).map(|_| Device::default()).collect(),
            partners: shuffled(plan.devices, &mut seed),
            senders: shuffled(plan.devices, &mut seed),
            opened: 0,
            ready: 0,
            traffic: None,
            timers: BinaryHeap::new(),
            timers_set: 0,
            ledger: Ledger::new(plan.payload_bytes),
            counts: FleetCounts::default(),
            latencies: Latencies::new(),
            fault: None,
            seed,
            plan,
        }
    }

    /// Number of devices and quick clients.
    pub fn clients(&self) -> usize {
        self.devices.len()
    }

    /// Whether all have connected and subscribed once.
    pub fn is_ready(&self) -> bool {
        self.ready == self.devices.len()
    }

    /// Lets the devices send and follow their habits.
    pub fn start_traffic(&mut self, now: u64) {
        self.traffic = Some(Traffic { began_at: now, ..Traffic::default() });
    }

    /// No further message is created. Devices still reconnect after failures, and acknowledge.
    pub fn stop_traffic(&mut self) {
        self.traffic = None;
    }

    /// The totals.
    pub fn counts(&self) -> FleetCounts {
        let Ledger { acked, delivered, unfinished, .. } = self.ledger;
        FleetCounts { created: self.ledger.created(), acked, delivered, unfinished, ..self.counts }
    }

    /// Checks that nothing is missing.
    ///
    /// # Errors
    /// The numbers of the messages that are.
    pub fn check_finished(&self) -> Result<(), String> {
        let FleetCounts { created, acked, delivered, unfinished, .. } = self.counts();
        if unfinished == 0 {
            return Ok(());
        }
        let (unacked, missing) = (created - acked, created - delivered);
        Err(format!(
            "of {created} messages, {missing} were not delivered and {unacked} were not acknowledged"
        ))
    }

    pub(crate) fn client_id(&self, device: usize) -> String {
        format!("{}-{device}", self.plan.name.replace('/', "-"))
    }

    /// Median time from a publish to its delivery.
    pub fn median_latency(&self) -> Duration {
        Duration::from_micros(self.latencies.delivery.value_at_quantile(0.5))
    }

    /// Forgets the latencies so far.
    pub fn reset_latencies(&mut self) {
        self.latencies = Latencies::new();
    }

    /// The longest time for which one device had a publish open and got no acknowledgement.
    pub(crate) fn longest_ack_wait(&self, now: u64) -> u64 {
        self.devices
            .iter()
            .map(|device| device.ack_wait.length(now))
            .fold(self.latencies.ack_wait_max, u64::max)
    }

    /// Does what is due.
    ///
    /// # Errors
    /// What the broker has done wrong since the last call. The load ends then.
    pub fn advance(&mut self, now: u64, sockets: &mut impl DeviceSockets) -> Result<(), String> {
        if let Some(fault) = self.fault.take() {
            return Err(fault);
        }
        while self.opened < self.devices.len() && self.opened - self.ready < self.plan.opening_max {
            self.connect(self.opened, self.opened % self.plan.nodes, now, sockets);
            self.opened += 1;
        }
        while self.timers.peek().is_some_and(|Reverse(timer)| timer.due_at <= now)
            && let Some(Reverse(timer)) = self.timers.pop()
        {
            self.run_timer(timer, now, sockets);
        }
        if let Some(mut traffic) = self.traffic.take() {
            self.publish_due(&mut traffic, now, sockets);
            self.reconnect_due(&mut traffic, now, sockets);
            self.traffic = Some(traffic);
        }
        Ok(())
    }

    fn publish_due(&mut self, traffic: &mut Traffic, now: u64, sockets: &mut impl DeviceSockets) {
        let due_at_rate = |rate: u64| (now - traffic.began_at) * rate / SECOND;
        let quick_clients = (self.devices.len() - self.plan.devices) as u64;
        let quick_rate = match self.plan.pace {
            Pace::Rate(rate) => (QUICK_RATE * quick_clients).min(rate / 2),
            Pace::Window(_) => QUICK_RATE * quick_clients,
        };
        while traffic.quick_messages < due_at_rate(quick_rate) {
            let sender = self.plan.devices + (traffic.quick_messages % quick_clients) as usize;
            let receiver = self.seed.below(self.plan.devices as u64) as usize;
            self.publish(sender, receiver, now, sockets);
            traffic.quick_messages += 1;
        }
        let due = match self.plan.pace {
            Pace::Rate(rate) => due_at_rate(rate - quick_rate) - traffic.device_messages,
            Pace::Window(window) => window.saturating_sub(self.ledger.unfinished),
        };
        for _ in 0..due {
            let sender = self.senders[traffic.device_messages as usize % self.senders.len()];
            self.publish(sender, self.partners[sender], now, sockets);
            traffic.device_messages += 1;
        }
    }

    fn reconnect_due(&mut self, traffic: &mut Traffic, now: u64, sockets: &mut impl DeviceSockets) {
        let devices = self.plan.devices as u64;
        let due = (now - traffic.began_at) * devices / RECONNECTS_ONE_IN / SECOND;
        while self.plan.habits.reconnects && traffic.reconnect_turns < due {
            traffic.reconnect_turns += 1;
            let device = self.seed.below(devices) as usize;
            if self.devices[device].presence == Presence::Online {
                self.counts.reconnects += 1;
                self.devices[device].go_offline();
                sockets.close(device);
                self.connect_anywhere(device, now, sockets);
            }
        }
    }

    fn set_timer(&mut self, due_at: u64, device: usize, action: TimedAction) {
        self.timers_set += 1;
        let connection = self.devices[device].connection;
        self.timers.push(Reverse(Timer { due_at, number: self.timers_set, device, connection, action }));
    }

    fn run_timer(&mut self, timer: Timer, now: u64, sockets: &mut impl DeviceSockets) {
        let Timer { device, connection, action, .. } = timer;
        if self.devices[device].connection != connection {
            return;
        }
        match action {
            TimedAction::Puback(packet_id) => wire::ack(sockets.output(device), Ack::Puback, packet_id),
            TimedAction::Close => sockets.close(device),
            TimedAction::Connect => self.connect_anywhere(device, now, sockets),
            TimedAction::CheckOnline if self.devices[device].presence == Presence::Online => {}
            TimedAction::CheckOnline => self.give_up_connection(device, now, "got no answer"),
        }
    }

    fn draw(&mut self, range: Range<u64>) -> u64 {
        range.start + self.seed.below(range.end - range.start)
    }

    fn connect_anywhere(&mut self, device: usize, now: u64, sockets: &mut impl DeviceSockets) {
        let node = self.seed.below(self.plan.nodes as u64) as usize;
        self.connect(device, node, now, sockets);
    }

    fn connect(&mut self, device: usize, node: usize, now: u64, sockets: &mut impl DeviceSockets) {
        let client_id = &self.client_id(device);
        let level = self.plan.level;
        let connect =
            Connect { level, client_id, clean: false, keep_alive: 900, expiry: 3_600, receive_maximum: 0 };
        sockets.open(device, node, &connect);
        self.devices[device].presence = Presence::Connecting(now);
        self.set_timer(now + CONNECT_TIMEOUT, device, TimedAction::CheckOnline);
    }

    fn publish(&mut self, sender: usize, receiver: usize, now: u64, sockets: &mut impl DeviceSockets) {
        let message = self.ledger.create(receiver, now);
        self.devices[sender].queue(message, now);
        if self.devices[sender].is_connected() {
            self.send_open_publishes(sender, sockets.output(sender));
        }
    }

    fn send_open_publishes(&mut self, device: usize, out: &mut Vec<u8>) {
        let topics = if self.plan.habits.wildcards { WILDCARD_TOPICS } else { 1 };
        while let Some(open) = self.devices[device].next_to_send() {
            let topic_number = Seed::new(open.message as u64).below(topics as u64);
            let publish = Publish {
                topic: &format!("{}/{}/{topic_number}", self.plan.name, self.ledger.receiver(open.message)),
                payload: &self.ledger.payload(open.message),
                qos: 1,
                dup: std::mem::replace(&mut open.was_sent, true),
                retain: false,
                packet_id: open.packet_id,
            };
            wire::publish(out, self.plan.level, &publish);
        }
    }

    /// The connection of a device has ended.
    pub(crate) fn on_closed(&mut self, device: usize, now: u64) {
        self.give_up_connection(device, now, "could not connect, or has lost its connection");
    }

    /// Before the fleet is ready this is a fault, because the address or the password may be wrong.
    fn give_up_connection(&mut self, device: usize, now: u64, cause: &str) {
        if self.devices[device].presence == Presence::Offline {
            return;
        }
        if !self.is_ready() {
            self.fail(device, cause);
        }
        self.counts.broken_connections += 1;
        self.devices[device].go_offline();
        self.set_timer(now, device, TimedAction::Close);
        let retry_at = now + self.draw(RETRY_PAUSE);
        self.set_timer(retry_at, device, TimedAction::Connect);
    }

    fn fail(&mut self, device: usize, cause: &str) {
        let fault = format!("{} {cause}", self.client_id(device));
        self.fault.get_or_insert(fault);
    }

    /// A packet has arrived. Answers are appended to `out`.
    pub fn on_packet(&mut self, device: usize, packet: Packet<'_>, now: u64, out: &mut Vec<u8>) {
        match (self.devices[device].presence, packet) {
            (Presence::Offline, _) => {}
            (Presence::Connecting(since), Packet::Connack { code: 0, session_present, receive_maximum }) => {
                self.latencies.connack.saturating_record(now - since);
                self.devices[device].in_flight_max = self.plan.in_flight_max.min(receive_maximum.into());
                self.on_connected(device, session_present, out);
            }
            (_, Packet::Connack { code, .. } | Packet::Disconnect { code }) => {
                self.give_up_connection(device, now, &format!("was sent away with code {code:#x}"));
            }
            (Presence::Subscribing, Packet::Suback { codes: [QOS_1], .. }) => self.go_online(device),
            (_, Packet::Publish { qos: 1, packet_id, payload, .. }) => {
                self.on_message(device, payload, now);
                self.acknowledge(device, packet_id, now, out);
            }
            (_, Packet::Ack { kind: Ack::Puback, packet_id, code: ..0x80 }) => {
                self.on_puback(device, packet_id, now);
                self.send_open_publishes(device, out);
            }
            (_, other) => self.fail(device, &format!("received {other:?}")),
        }
    }

    fn on_connected(&mut self, device: usize, session_present: bool, out: &mut Vec<u8>) {
        let has_session = self.devices[device].has_session;
        if has_session && !session_present {
            self.fail(device, "has lost its session");
        }
        if device < self.plan.devices {
            let last_level = if self.plan.habits.wildcards { "#" } else { "0" };
            let filter = format!("{}/{device}/{last_level}", self.plan.name);
            // The first subscriptions are not measured, so they spare the broker the search for retained messages.
            let options =
                if !has_session && self.plan.level == Level::V5 { QOS_1_WITHOUT_RETAINED } else { QOS_1 };
            wire::subscribe(out, self.plan.level, 1, &[(&filter, options)]);
            self.devices[device].presence = Presence::Subscribing;
        } else {
            self.go_online(device);
        }
        self.send_open_publishes(device, out);
    }

    fn go_online(&mut self, device: usize) {
        let device = &mut self.devices[device];
        device.presence = Presence::Online;
        self.ready += usize::from(!std::mem::replace(&mut device.has_session, true));
    }

    fn on_message(&mut self, device: usize, payload: &[u8], now: u64) {
        match self.ledger.deliver(device, payload, now) {
            Delivery::First(latency) => self.latencies.delivery.saturating_record(latency),
            Delivery::Repeated => self.counts.repeated += 1,
            Delivery::Wrong => self.fail(device, "received a message that nobody has sent to it"),
        }
    }

    fn acknowledge(&mut self, device: usize, packet_id: u16, now: u64, out: &mut Vec<u8>) {
        if !self.plan.habits.late_acks {
            return wire::ack(out, Ack::Puback, packet_id);
        }
        let due_at = (now + self.draw(LATE_ACK)).max(self.devices[device].acks_at);
        self.devices[device].acks_at = due_at;
        self.set_timer(due_at, device, TimedAction::Puback(packet_id));
    }

    fn on_puback(&mut self, device: usize, packet_id: u16, now: u64) {
        let sender = &mut self.devices[device];
        let Some(message) = sender.remove_acked(packet_id) else {
            return self.fail(device, &format!("received a PUBACK for the unused identifier {packet_id}"));
        };
        let wait = sender.ack_wait.on_ack(now, sender.has_open());
        let latencies = &mut self.latencies;
        latencies.ack_wait_max = latencies.ack_wait_max.max(wait);
        let histogram =
            if device < self.plan.devices { &mut latencies.ack } else { &mut latencies.quick_ack };
        histogram.saturating_record(self.ledger.acknowledge(message, now));
    }
}
