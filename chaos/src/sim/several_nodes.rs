//! Course of a simulation of several nodes: connect all clients, run steps with faults, then wait for all deliveries.
//!
//! In each step one node or client that has work does a part of it. If none has, time advances.

use super::client::Role;
use super::faults::FaultRates;
use super::host::Presence;
use super::node::{Node, READER_IDLE_MICROS};
use super::operator::{Operator, find_misplaced, find_missing_replica};
use super::rot::Rot;
use super::scenario::Scenario;
use super::targeted_faults::TargetedFaults;
use super::world::World;
use super::{Sim, scenario};
use holdfast_chaos_checkers::history::EventKind;

/// Longest wait for clients or deliveries, in microseconds.
const WAIT_MICROS_MAX: u64 = 120_000_000;
/// Steps of one wait, at most.
const WAIT_STEPS_MAX: u32 = 3_000_000;
/// Time without a delivery after which all have arrived, in microseconds; longer than any Will Delay.
const QUIET_MICROS: u64 = 4_000_000;
/// Longest step without faults, in microseconds.
const QUIET_STEP_MICROS_MAX: u64 = 100;
/// Longest time that passes in one step without work, in microseconds.
const IDLE_MICROS_MAX: u64 = 5_000;
/// The same while a task of a node waits for its turn.
const WOKEN_MICROS_MAX: u64 = 500;
/// Time in which the delivery watermark advances, in microseconds.
const CALM_MICROS: u64 = 1_500_000;

/// Something that a node or client can do now.
#[derive(Clone, Copy, Debug)]
enum Action {
    Serve(u64),
    Receive(u64),
    Worker(usize, usize),
    Hub(usize),
    Catchup(usize),
    Tasks(usize),
    Connect(usize),
}

/// Waits until all clients are connected and subscribed.
pub(super) fn connect_clients(world: &mut World, sim: &Sim) {
    if TargetedFaults::draw(sim).impatient() {
        scenario::make_impatient(&mut world.clients);
    }
    let until = world.now() + WAIT_MICROS_MAX;
    for _ in 0..WAIT_STEPS_MAX {
        step(world, QUIET_STEP_MICROS_MAX, true);
        let all = world.clients.iter().all(|client| client.is_idle());
        if all || !world.failures.is_empty() {
            return;
        }
        if world.now() > until {
            break;
        }
    }
    let unfinished = describe_unfinished(world);
    world
        .failures
        .push(format!("not all clients could connect and subscribe before the first fault: {unfinished}"));
}

/// Runs the steps with faults.
pub(super) fn run_storm(world: &mut World, sim: &Sim) {
    if sim.scenario == Scenario::Standard && sim.seed.is_multiple_of(16) {
        crash_behind_silent_subscriber(world);
    }
    if sim.scenario == Scenario::OrderFaults && sim.seed.is_multiple_of(4) {
        crash_behind_slow_link(world);
    }
    if sim.scenario == Scenario::Standard && sim.ignore_local_replicas && sim.seed % 4 == 1 {
        subscribe_behind_former_leader(world);
    }
    let rates = FaultRates::draw(world, sim.steps);
    let (mut rot, mut targeted) = (Rot::draw(sim), TargetedFaults::draw(sim));
    let mut operator = Operator::draw(sim);
    for _ in 0..sim.steps {
        if !world.failures.is_empty() {
            return;
        }
        rates.inject(world);
        rot.inject(world, sim.steps);
        targeted.inject(world, u64::from(sim.steps));
        operator.inject(world, u64::from(sim.steps));
        world.inject_reshape(u64::from(sim.steps));
        if world.seed.below(rates.publish) == 0 {
            let one = world.seed.bits();
            for _ in 0..=one % 3 {
                world.publish((one >> 8) as usize % scenario::PUBLISHERS_COUNT);
            }
        }
        step(world, rates.step_micros_max, false);
    }
}

/// A subscriber that keeps up vanishes, its messages stay unacknowledged while the watermark advances, and its node crashes.
/// Random faults seldom leave a cluster calm for that long.
fn crash_behind_silent_subscriber(world: &mut World) {
    stay_calm(world);
    let [subscriber, publisher] = ["sub-exact-q1", "pub-q1-a"].map(|name| {
        world.clients.iter().position(|client| client.name == name).expect("the scenario has it")
    });
    let Some(host) =
        world.clients[subscriber].socket().and_then(|socket| Some(world.sockets.get(&socket)?.host))
    else {
        return;
    };
    world.disconnect(subscriber, false, true);
    world.clients[subscriber].reconnect_at = world.now() + CALM_MICROS;
    for _ in 0..4 {
        world.publish(publisher);
    }
    stay_calm(world);
    world.counts.add("crashes behind a silent subscriber");
    world.crash(host);
}

