//! After the faults, a node hands its leaders over under traffic. No message comes twice for that.

use std::collections::HashSet;

use holdfast_chaos_checkers::history::{EventKind, History};

use super::books_balance::repeated;
use super::questions::publish_for;
use super::stops::Stops;
use crate::sim::ledger::Ledger;
use crate::sim::several_nodes::wait_until_quiet;
use crate::sim::world::World;

/// Time of the traffic, in microseconds. The leaders move after most of a second.
const TRAFFIC_MICROS: u64 = 1_500_000;

/// All is quiet before and after it.
pub(super) fn run(world: &mut World) {
    let began = world.recorder.at();
    let mut stops = Stops::default();
    stops.begin(world);
    publish_for(world, TRAFFIC_MICROS);
    wait_until_quiet(world, "after a hand-over");
    world.recorder.ledger.planned_move = began..world.recorder.at();
    stops.finish(world);
    wait_until_quiet(world, "after the restart that ends a hand-over");
}

pub(super) fn check(history: &History, ledger: &Ledger) -> Vec<String> {
    let mut findings = Vec::new();
    let repeated = repeated(history);
    let mut delivered = HashSet::new();
    for event in history.events.iter().filter(|event| ledger.planned_move.contains(&event.at)) {
        match &event.kind {
            // A reshape may restart nodes at any time. What a lost connection has not acknowledged comes again.
            EventKind::Closed { client, .. }
                if history.subscribers.iter().any(|facts| facts.name == *client) =>
            {
                break;
            }
            EventKind::Delivered { subscriber, message, .. } if !repeated.contains(message) => {
                let facts = &history.subscribers[usize::from(*subscriber)];
                let name = facts.group.as_ref().unwrap_or(&facts.name);
                if !delivered.insert((name, *message)) {
                    findings.push(format!(
                        "{} reached {name} twice in a planned move",
                        history.describe(*message)
                    ));
                }
            }
            _ => {}
        }
    }
    findings
}
