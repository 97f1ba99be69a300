//! If the health says that any one node may fail, the cluster serves all its clients without any one.
//!
//! The operator drains some nodes first, so that the health has something to consider.

use holdfast_chaos_checkers::history::EventKind;
use serde_json::{Value, json};

use crate::sim::crossings::actions::Actions;
use crate::sim::crossings::commands::Command;
use crate::sim::crossings::questions::{get, publish_for, run_until, serving_hosts, wait};
use crate::sim::operator::find_misplaced;
use crate::sim::several_nodes::wait_until_quiet;
use crate::sim::world::World;

/// Time that the others have to take the place of a node, in microseconds. It has room for three leases.
const FAILOVER_MICROS: u64 = 20_000_000;
/// Time for which the devices publish, in microseconds.
const TRAFFIC_MICROS: u64 = 600_000;

pub(super) fn run(world: &mut World, actions: &mut Actions) {
    let mut others = serving_hosts(world);
    let mut drained = Vec::new();
    for _ in 0..actions.seed.below(others.len() as u64) {
        let host = others.swap_remove(actions.seed.below(others.len() as u64) as usize);
        drained.push(host);
        world.counts.add("drains through the API");
        actions.commands.push(drain("POST", host, json!({})));
    }
    actions.finish(world, "the drains");
    wait_until_quiet(world, "after the drains");
    let promise = get(world, "health").map(|health| health["detail"].to_string()).unwrap_or_default();
    if promise.contains("Any ") {
        world.counts.add("promises of a spare node that were judged");
        let members = [&others[..], &drained[..]].concat();
        let victim = members[actions.seed.below(members.len() as u64) as usize];
        if !serves_without(world, victim) {
            let numbers: Vec<usize> = drained.iter().map(|host| host + 1).collect();
            let witness = format!(
                "the health said {promise}, but not without node {}; drained: {numbers:?}",
                victim + 1
            );
            world.recorder.ledger.untruths.push(witness);
        }
    }
    for host in drained {
        actions.commands.push(drain("DELETE", host, Value::Null));
    }
    actions.finish(world, "the end of the drains");
    wait(world, "the placement after the drains", |world| find_misplaced(world).is_none());
    wait_until_quiet(world, "after the end of the drains");
}

/// Kills a node, and starts it again when the clients are served without it, or have waited in vain.
fn serves_without(world: &mut World, victim: usize) -> bool {
    world.recorder.record(EventKind::Struck(format!("node {} fails", victim + 1)));
    world.crash(victim);
    world.hosts[victim].start_at = u64::MAX;
    publish_for(world, TRAFFIC_MICROS);
    let serves = run_until(world, FAILOVER_MICROS, |world| world.is_idle());
    world.hosts[victim].start_at = world.now();
    serves
}

fn drain(method: &'static str, host: usize, body: Value) -> Command {
    Command::action(method, format!("cluster/nodes/{}/drain", host + 1), body).unasked().repeated()
}