/// Records wait on a node for earlier ones on a slow link while the watermark advances, and the node crashes.
fn crash_behind_slow_link(world: &mut World) {
    stay_calm(world);
    let subscriber = &world.clients[scenario::PUBLISHERS_COUNT];
    let Some(host) = subscriber.socket().and_then(|socket| Some(world.sockets.get(&socket)?.host)) else {
        return;
    };
    let other = (host + 1 + world.seed.below(world.hosts.len() as u64 - 1) as usize) % world.hosts.len();
    if let Some(network) = &world.network {
        network.slow_down((other, host), world.now() + CALM_MICROS, (CALM_MICROS, 0));
    }
    for device in 0..scenario::PUBLISHERS_COUNT {
        world.publish(device);
    }
    stay_calm(world);
    world.counts.add("crashes behind a slow link");
    world.crash(host);
}

/// Leaders change while most subscribers are away, so the former ones lack their filters. Then each link is slow in turn, and
/// what a former leader sends overtakes the records of the present one.
fn subscribe_behind_former_leader(world: &mut World) {
    for at in 0..world.clients.len() {
        if matches!(world.clients[at].role, Role::Subscriber(_)) && world.seed.below(4) > 0 {
            world.disconnect(at, true, true);
            world.clients[at].reconnect_at = world.now() + 3 * CALM_MICROS;
        }
    }
    stay_calm(world);
    let (nodes, network) = (world.hosts.len(), world.network.clone().expect("there are several nodes"));
    let former = world.seed.below(nodes as u64) as usize;
    world.isolate(1 << former, world.now() + CALM_MICROS);
    (0..3).for_each(|_| stay_calm(world));
    for (from, to) in [(1, 2), (2, 1), (0, 1), (0, 2)] {
        let link = ((former + from) % nodes, (former + to) % nodes);
        network.slow_down(link, world.now() + CALM_MICROS, (CALM_MICROS / 10, 0));
        (0..4 * scenario::PUBLISHERS_COUNT).for_each(|turn| {
            world.publish(turn % scenario::PUBLISHERS_COUNT);
        });
        stay_calm(world);
    }
    world.counts.add("subscriptions behind a former leader");
}

fn stay_calm(world: &mut World) {
    let until = world.now() + CALM_MICROS;
    while world.now() < until {
        step(world, QUIET_STEP_MICROS_MAX, true);
    }
}

/// Runs one random action. With `whole`, sockets are read completely, otherwise sometimes in part.
pub(super) fn step(world: &mut World, step_micros_max: u64, whole: bool) {
    world.start_nodes();
    world.end_due_faults();
    let actions = actions(world);
    if actions.is_empty() {
        let now = world.now();
        let next = world.network.as_ref().and_then(|network| network.next_event_at()).unwrap_or(u64::MAX);
        let has_woken_tasks =
            world.hosts.iter().filter_map(|host| host.node.as_ref()).any(Node::has_woken_tasks);
        let idle_max = if has_woken_tasks { WOKEN_MICROS_MAX } else { IDLE_MICROS_MAX };
        world.time.advance(next.saturating_sub(now).clamp(50, idle_max));
        return;
    }
    let action = actions[world.seed.below(actions.len() as u64) as usize];
    let bytes =
        if !whole && world.seed.below(3) == 0 { 1 + world.seed.below(40) as usize } else { usize::MAX };
    match action {
        Action::Serve(socket) => world.serve(socket, bytes),
        Action::Receive(socket) => world.receive(socket, bytes),
        Action::Worker(host, worker) => {
            let choice = world.seed.bits();
            world.run_worker(host, worker, choice);
        }
        Action::Hub(host) => {
            world.run_hub(host);
        }
        Action::Catchup(host) => {
            world.run_catchup(host);
        }
        Action::Tasks(host) => world.run_tasks(host),
        Action::Connect(client) => {
            world.connect(client);
        }
    }
    if !whole && world.seed.below(200) == 0 {
        let host = world.seed.below(world.hosts.len() as u64) as usize;
        world.read_log(host);
        world.failures.extend(find_missing_replica(world));
    }
    let micros = world.seed.below(step_micros_max);
    world.time.advance(micros);
}

/// All actions that are possible now.
fn actions(world: &mut World) -> Vec<Action> {
    let now = world.now();
    let mut actions = Vec::new();
    for host in 0..world.hosts.len() {
        if !world.hosts[host].is_running() {
            continue;
        }
        let Some(node) = &mut world.hosts[host].node else { continue };
        if node.hub_due() {
            actions.push(Action::Hub(host));
        }
        if node.catchup_due() {
            actions.push(Action::Catchup(host));
        }
        if node.tasks_due() {
            actions.push(Action::Tasks(host));
        }
        let workers = (0..node.workers()).filter(|worker| node.worker_due(*worker));
        actions.extend(workers.collect::<Vec<_>>().into_iter().map(|worker| Action::Worker(host, worker)));
    }
    for (number, socket) in &world.sockets {
        let host = &mut world.hosts[socket.host];
        let is_running = host.is_running();
        if let Some(node) = host.node.as_mut().filter(|_| is_running)
            && node.readable(socket)
        {
            actions.push(Action::Serve(*number));
        }
        let client = &world.clients[socket.client];
        let own = client.socket() == Some(*number);
        let gone = socket.accepted && socket.key.is_none();
        if !socket.to_client.is_empty() && !socket.abandoned || gone || own && client.has_due(now) {
            actions.push(Action::Receive(*number));
        }
    }
    let open = world.hosts.iter().any(|host| host.accepts_clients());
    for (at, client) in world.clients.iter().enumerate() {
        let there = client.only_node.map_or(open, |host| world.hosts[host].accepts_clients());
        if there && client.socket().is_none() && !client.retired && now >= client.reconnect_at {
            actions.push(Action::Connect(at));
        }
    }
    actions
}

