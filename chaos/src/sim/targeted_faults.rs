//! Faults at moments that matter, in half of the simulations over several nodes. They use a random stream of their own,
//! so that they change no other decision.
//!
//! ```text
//! give_up_waiting       A does not answer a publisher in time --> it connects to another node with Clean Start, and
//!                       does not repeat its messages
//! freeze_after_publish  the publisher has just sent to A --> A is frozen or isolated, for less than a lease
//! isolate_leaders       A leads and is isolated --> B leads and is isolated; A is back, and C sends it the entries of B
//! ```
//! So publishes of an old owner, and entries of an old leader, still exist when others have taken over.

use std::time::Duration;

use holdfast_chaos_net::seed::Seed;

use super::Sim;
use super::client::Client;
use super::world::World;

/// Added to the seed, to get another random stream.
const STREAM: u64 = 0x7768_696d;
/// Times that a publisher waits for an answer, in microseconds. One is chosen for the simulation.
const ANSWER_TIMEOUT_MICROS: [u64; 3] = [60_000, 200_000, 600_000];
/// Additional time to wait for CONNACK, in microseconds.
const CONNACK_MICROS: u64 = 500_000;
/// Longest time until it reconnects, in microseconds.
const AWAY_MICROS: u64 = 20_000;
/// Messages that it sends to the frozen node, at most.
const BURST_MAX: u64 = 9;
/// Series of isolated leaders in a storm, at most.
const ISOLATIONS_MAX: u64 = 4;
/// Number of freezes in a storm: least, and range above it.
const FREEZES: (u64, u64) = (5, 15);
/// Number of leaders isolated in one series: least, and range above it.
const LEADERS: (u64, u64) = (2, 3);
/// Length of an isolation in microseconds: least, and range above it. It is long enough to elect another leader.
const ALONE_MICROS: (u64, u64) = (600_000, 1_400_000);

/// State of the targeted faults.
pub(super) struct TargetedFaults {
    seed: Seed,
    /// Time that the impatient publisher waits for an answer, in microseconds. `None`: the simulation has no targeted
    /// faults.
    answer_timeout: Option<u64>,
    isolations: u64,
    freezes: u64,
    /// Whether the next freeze is due.
    freeze_due: bool,
    isolation: Option<LeaderIsolation>,
}

/// A series of isolated leaders of one group.
struct LeaderIsolation {
    group: u32,
    next_at: u64,
    remaining: u64,
}

impl TargetedFaults {
    pub(super) fn draw(sim: &Sim) -> TargetedFaults {
        let mut seed = Seed::new(sim.seed ^ STREAM);
        let some = seed.below(2) == 0 && sim.nodes > 1;
        let (answer_timeout, isolations) =
            (ANSWER_TIMEOUT_MICROS[seed.below(3) as usize], seed.below(ISOLATIONS_MAX + 1));
        let freezes = FREEZES.0 + seed.below(FREEZES.1);
        TargetedFaults {
            seed,
            answer_timeout: some.then_some(answer_timeout),
            isolations,
            freezes,
            freeze_due: false,
            isolation: None,
        }
    }

    /// Whether the simulation has targeted faults, and so an impatient publisher.
    pub(super) fn impatient(&self) -> bool {
        self.answer_timeout.is_some()
    }

    /// Injects the targeted faults of one step. `steps` is the length of the storm.
    pub(super) fn inject(&mut self, world: &mut World, steps: u64) {
        if self.impatient() {
            self.give_up_waiting(world);
            self.isolate_leaders(world, steps);
            self.freeze_after_publish(world, steps);
        }
    }

    /// An impatient publisher that has waited too long connects to another node. The old node keeps what was sent to
    /// it, and may not learn that the connection has ended.
    fn give_up_waiting(&mut self, world: &mut World) {
        let (now, Some(answer_timeout)) = (world.now(), self.answer_timeout) else { return };
        for at in 0..world.clients.len() {
            let client = &world.clients[at];
            let answer_timeout = answer_timeout + if client.is_online() { 0 } else { CONNACK_MICROS };
            let late = |since: Duration| now > since.as_micros() as u64 + answer_timeout;
            if !client.impatient || !client.waits_since().is_some_and(late) {
                continue;
            }
            world.counts.takeovers += 1;
            world.counts.add("publishers that gave up waiting");
            let avoids =
                client.socket().and_then(|socket| world.sockets.get(&socket)).map(|socket| socket.host);
            let ended = self.seed.below(3) == 0;
            world.disconnect(at, ended, true);
            world.clients[at].avoids = avoids;
            world.clients[at].reconnect_at = now + self.seed.below(AWAY_MICROS);
        }
    }

    /// Freezes or isolates the node to which the impatient publisher is connected, and publishes to it.
    fn freeze_after_publish(&mut self, world: &mut World, steps: u64) {
        self.freeze_due |= self.seed.below(steps) < self.freezes;
        let target = |client: &Client| client.impatient && client.is_online();
        let Some(client) = world.clients.iter().position(target).filter(|_| self.freeze_due) else {
            return;
        };
        // Only if the other nodes can take over.
        if !world.isolations.is_empty()
            || !world.hosts.iter().all(|host| host.is_running() && host.is_serving())
        {
            return;
        }
        let socket = world.clients[client].socket().and_then(|socket| world.sockets.get(&socket));
        let Some(host) = socket.map(|socket| socket.host) else { return };
        self.freeze_due = false;
        let until = world.now() + ALONE_MICROS.0 + self.seed.below(ALONE_MICROS.1);
        world.counts.add("nodes frozen or isolated after a publish");
        match self.seed.below(5) {
            0 | 1 => world.freeze(host, until),
            2 | 3 => world.isolate(1 << host, until),
            _ => world.isolate_and_disconnect(host, until),
        }
        for _ in 0..=self.seed.below(BURST_MAX - 1) {
            world.publish(client);
        }
    }

    /// Isolates the leader of a group, then its next leader.
    fn isolate_leaders(&mut self, world: &mut World, steps: u64) {
        let now = world.now();
        let leaders = world.network.as_ref().map(|network| network.leaders()).unwrap_or_default();
        if self.isolation.is_none() && self.seed.below(steps) < self.isolations {
            let groups: Vec<u32> = leaders.keys().copied().collect();
            let (group, (least, more)) = (self.seed.below(groups.len() as u64) as usize, LEADERS);
            let remaining = least + self.seed.below(more);
            self.isolation =
                groups.get(group).map(|group| LeaderIsolation { group: *group, next_at: now, remaining });
        }
        let Some(isolation) = self.isolation.as_mut().filter(|isolation| now >= isolation.next_at) else {
            return;
        };
        let Some((_, target)) = leaders.get(&isolation.group).copied() else { return };
        let micros = ALONE_MICROS.0 + self.seed.below(ALONE_MICROS.1);
        isolation.next_at = now + micros;
        isolation.remaining -= 1;
        if isolation.remaining == 0 {
            self.isolation = None;
        }
        world.counts.add("isolated leaders");
        world.isolate(1 << target, now + micros);
    }
}
