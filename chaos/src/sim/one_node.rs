//! Course of a simulation of one node: connect all clients, run steps with faults, then wait for all deliveries.

use super::world::World;
use super::{Sim, scenario};
use holdfast_chaos_checkers::history::EventKind;

/// Virtual time between two rounds without faults, in microseconds.
const QUIET_ROUND_MICROS: u64 = 20_000;
/// Rounds without faults, at most.
const QUIET_ROUNDS_MAX: u32 = 6_000;
/// Time without a delivery after which all have arrived, in microseconds; longer than any Will Delay.
const QUIET_MICROS: u64 = 3_000_000;
/// Attempts to find something to do in one step.
const TRIES_MAX: u32 = 8;
/// Largest error of the wall clock, in milliseconds.
const JUMP_MS: u64 = 600_000;

/// Probability of each fault in one step, per 10,000. Drawn from the seed: some storms have faults of one kind only.
pub(super) struct FaultRates {
    crash: u64,
    cut_writes: u64,
    fail_sync: u64,
    stop: u64,
    full: u64,
    slow: u64,
    jump: u64,
    leave: u64,
    longest_micros: u64,
}

impl FaultRates {
    pub(super) fn draw(world: &mut World) -> FaultRates {
        let full = world.conditions.may_be_full;
        let mut of = |most: u64| if world.seed.below(2) == 0 { 0 } else { world.seed.below(most + 1) };
        FaultRates {
            crash: of(40),
            cut_writes: of(40),
            fail_sync: of(20),
            stop: of(10),
            full: of(30) * u64::from(full),
            slow: of(40),
            jump: of(30),
            leave: of(300),
            longest_micros: 1_000 + of(100_000),
        }
    }
}

/// Waits until all clients are connected and subscribed.
pub(super) fn connect_clients(world: &mut World, _: &Sim) {
    for _ in 0..QUIET_ROUNDS_MAX {
        world.run_all_once(1_000);
        if world.clients.iter().all(|client| client.is_idle()) {
            return;
        }
    }
    world.failures.push("not all clients could connect and subscribe before the first fault".to_owned());
}

/// Runs the steps with faults. One action happens in each.
pub(super) fn run_storm(world: &mut World, sim: &Sim) {
    let rates = FaultRates::draw(world);
    for _ in 0..sim.steps {
        if !world.failures.is_empty() {
            return;
        }
        world.start_nodes();
        inject(world, &rates);
        world.inject_reshape(u64::from(sim.steps));
        act_once(world);
        let most = if world.seed.below(50) == 0 { rates.longest_micros } else { 2_000 };
        let micros = world.seed.below(most);
        world.time.advance(micros);
    }
}

pub(super) fn inject(world: &mut World, rates: &FaultRates) {
    let mut roll = |rates: u64| world.seed.below(10_000) < rates;
    let (crash, cut, sync, stop) =
        (roll(rates.crash), roll(rates.cut_writes), roll(rates.fail_sync), roll(rates.stop));
    let (full, slow, jump, leave) = (roll(rates.full), roll(rates.slow), roll(rates.jump), roll(rates.leave));
    if crash && world.hosts[0].node.is_some() {
        world.crash(0);
    }
    if cut {
        let (writes, half) = (world.seed.below(40), world.seed.below(2) == 0);
        world.hosts[0].environment.disk.fail_after(writes, half);
        world.recorder.record(EventKind::Weather("the power will go"));
    }
    if sync {
        world.hosts[0].environment.disk.fail_sync();
        world.recorder.record(EventKind::Weather("the next sync fails"));
    }
    if stop {
        world.stop();
    }
    if full {
        let full = world.seed.below(2) == 0;
        world.hosts[0].environment.disk.set_full(full);
        world.recorder.record(EventKind::Weather(if full {
            "the disk is full"
        } else {
            "the disk has room"
        }));
    }
    if slow {
        let micros = world.seed.below(200_000) * world.seed.below(2);
        world.hosts[0].environment.disk.set_sync_micros(micros);
    }
    if jump {
        world.counts.jumps += 1;
        let ms = world.seed.below(2 * JUMP_MS) as i64 - JUMP_MS as i64;
        world.hosts[0].environment.clock.jump(ms);
        world.recorder.record(EventKind::Weather("the wall clock jumps"));
    }
    if leave {
        let client = world.seed.below(world.clients.len() as u64) as usize;
        disconnect_client(world, client);
    }
}