/// Ends all faults, and waits until all clients are back and have received what is due.
pub(super) fn drain(world: &mut World, sim: &Sim) {
    world.recorder.record(EventKind::Weather("calm"));
    world.read_disks();
    world.heal();
    wait_for_placement(world, Operator::draw(sim));
    wait_until_quiet(world, "after the faults");
    world.end_delayed_wills();
    wait_until_quiet(world, "after the disconnect of clients with a Will Delay");
    for host in 0..world.hosts.len() {
        if world.hosts[host].presence == Presence::Lost {
            continue;
        }
        let mut reader = scenario::reader(&format!("last-reader-{host}"), true);
        reader.only_node = Some(host);
        world.add_client(reader);
    }
    wait_until_quiet(world, "while the last readers read retained messages");
    read_logs(world);
}

/// Records the logs of all nodes, as their readers and their disks have them.
pub(super) fn read_logs(world: &mut World) {
    (0..world.hosts.len()).for_each(|host| world.read_log(host));
    world.read_disks();
}

/// Waits until all nodes that are left serve, and no replica is missing or surplus.
pub(super) fn wait_for_placement(world: &mut World, mut operator: Operator) {
    operator.end_storm();
    let (until, mut look_at, mut misplaced_at) = (world.now() + WAIT_MICROS_MAX, 0, world.now());
    while world.failures.is_empty() {
        operator.repeat_requests(world);
        step(world, QUIET_STEP_MICROS_MAX, true);
        if world.now() >= look_at {
            look_at = world.now() + READER_IDLE_MICROS;
            run_idle_readers(world);
            match find_misplaced(world) {
                Some(misplaced) if world.now() > until => {
                    world
                        .failures
                        .push(format!("the placement was not reached after the faults: {misplaced}"));
                }
                Some(_) => misplaced_at = world.now(),
                // A drain that was requested during the storm may be committed late.
                None if operator.is_active() && world.now() < misplaced_at + QUIET_MICROS => {}
                None => return,
            }
        }
    }
}

/// Waits until nothing is in flight and nothing has arrived for a while.
pub(super) fn wait_until_quiet(world: &mut World, phase: &str) {
    let until = world.now() + WAIT_MICROS_MAX;
    let mut seen = (world.recorder.delivered, world.now());
    let mut readers_at = 0;
    for _ in 0..WAIT_STEPS_MAX {
        if !world.failures.is_empty() {
            return;
        }
        step(world, QUIET_STEP_MICROS_MAX, true);
        let now = world.now();
        if now >= readers_at {
            readers_at = now + READER_IDLE_MICROS;
            run_idle_readers(world);
        }
        if world.recorder.delivered != seen.0 || !world.is_idle() {
            seen = (world.recorder.delivered, now);
        }
        if now - seen.1 > QUIET_MICROS {
            return;
        }
        if now > until {
            break;
        }
    }
    let unfinished = describe_unfinished(world);
    world.failures.push(format!("clients did not finish in time {phase}: {unfinished}"));
}

/// Gives a turn to the log readers without requests, as their timeout does. They repeat the reads that waited for a repair.
fn run_idle_readers(world: &mut World) {
    for host in 0..world.hosts.len() {
        let one = &mut world.hosts[host];
        if one.is_running() && one.node.as_mut().is_some_and(|node| !node.catchup_due()) {
            world.run_catchup(host);
        }
    }
}

/// Names of clients that are not idle, and of nodes that do not serve.
fn describe_unfinished(world: &World) -> String {
    let unfinished = world.clients.iter().filter(|client| !client.is_idle());
    let names: Vec<String> = unfinished
        .map(|client| {
            let what = match &client.role {
                Role::Publisher(role) => role.flights(),
                _ => String::new(),
            };
            let online = if client.is_online() { "online" } else { "offline" };
            format!("{} ({online} {what})", client.name)
        })
        .collect();
    let not_serving: Vec<String> = (1..)
        .zip(&world.hosts)
        .filter(|(_, host)| !host.is_serving())
        .map(|(n, _): (u32, _)| n.to_string())
        .collect();
    format!("{}; nodes that do not serve: [{}]", names.join(", "), not_serving.join(", "))
}
