//! Waits, traffic and questions of the operator while there are no faults.

use serde_json::Value;
use tokio::sync::oneshot::{self, error::TryRecvError};

use crate::sim::exchange::{ApiRequest, ApiResponse, Exchange};
use crate::sim::node::Node;
use crate::sim::several_nodes;
use crate::sim::world::World;

/// Longest wait for changes and answers, in microseconds.
const WAIT_MICROS_MAX: u64 = 60_000_000;
/// Longest step, in microseconds.
const QUIET_STEP_MICROS_MAX: u64 = 100;
/// Pause between two requests of a wait, in microseconds.
const POLL_MICROS: u64 = 300_000;
/// Longest step of some traffic, in microseconds.
const TRAFFIC_STEP_MICROS_MAX: u64 = 300;
/// One step in this many publishes a message.
const PUBLISH_EVERY: u64 = 60;

/// Runs steps until something has happened, for at most this time. Returns whether it has.
pub(super) fn run_until(
    world: &mut World,
    micros: u64,
    mut has_happened: impl FnMut(&mut World) -> bool,
) -> bool {
    let until = world.now() + micros;
    while world.failures.is_empty() && world.now() <= until {
        if has_happened(world) {
            return true;
        }
        several_nodes::step(world, QUIET_STEP_MICROS_MAX, true);
    }
    false
}

/// Runs steps until something has happened that has to.
pub(super) fn wait(world: &mut World, what: &str, has_happened: impl FnMut(&mut World) -> bool) {
    if !run_until(world, WAIT_MICROS_MAX, has_happened) && world.failures.is_empty() {
        world.failures.push(format!("heals: waited in vain for {what}"));
    }
}

/// Lets the publishers work for this many microseconds.
pub(super) fn publish_for(world: &mut World, micros: u64) {
    let until = world.now() + micros;
    while world.now() < until && world.failures.is_empty() {
        step_with_traffic(world);
    }
}

pub(super) fn step_with_traffic(world: &mut World) {
    if world.seed.below(PUBLISH_EVERY) == 0 {
        let publishers = world.clients.iter().take_while(|client| client.role.publisher().is_some()).count();
        let publisher = world.seed.below(publishers as u64) as usize;
        world.publish(publisher);
    }
    several_nodes::step(world, TRAFFIC_STEP_MICROS_MAX, true);
}

/// The indexes of the nodes that run and have a lease.
pub(super) fn serving_hosts(world: &World) -> Vec<usize> {
    (0..world.hosts.len())
        .filter(|at| world.hosts[*at].is_running() && world.hosts[*at].is_serving())
        .collect()
}

fn any_serving_node(world: &mut World) -> Option<&Node> {
    let hosts = serving_hosts(world);
    let host = *hosts.get(world.seed.below(hosts.len() as u64) as usize)?;
    world.hosts[host].node.as_ref()
}

/// The body of the first response with 200 that any node gives. `None`: the simulation has failed.
pub(super) fn respond(world: &mut World, request: &ApiRequest) -> Option<Value> {
    respond_well(world, request, |_| true)
}

pub(super) fn get(world: &mut World, path: &str) -> Option<Value> {
    get_until(world, path, |_| true)
}

/// The same for the first body that is good.
pub(super) fn get_until(world: &mut World, path: &str, is_good: impl Fn(&Value) -> bool) -> Option<Value> {
    respond_well(world, &ApiRequest::new("GET", path), is_good)
}

fn respond_well(world: &mut World, request: &ApiRequest, is_good: impl Fn(&Value) -> bool) -> Option<Value> {
    let mut open: Option<Exchange> = None;
    let mut ask_at = 0;
    let mut last = ApiResponse::default();
    let is_answered = run_until(world, WAIT_MICROS_MAX, |world| {
        if open.is_none() && world.now() >= ask_at {
            open = any_serving_node(world).map(|node| node.request(request.clone()));
        }
        let Some(ended) = open.take_if(|open| open.has_ended()) else { return false };
        ask_at = world.now() + POLL_MICROS;
        last = ended.response();
        tracing::debug!("{request}: {} {}", last.status, last.text());
        last.status == 200 && is_good(&last.json())
    });
    if !is_answered && world.failures.is_empty() {
        world.failures.push(format!("heals: {request} still gets {} {}", last.status, last.text()));
    }
    is_answered.then(|| last.json())
}

/// Lets `ask` ask any node that serves, and another one if the reply is dropped. `None`: the simulation has failed.
pub(super) fn answer<T>(world: &mut World, what: &str, ask: impl Fn(&Node, oneshot::Sender<T>)) -> Option<T> {
    let mut receiver = oneshot::channel().1;
    let mut answer = None;
    wait(world, what, |world| {
        match receiver.try_recv() {
            Ok(value) => answer = Some(value),
            Err(TryRecvError::Empty) => {}
            Err(TryRecvError::Closed) => {
                let reply;
                (reply, receiver) = oneshot::channel();
                if let Some(node) = any_serving_node(world) {
                    ask(node, reply);
                }
            }
        }
        answer.is_some()
    });
    answer
}
