//! Course of a simulation in which features meet each other, and an operator acts under traffic.
//!
//! ```text
//! set up access -> connect -> storm -> (calm, until a log is cleaned) -> storm -> heal -> rounds of truth -> probe each node -> read retained
//! -> (back up -> lose the site -> restore)
//! ```
//! Its oracles are [`books_balance`], [`heals`], [`retained_state`], [`unwanted`], [`planned_move`] and [`truth`].

pub(super) mod lost_site;
mod truth;
mod heals;
mod retained_state;
mod unwanted;
mod planned_move;
mod books_balance;
mod recipient;
mod habits;
mod actions;
mod permissions;
mod integration;
mod giving_up;
mod retries;
mod refusal_letters;
mod commands;
mod questions;
mod stops;
#[cfg(test)]
mod tests;

use super::client::{Client, Role};
use super::faults::FaultRates;
use super::features::{Feature, Features, PROBE, PROBE_TOPICS};
use super::host::Presence;
use super::ledger::Ledger;
use super::node_files::NodeFiles;
use super::operator::Operator;
use super::rot::Rot;
use super::several_nodes::{self, wait_until_quiet};
use super::targeted_faults::TargetedFaults;
use super::webhook::Webhook;
use super::world::World;
use super::{Sim, forgotten, one_node};
use actions::Actions;
use holdfast_chaos_checkers::check::Violation;
use holdfast_chaos_checkers::history::{EventKind, History};
use questions::wait;

/// Promises whose checkers know no withdrawn permissions, dead letters or delays. [`books_balance`] replaces the first three,
/// and [`retained_state`] the next three, which take one publisher for each topic.
pub(super) const NOT_JUDGED: [&str; 9] = [
    "acked_is_delivered",
    "shared_loses_none",
    "will_once",
    "retained_converges",
    "retained_never_goes_back",
    "retained_before_live",
    "order_per_publisher",
    "order_per_connection",
    "shared_key_order",
];
/// A single node gets this many steps for each of `--steps`, and faults in one of them. Its steps do less than in other scenarios.
const STEPS_OF_ONE_NODE: u32 = 5;
/// Times that a node is tried. It may need some seconds to see that its disk has room again.
const PROBES_MAX: usize = 5;

/// The violations that the oracles of this scenario find.
pub(super) fn check(history: &History, ledger: &Ledger) -> Vec<Violation> {
    let oracles = [
        ("heals", heals::check(history, ledger)),
        ("books_balance", books_balance::check(history, ledger)),
        ("retained_state", retained_state::check(history, ledger)),
        ("unwanted", unwanted::check(history)),
        ("planned_move", planned_move::check(history, ledger)),
        ("truth", ledger.untruths.clone()),
    ];
    let named = |(promise, findings): (_, Vec<_>)| {
        findings.into_iter().map(move |witness| Violation { promise, witness })
    };
    oracles.into_iter().flat_map(named).collect()
}

pub(super) fn run(world: &mut World, sim: &Sim) {
    let features = Features::draw(sim);
    features.names().for_each(|name| world.counts.add(name));
    complete_nodes(world, &features);
    let mut actions = Actions::set_up(world, sim, &features);
    world.clients.iter_mut().for_each(|client| client.retired = comes_last(client));
    several_nodes::connect_clients(world, sim);
    world.recorder.ledger.began = world.recorder.at();
    world.recorder.ledger.has_small_disk = features.has(Feature::SmallDisk);
    habits::begin_storm(world, &features);
    let mut storm = Storm::draw(world, sim);
    actions.commands.is_stormy = true;
    storm.run_half(world, &mut actions);
    if features.has_short_history() {
        actions.stops.finish(world);
        forgotten::wait_for_bundle(world, sim);
    }
    storm.run_half(world, &mut actions);
    if world.failures.is_empty() {
        heal(world, sim, &mut actions);
        probe_nodes(world);
        truth::wait_for_integration(world, &features);
        habits::read_retained(world);
    }
    if features.has(Feature::TopicRules) || features.controls_access() {
        refusal_letters::read_owed(world);
    }
}

/// Gives the nodes their admin API and their runner, and the integration its target.
fn complete_nodes(world: &mut World, features: &Features) {
    for host in &mut world.hosts {
        // Tight retention is below the least value of the setting.
        let age = host.config.limits.age.as_secs().max(60);
        host.config.files = Some(NodeFiles::new(&format!("retention.age = \"{age}s\"")));
    }
    if features.has(Feature::Integration) {
        let refuses = !features.has(Feature::IntegrationDrops);
        world.webhook = Some(Webhook::new(&world.hosts[0].environment.targets, world.seed.branch(), refuses));
    }
}

