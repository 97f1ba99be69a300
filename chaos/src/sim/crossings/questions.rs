//! Waits and questions of the operator while there are no faults.

use tokio::sync::oneshot::{self, error::TryRecvError};

use super::changes::any_serving_node;
use crate::sim::node::Node;
use crate::sim::several_nodes;
use crate::sim::world::World;

/// Longest wait for changes and answers, in microseconds.
const WAIT_MICROS_MAX: u64 = 60_000_000;
/// Longest step, in microseconds.
const QUIET_STEP_MICROS_MAX: u64 = 100;

/// Runs steps until something has happened.
pub(super) fn wait(world: &mut World, what: &str, mut has_happened: impl FnMut(&mut World) -> bool) {
    let until = world.now() + WAIT_MICROS_MAX;
    while world.failures.is_empty() && !has_happened(world) {
        several_nodes::step(world, QUIET_STEP_MICROS_MAX, true);
        if world.now() > until {
            world.failures.push(format!("heals: waited in vain for {what}"));
        }
    }
}

/// Lets `ask` ask any node that serves, and another one if the reply is dropped. `None`: the simulation has failed.
pub(super) fn answer<T>(world: &mut World, what: &str, ask: impl Fn(&Node, oneshot::Sender<T>)) -> Option<T> {
    let mut receiver = oneshot::channel().1;
    let mut answer = None;
    wait(world, what, |world| {
        world.hosts.iter_mut().filter_map(|host| host.node.as_mut()).for_each(Node::history_turn);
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