/// Disconnects a client in a random way.
pub(super) fn disconnect_client(world: &mut World, client: usize) {
    let way = world.seed.below(5);
    let away = if world.seed.below(2) == 0 { 0 } else { world.seed.below(400_000) };
    match way {
        0 => {
            let mut out = Vec::new();
            world.clients[client].send_disconnect(&mut out);
            if let Some(socket) =
                world.clients[client].socket().and_then(|socket| world.sockets.get_mut(&socket))
            {
                socket.to_worker.extend_from_slice(&out);
            }
            world.disconnect(client, true, true);
        }
        1 => world.disconnect(client, true, true),
        2 => world.disconnect(client, true, false),
        // The worker does not learn of it. The next connection takes the session over while bytes of the old one are on
        // their way.
        _ => {
            world.counts.takeovers += 1;
            world.disconnect(client, false, way == 3);
        }
    }
    world.clients[client].reconnect_at = world.now() + away;
}

/// Runs one random action. An action without work is replaced by another one.
fn act_once(world: &mut World) {
    for _ in 0..TRIES_MAX {
        if try_act(world) {
            return;
        }
    }
}

/// Runs a random action. Returns false if there was nothing to do.
fn try_act(world: &mut World) -> bool {
    let what = world.seed.below(100);
    let one = world.seed.bits();
    let bytes = if world.seed.below(3) == 0 { 1 + world.seed.below(40) as usize } else { usize::MAX };
    match what {
        0..=24 => {
            let found = pick(world.sockets.keys().copied().filter(|socket| pending(world, *socket)), one);
            found.map(|socket| world.serve(socket, bytes)).is_some()
        }
        25..=44 => {
            let found = pick(world.sockets.keys().copied().filter(|socket| arrived(world, *socket)), one);
            found.map(|socket| world.receive(socket, bytes)).is_some()
        }
        45..=69 => world.run_worker(0, (one % 64) as usize, one >> 32),
        70..=79 => world.run_hub(0),
        80..=83 => world.run_catchup(0),
        84..=91 => (0..=one % 3).any(|_| world.publish((one >> 8) as usize % scenario::PUBLISHERS_COUNT)),
        92..=98 => {
            let now = world.now();
            let absent =
                |at: &usize| world.clients[*at].socket().is_none() && world.clients[*at].reconnect_at <= now;
            let found = pick((0..world.clients.len()).filter(absent).map(|client| client as u64), one);
            found.is_some_and(|client| world.connect(client as usize))
        }
        _ => {
            match one % 8 {
                0 => world.read_log(0),
                // The reader disconnects, to read the retained messages again.
                1 => disconnect_client(world, world.clients.len() - 1),
                _ => {
                    let found = pick(world.sockets.keys().copied(), one);
                    found.into_iter().for_each(|socket| world.receive(socket, bytes));
                }
            }
            true
        }
    }
}

fn pending(world: &World, socket: u64) -> bool {
    let socket = &world.sockets[&socket];
    !socket.accepted || socket.key.is_some() && (!socket.to_worker.is_empty() || socket.ended)
}

fn arrived(world: &World, socket: u64) -> bool {
    let socket = &world.sockets[&socket];
    let has_due = world.conditions.has_devices() && world.clients[socket.client].has_due(world.now());
    has_due || !socket.to_client.is_empty() || socket.accepted && socket.key.is_none()
}

fn pick(from: impl Iterator<Item = u64> + Clone, chance: u64) -> Option<u64> {
    let count = from.clone().count() as u64;
    from.into_iter().nth((chance % count.max(1)) as usize)
}

/// Ends all faults, and waits until all clients are back and have received what is due.
pub(super) fn drain(world: &mut World) {
    world.recorder.record(EventKind::Weather("calm"));
    world.hosts[0].environment.disk.set_full(false);
    world.hosts[0].environment.disk.set_sync_micros(0);
    world.hosts[0].environment.clock.heal();
    if world.hosts[0].environment.disk.may_fail() {
        // The requested failure has not happened yet.
        world.crash(0);
    }
    for client in 0..world.clients.len() {
        world.clients[client].reconnect_at = 0;
    }
    wait_until_quiet(world, "after the faults");
    world.end_delayed_wills();
    wait_until_quiet(world, "after the disconnect of clients with a Will Delay");
    if !world.failures.is_empty() {
        return;
    }
    world.add_client(scenario::reader("last-reader", true));
    wait_until_quiet(world, "while the last reader reads retained messages");
    world.read_log(0);
}

/// Waits until nothing is in flight and nothing has arrived for a while.
fn wait_until_quiet(world: &mut World, phase: &str) {
    let mut seen = (world.recorder.delivered, world.now());
    for _ in 0..QUIET_ROUNDS_MAX {
        world.run_all_once(QUIET_ROUND_MICROS);
        if !world.failures.is_empty() {
            return;
        }
        let now = world.now();
        if world.recorder.delivered != seen.0 || !world.is_idle() {
            seen = (world.recorder.delivered, now);
        }
        if now - seen.1 > QUIET_MICROS {
            return;
        }
    }
    let unfinished: Vec<&str> =
        world.clients.iter().filter(|client| !client.is_idle()).map(|client| client.name.as_str()).collect();
    world.failures.push(format!("clients did not finish in time {phase}: {unfinished:?}"));
}