/// The faults and the traffic of the other scenarios.
struct Storm {
    steps: u32,
    faults: Faults,
    /// One step in this many publishes messages.
    publish_every: u64,
    step_micros_max: u64,
}

enum Faults {
    OfOneNode(one_node::FaultRates),
    OfCluster { rates: FaultRates, rot: Rot, targeted: TargetedFaults, operator: Operator },
}

impl Storm {
    fn draw(world: &mut World, sim: &Sim) -> Self {
        let (steps, faults) = if sim.nodes == 1 {
            (STEPS_OF_ONE_NODE * sim.steps, Faults::OfOneNode(one_node::FaultRates::draw(world)))
        } else {
            let faults = Faults::OfCluster {
                rates: FaultRates::draw(world, sim.steps),
                rot: Rot::draw(sim),
                targeted: TargetedFaults::draw(sim),
                operator: Operator::draw(sim),
            };
            (sim.steps, faults)
        };
        let publish_every = [10, 25, 60][world.seed.below(3) as usize];
        let step_micros_max = [300, 1_000, 3_000][world.seed.below(3) as usize];
        Self { steps, faults, publish_every, step_micros_max }
    }

    fn run_half(&mut self, world: &mut World, actions: &mut Actions) {
        let publishers = world.clients.iter().take_while(|client| client.role.publisher().is_some()).count();
        for step in 0..self.steps / 2 {
            if !world.failures.is_empty() {
                return;
            }
            match &mut self.faults {
                Faults::OfOneNode(rates) if step.is_multiple_of(STEPS_OF_ONE_NODE) => {
                    one_node::inject(world, rates)
                }
                Faults::OfOneNode(_) => {}
                Faults::OfCluster { rates, rot, targeted, operator } => {
                    rates.inject(world);
                    rot.inject(world, self.steps);
                    targeted.inject(world, self.steps.into());
                    operator.inject(world, self.steps.into());
                }
            }
            actions.inject(world, self.steps.into());
            world.inject_reshape(self.steps.into());
            if world.seed.below(self.publish_every) == 0 {
                let publisher = world.seed.below(publishers as u64) as usize;
                for _ in 0..=world.seed.below(3) {
                    world.publish(publisher);
                }
            }
            several_nodes::step(world, self.step_micros_max, false);
        }
    }
}

/// Ends all faults and actions, and lets all consumers read.
fn heal(world: &mut World, sim: &Sim, actions: &mut Actions) {
    world.recorder.record(EventKind::Weather("calm"));
    actions.stops.finish(world);
    actions.commands.is_stormy = false;
    world.heal();
    habits::end_storm(world);
    world.recorder.ledger.is_calm = true;
    if sim.nodes > 1 {
        world.read_disks();
        several_nodes::wait_for_placement(world, Operator::draw(sim));
    }
    actions.finish(world, "the last commands of the storm");
    actions.undo_all();
    actions.finish(world, "the return of all permissions");
    for client in 0..world.clients.len() {
        let Role::Consumer(consumer) = &world.clients[client].role else { continue };
        // A member that hangs is restarted. The others have to go on as they are.
        if consumer.hangs {
            world.disconnect(client, true, true);
        }
        world.clients[client].retired = false;
    }
    wait_until_quiet(world, "after the faults");
    actions.giving_up.end(world);
    let features = Features::draw(sim);
    truth::run(world, &features, actions);
    if sim.nodes > 1 && features.has(Feature::PlannedMove) {
        planned_move::run(world);
    }
    world.end_delayed_wills();
    habits::switch_off_devices(world);
}

/// Publishes through each node that is left, until all have accepted their messages.
fn probe_nodes(world: &mut World) {
    let mut probes = Vec::new();
    for (at, client) in world.clients.iter_mut().enumerate().filter(|(_, client)| is_probe(client)) {
        if client.only_node.is_some_and(|host| world.hosts[host].presence != Presence::Lost) {
            client.retired = false;
            probes.push(at);
            let index = world.recorder.history.publishers.iter().position(|facts| facts.name == client.name);
            world.recorder.ledger.probes.extend(index.map(|index| index as u16));
        }
    }
    wait(world, "a connection to each node", |world| probes.iter().all(|at| world.clients[*at].is_online()));
    for _ in 0..PROBES_MAX {
        for _ in PROBE_TOPICS {
            for probe in &probes {
                world.publish(*probe);
            }
        }
        wait_until_quiet(world, "after the probes");
        if heals::refusing_nodes(&world.recorder.history, &world.recorder.ledger).is_empty() {
            return;
        }
    }
}

/// Whether a client connects only after the faults.
fn comes_last(client: &Client) -> bool {
    is_probe(client) || matches!(client.role, Role::Reader { .. })
}

fn is_probe(client: &Client) -> bool {
    client.name.starts_with(PROBE)
}
