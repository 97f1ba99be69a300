//! What the API says agrees with what then happens.
//!
//! After the faults, a seed draws some rounds. In each, receivers leave, devices publish and the operator acts. When all is quiet
//! the API is asked, and then the receivers return. Nothing fails meanwhile, so each message has to arrive once.

mod spare_node;
mod statements;
mod arrivals;

use holdfast_chaos_checkers::history::EventKind;
use serde_json::json;

use super::actions::Actions;
use super::questions::{get_until, publish_for};
use super::{integration, retries};
use crate::sim::client::Role;
use crate::sim::consumer::{INTEGRATION, Lifetime};
use crate::sim::features::{COLLECTOR, Feature, Features, packet_bytes_max};
use crate::sim::several_nodes::wait_until_quiet;
use crate::sim::world::World;
use arrivals::Round;

/// Rounds of one seed, at most.
const ROUNDS_MAX: u64 = 2;
/// Time for which the devices publish, in microseconds.
const TRAFFIC_MICROS: u64 = 600_000;

/// All is quiet before and after it. Its findings go into the ledger.
pub(super) fn run(world: &mut World, features: &Features, actions: &mut Actions) {
    for _ in 0..=actions.seed.below(ROUNDS_MAX) {
        wait_for_integration(world, features);
        if world.failures.is_empty() {
            run_round(world, features, actions);
        }
    }
    if world.hosts.len() > 1 && features.has(Feature::Drains) && world.failures.is_empty() {
        spare_node::run(world, actions);
    }
}

/// Waits until the integration, if there is one, has sent its backlog. It may have to wait for the end of a lease.
pub(super) fn wait_for_integration(world: &mut World, features: &Features) {
    if features.has(Feature::Integration) {
        let path = format!("{}/status", integration::PATH);
        get_until(world, &path, |status| status["state"] == "running" && status["lag"]["messages"] == 0);
        wait_until_quiet(world, "after the backlog of the integration");
    }
}

fn run_round(world: &mut World, features: &Features, actions: &mut Actions) {
    let mut absent = countable_receivers(world);
    absent.retain(|_| actions.seed.below(2) == 0);
    world.recorder.record(EventKind::Struck(format!("{absent:?} leave")));
    set_absent(world, actions, &absent, true);
    let began = world.recorder.at();
    publish_for(world, TRAFFIC_MICROS);
    for share in &actions.shares {
        if features.has(Feature::Shares) && actions.seed.below(4) > 0 {
            retries::retry(world, share, &mut actions.seed, &mut actions.commands);
        }
    }
    actions.finish(world, "retries without faults");
    wait_until_quiet(world, "while receivers are away");
    let mut stated = Vec::new();
    for receiver in &absent {
        stated.extend(statements::ask(world, receiver, began, &mut actions.seed));
    }
    let returned = world.recorder.at();
    set_absent(world, actions, &absent, false);
    wait_until_quiet(world, "after the return of receivers");
    wait_for_integration(world, features);
    // An earlier round has cached the times of its messages.
    world.recorder.history.forget_times();
    let round = Round { history: &world.recorder.history, ledger: &world.recorder.ledger, began, returned };
    if round.is_disturbed() {
        return world.counts.add("rounds of truth that were disturbed");
    }
    let mut findings = round.find_repeats();
    findings.extend(stated.iter().filter_map(|statement| statement.judge(&round)));
    stated.iter().for_each(|statement| world.counts.add(statement.kind()));
    world.recorder.ledger.untruths.extend(findings);
}

/// The subscribers, shares and integrations that keep all their messages while they are away, and then get all.
fn countable_receivers(world: &World) -> Vec<String> {
    let mut receivers = Vec::new();
    let mut uncountable = Vec::new();
    for client in &world.clients {
        let Role::Consumer(consumer) = &client.role else { continue };
        let is_countable = consumer.lifetime == Lifetime::Durable
            && packet_bytes_max(&client.name).is_none()
            && !client.name.starts_with(COLLECTOR);
        let list = if is_countable { &mut receivers } else { &mut uncountable };
        list.push(consumer.receiver().to_owned());
    }
    receivers.extend(world.webhook.as_ref().map(|_| INTEGRATION.to_owned()));
    receivers.retain(|receiver| !uncountable.contains(receiver));
    receivers.sort();
    receivers.dedup();
    receivers
}

fn set_absent(world: &mut World, actions: &mut Actions, receivers: &[String], is_absent: bool) {
    for at in 0..world.clients.len() {
        let Role::Consumer(consumer) = &world.clients[at].role else { continue };
        if receivers.iter().any(|receiver| receiver == consumer.receiver()) {
            world.clients[at].retired = is_absent;
            world.disconnect(at, true, true);
        }
    }
    if receivers.iter().any(|receiver| receiver == INTEGRATION) {
        let action = if is_absent { "pause" } else { "resume" };
        actions.commands.push(integration::action(action, json!({})).unasked().repeated());
        actions.finish(world, "the pause of the integration");
    }
    if is_absent {
        wait_until_quiet(world, "after receivers have left");
    }
}
