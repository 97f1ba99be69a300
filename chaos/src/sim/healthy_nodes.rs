//! Course of a simulation in which no node, link or disk fails. Devices publish and leave, and in one scenario subscribers too.

use super::Sim;
use super::one_node::disconnect_client;
use super::scenario::{PUBLISHERS_COUNT, Scenario};
use super::several_nodes::step;
use super::world::World;

/// Longest step, in microseconds.
const STEP_MICROS_MAX: u64 = 200;
/// One round of bursts in this many ends with the connection of a device.
const DEVICE_LEAVES_EVERY: u64 = 4;
/// One step in this many slows a link down, so that a will can overtake the messages on it.
const SLOW_LINK_EVERY: u64 = 1_000;
/// Delay of such a link, and the time for which it stays slow, in microseconds. Both are far below any timeout.
const DELAY_MICROS: u64 = 80_000;
const SLOW_MICROS: u64 = 200_000;

pub(super) fn run(world: &mut World, sim: &Sim) {
    let publish_every = [60, 150, 300][world.seed.below(3) as usize];
    let leave_every = [100, 400][world.seed.below(2) as usize];
    for _ in 0..sim.steps {
        if !world.failures.is_empty() {
            return;
        }
        if world.seed.below(publish_every) == 0 {
            // Bursts at the same moment cross each other in the logs.
            let first = world.seed.below(PUBLISHERS_COUNT as u64) as usize;
            for device in first..=first + world.seed.below(3) as usize {
                world.publish(device % PUBLISHERS_COUNT);
            }
            if world.seed.below(DEVICE_LEAVES_EVERY) == 0 {
                disconnect_client(world, first);
            }
        }
        if sim.scenario == Scenario::OrderReconnects && world.seed.below(leave_every) == 0 {
            let subscriber = world.seed.below((world.clients.len() - PUBLISHERS_COUNT) as u64) as usize;
            disconnect_client(world, PUBLISHERS_COUNT + subscriber);
        }
        if sim.scenario == Scenario::OrderReconnects {
            world.inject_reshape(sim.steps.into());
        }
        if let Some(network) = &world.network
            && world.seed.below(SLOW_LINK_EVERY) == 0
        {
            let nodes = u64::from(sim.nodes);
            let from = world.seed.below(nodes);
            let to = (from + 1 + world.seed.below(nodes - 1)) % nodes;
            network.slow_down((from as usize, to as usize), world.now() + SLOW_MICROS, (DELAY_MICROS, 0));
        }
        step(world, STEP_MICROS_MAX, false);
    }
}
