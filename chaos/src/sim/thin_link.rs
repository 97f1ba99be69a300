//! Course of a simulation in which nothing fails, but the nodes have little bandwidth and one client publishes more.
//!
//! A step of the simulation is a millisecond of the flood. The checker of progress judges that time.

use holdfast_chaos_checkers::history::{EventKind, ProgressEvent, PublisherFacts};
use holdfast_chaos_net::wire::Level;

use super::Sim;
use super::client::{Client, Role};
use super::publisher::{FLOOD_PADDING_BYTES, Publisher};
use super::scenario::PUBLISHERS_COUNT;
use super::several_nodes::step;
use super::world::World;

/// Client identifier of the publisher that floods.
const FLOOD: &str = "flood";
/// What each node can send, and receive: 8 or 20 Mbit/s.
const BYTES_PER_SECOND: [u64; 2] = [1_000_000, 2_500_000];
/// The flood gets at least one of this many bytes of the rate. Followers and subscribers each need a copy.
const FLOOD_SHARE_MIN: u64 = 10;
/// Bytes in the socket of the flood, from which it waits.
const SOCKET_BYTES_MAX: usize = 64 << 10;
/// Longest step, in microseconds.
const STEP_MICROS_MAX: u64 = 50;
/// Time between two messages of the other publishers, in microseconds.
const PUBLISH_MICROS: u64 = 50_000;
/// Time without a new leader after which the leaders are balanced, in microseconds.
const SETTLED_MICROS: u64 = 5_000_000;
/// Longest wait for that, in microseconds.
const SETTLE_MICROS_MAX: u64 = 120_000_000;

pub(super) fn run(world: &mut World, sim: &Sim) {
    let bytes_per_second = BYTES_PER_SECOND[world.seed.below(2) as usize];
    flood(world, u64::from(sim.steps) * 1_000, bytes_per_second);
}

fn flood(world: &mut World, micros: u64, bytes_per_second: u64) {
    let publisher = world.recorder.history.publishers.len() as u16;
    let client = add_flood(world, publisher);
    wait_for_settled_leaders(world);
    let network = world.network.clone();
    if let Some(network) = &network {
        network.limit_bandwidth(bytes_per_second, world.now());
    }
    world.recorder.record(EventKind::Progress(ProgressEvent::Judged(true)));
    let began = world.now();
    let mut publish_at = began;
    let mut flooded_bytes = 0;
    while world.now() < began + micros && world.failures.is_empty() {
        let socket = world.clients[client].socket().and_then(|socket| world.sockets.get(&socket));
        let has_room = socket.is_some_and(|socket| socket.to_worker.len() < SOCKET_BYTES_MAX);
        // Four times the rate keeps each queue full, and bounds a run in which no link is the limit.
        let is_due = flooded_bytes <= 4 * bytes_per_second * (world.now() - began) / 1_000_000;
        if has_room && is_due && world.publish(client) {
            flooded_bytes += FLOOD_PADDING_BYTES as u64;
        }
        if world.now() >= publish_at {
            publish_at += PUBLISH_MICROS;
            let other = world.seed.below(PUBLISHERS_COUNT as u64) as usize;
            world.publish(other);
        }
        step(world, STEP_MICROS_MAX, true);
    }
    let events = world.recorder.history.events.iter();
    let acked = events
        .filter(|event| matches!(event.kind, EventKind::Acked(message) if message.publisher == publisher));
    let bytes = (acked.count() * FLOOD_PADDING_BYTES) as u64;
    let bytes_min = bytes_per_second * micros / 1_000_000 / FLOOD_SHARE_MIN;
    world.counts.fault_counts.insert("acknowledged bytes of floods", bytes);
    world.recorder.record(EventKind::Progress(ProgressEvent::Acknowledged {
        client: FLOOD.to_owned(),
        bytes,
        bytes_min,
    }));
    world.recorder.record(EventKind::Progress(ProgressEvent::Judged(false)));
}

/// Adds the publisher with this index, and its one or eight topics. Returns the index of its client.
fn add_flood(world: &mut World, publisher: u16) -> usize {
    let count = [1, 8][world.seed.below(2) as usize];
    let history = &mut world.recorder.history;
    let first = history.topics.len() as u16;
    let topics: Vec<(u16, String)> =
        (first..first + count).map(|topic| (topic, format!("flood/{topic}"))).collect();
    history.topics.extend(topics.iter().map(|(_, name)| name.clone()));
    history.publishers.push(PublisherFacts { name: FLOOD.to_owned(), qos: 1, retain: false, will: false });
    let role = Role::Publisher(Publisher::of_flood(publisher, Level::V5, topics));
    world.add_client(Client::new(FLOOD.to_owned(), Level::V5, false, role));
    world.clients.len() - 1
}

/// Waits until the balancing after the start has ended, whose transfers are elections too.
fn wait_for_settled_leaders(world: &mut World) {
    let leaders = |world: &World| world.network.as_ref().map(|network| network.leaders());
    let until = world.now() + SETTLE_MICROS_MAX;
    while world.failures.is_empty() {
        let before = leaders(world);
        let look_at = world.now() + SETTLED_MICROS;
        while world.now() < look_at {
            step(world, STEP_MICROS_MAX, true);
        }
        if leaders(world) == before {
            return;
        }
        if world.now() > until {
            world.failures.push("leaders still moved long after the start, without a fault".to_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Scenario, several_nodes};
    use super::*;
    use holdfast_chaos_checkers::check;

    #[test]
    fn a_link_that_is_too_thin_for_heartbeats_fails_the_check_of_progress() {
        let sim = Sim { scenario: Scenario::ThinLink, ..Sim::new(1, 3) };
        let mut world = World::new(&sim);
        several_nodes::connect_clients(&mut world, &sim);
        flood(&mut world, 10_000_000, 1_000);
        let violations = check::progress(&world.recorder.history);
        assert!(
            violations.iter().any(|violation| violation.witness.contains("was closed")),
            "{violations:?}"
        );
    }
}
