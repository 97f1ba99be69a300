//! Course of a simulation in which logs are cleaned. Some subscribers are forgotten with open flights. Storms alternate with calm
//! periods that end when a round of cleaning has written, so faults and returning subscribers meet it half done.

use holdfast_log::Offset;
use holdfast_node_base::message::{Extension, records};

use super::scenario::PUBLISHERS_COUNT;
use super::world::World;
use super::{Sim, one_node, several_nodes};

/// Beginnings of the names of the clients that may be forgotten. Members go together, so their shared subscription lags.
const FORGETTABLE: [&str; 4] = ["sub-exact", "sub-half", "by-topic", "sub-all-q2"];
/// Storms of one simulation. They share its steps.
const STORMS: u32 = 4;
/// Longest calm period, in microseconds. A new leader needs up to half a minute for its first round.
const CALM_MICROS_MAX: u64 = 45_000_000;
/// Time in a calm period before which no bundle ends it, in microseconds. The last round finishes meanwhile.
const CALM_MICROS_MIN: u64 = 2_000_000;
/// Time between two rounds of a single node in a calm period, in microseconds.
const ROUND_MICROS: u64 = 20_000;

pub(super) fn run(world: &mut World, sim: &Sim) {
    let storm = Sim { steps: sim.steps / STORMS, ..*sim };
    for number in 0..STORMS {
        match sim.nodes {
            1 => one_node::run_storm(world, &storm),
            _ => several_nodes::run_storm(world, &storm),
        }
        if number + 1 == STORMS || !world.failures.is_empty() {
            break;
        }
        // A wide filter leaves little to clean, so those clients are forgotten less often.
        for (rarity, name) in (1..).zip(FORGETTABLE) {
            if world.seed.below(rarity * rarity) == 0 {
                set_forgotten(world, name, true);
            }
        }
        wait_for_bundle(world, sim);
        let returning = FORGETTABLE[world.seed.below(FORGETTABLE.len() as u64) as usize];
        set_forgotten(world, returning, false);
    }
    FORGETTABLE.iter().for_each(|name| set_forgotten(world, name, false));
}

fn set_forgotten(world: &mut World, name: &str, is_forgotten: bool) {
    for client in 0..world.clients.len() {
        if world.clients[client].name.starts_with(name) {
            world.clients[client].retired = is_forgotten;
            if is_forgotten {
                // If the node does not notice, it goes on sending.
                let is_noticed = world.seed.below(2) == 0;
                world.disconnect(client, is_noticed, true);
            }
        }
    }
}

/// Publishes a little and injects no fault, until a log has a new bundle.
pub(super) fn wait_for_bundle(world: &mut World, sim: &Sim) {
    let began = world.now();
    let mut publish_at = began;
    let mut ends = Vec::new();
    while world.failures.is_empty() && world.now() < began + CALM_MICROS_MAX {
        if world.now() >= publish_at {
            publish_at = world.now() + world.seed.below(1_000_000);
            let device = world.seed.below(PUBLISHERS_COUNT as u64);
            world.publish(device as usize);
        }
        match sim.nodes {
            1 => world.run_all_once(ROUND_MICROS),
            _ => several_nodes::step(world, 100, true),
        }
        if has_new_bundle(world, &mut ends) && world.now() > began + CALM_MICROS_MIN {
            return world.counts.add("storms during a round of cleaning");
        }
    }
}

/// Whether a log of the first running node has grown beyond `ends` by a bundle.
fn has_new_bundle(world: &World, ends: &mut Vec<u64>) -> bool {
    let Some(node) = world.hosts.iter().find_map(|host| host.node.as_ref()) else { return false };
    ends.resize(node.route.partitions().into(), 0);
    node.route.all_partitions().zip(ends).any(|(partition, end)| {
        let next = node.reader.bounds(partition.group()).map_or(0, |(_, next)| next.get());
        if next <= *end {
            return false;
        }
        *end = next;
        let last = node.reader.read(partition.group(), Offset::new(next - 1), 1).unwrap_or_default();
        last.iter()
            .flat_map(|entry| records(&entry.payload))
            .any(|record| record.extension == Extension::BUNDLE)
    })
}
