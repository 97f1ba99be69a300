//! A publisher of QoS 1 and a subscriber whose messages continue over a failover.

use std::collections::VecDeque;
use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use holdfast_chaos_net::client::Client;
use holdfast_chaos_net::endpoint::Endpoint;
use holdfast_chaos_net::wire;
use holdfast_chaos_net::wire::{Ack, Connect, Level, Packet, Publish};

/// Topic of all messages.
pub(super) const TOPIC: &str = "failover/topic";
/// Unacknowledged messages of the publisher, at most.
const IN_FLIGHT_MAX: usize = 1000;

/// State that publisher and subscriber share.
pub(super) struct Traffic {
    timeout: Duration,
    pause: Duration,
    start: Instant,
    stopped: AtomicBool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    reached: [bool; 2],
    killed: Option<Instant>,
    /// Times of the first PUBACK and the first delivery of a message that was sent after the kill.
    first_after_kill: [Option<Instant>; 2],
}

#[derive(Clone, Copy)]
enum Milestone {
    Acknowledged,
    Delivered,
}

impl Traffic {
    pub(super) fn new(timeout: Duration, rate: u32) -> Traffic {
        let pause = Duration::from_secs(1) / rate.max(1);
        let (start, stopped, state) = (Instant::now(), AtomicBool::new(false), Mutex::default());
        Traffic { timeout, pause, start, stopped, state }
    }

    fn state(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Whether a message was acknowledged and one was delivered.
    pub(super) fn is_flowing(&self) -> bool {
        self.state().reached == [true, true]
    }

    /// Sets the time of the kill.
    pub(super) fn killed(&self, at: Instant) {
        self.state().killed = Some(at);
    }

    /// Times from the kill to the first acknowledgement and to the first delivery; `None` until both are known.
    pub(super) fn recovery_times(&self) -> Option<(Duration, Duration)> {
        let state = self.state();
        let killed = state.killed?;
        Some((state.first_after_kill[0]? - killed, state.first_after_kill[1]? - killed))
    }

    pub(super) fn stop(&self) {
        self.stopped.store(true, Ordering::SeqCst);
    }

    fn record(&self, milestone: Milestone, sent: Instant) {
        let now = Instant::now();
        let mut state = self.state();
        state.reached[milestone as usize] = true;
        if state.killed.is_some_and(|killed| sent > killed) {
            state.first_after_kill[milestone as usize].get_or_insert(now);
        }
    }

    /// Publishes until [`Traffic::stop`], and reconnects when a connection ends.
    pub(super) fn publish(&self, address: &Endpoint) -> io::Result<()> {
        self.retry(|| {
            let mut client = open(address, "failover-publisher", self.timeout)?;
            let mut flights: VecDeque<(u16, Instant)> = VecDeque::new();
            let mut next_id = 1;
            let mut due = Instant::now();
            let mut out = Vec::new();
            while !self.stopped.load(Ordering::SeqCst) {
                out.clear();
                let now = Instant::now();
                if now >= due && flights.len() < IN_FLIGHT_MAX {
                    due = now + self.pause;
                    let micros = (now - self.start).as_micros() as u64;
                    message(&mut out, next_id, &micros.to_be_bytes());
                    flights.push_back((next_id, now));
                    next_id = next_id % u16::MAX + 1;
                }
                client.send(&out)?;
                client.read(|packet| {
                    if let Packet::Ack { kind: Ack::Puback, packet_id, code } = packet
                        && let Some(at) = flights.iter().position(|(id, _)| *id == packet_id)
                        && let Some((_, sent)) = flights.remove(at)
                        && code < 0x80
                    {
                        self.record(Milestone::Acknowledged, sent);
                    }
                    true
                })?;
            }
            Ok(())
        })
    }

    /// Receives until [`Traffic::stop`], and reconnects when a connection ends.
    pub(super) fn subscribe(&self, address: &Endpoint) -> io::Result<()> {
        self.retry(|| {
            let mut client = open(address, "failover-subscriber", self.timeout)?;
            let mut out = Vec::new();
            wire::subscribe(&mut out, Level::V5, 1, &[(TOPIC, 1)]);
            while !self.stopped.load(Ordering::SeqCst) {
                client.send(&out)?;
                out.clear();
                client.read(|packet| {
                    if let Packet::Publish { packet_id, payload, .. } = packet {
                        wire::ack(&mut out, Ack::Puback, packet_id);
                        let micros = payload.try_into().map(u64::from_be_bytes).unwrap_or(0);
                        self.record(Milestone::Delivered, self.start + Duration::from_micros(micros));
                    }
                    true
                })?;
            }
            Ok(())
        })
    }

    /// Repeats `work` when its connection ends. Returns its last error after three times the timeout.
    fn retry(&self, work: impl Fn() -> io::Result<()>) -> io::Result<()> {
        loop {
            let ended = work();
            let stopped = self.stopped.load(Ordering::SeqCst);
            if ended.is_ok() || stopped {
                return Ok(());
            }
            if self.start.elapsed() > 3 * self.timeout {
                return ended;
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

/// Publishes `count` messages and waits until all are acknowledged.
pub(super) fn publish(address: &Endpoint, count: u64) -> io::Result<()> {
    let timeout = Duration::from_secs(30);
    let mut client = open(address, "failover-probe", timeout)?;
    let mut out = Vec::new();
    (1..=count).for_each(|id| message(&mut out, id as u16, &[0; 8]));
    client.send(&out)?;
    let (mut acked, start) = (0, Instant::now());
    while acked < count {
        client.read(|packet| {
            acked += u64::from(matches!(packet, Packet::Ack { kind: Ack::Puback, .. }));
            true
        })?;
        if start.elapsed() > timeout {
            return Err(io::ErrorKind::TimedOut.into());
        }
    }
    Ok(())
}

fn open(address: &Endpoint, client_id: &str, timeout: Duration) -> io::Result<Client> {
    // Without Keep Alive a slow node is measured instead of left.
    let connect =
        Connect { level: Level::V5, client_id, clean: true, keep_alive: 0, expiry: 0, receive_maximum: 0 };
    let (client, connack) = Client::open(address, &connect, timeout)?;
    if connack.code == 0 { Ok(client) } else { Err(io::Error::other(format!("CONNACK {}", connack.code))) }
}

fn message(out: &mut Vec<u8>, packet_id: u16, payload: &[u8]) {
    let publish = Publish { topic: TOPIC, payload, qos: 1, dup: false, retain: false, packet_id };
    wire::publish(out, Level::V5, &publish);
}
