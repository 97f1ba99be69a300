//! What a shared subscription borrows of its worker.

use holdfast_node_backlog::LiveOrder;
use holdfast_node_context::environment::Environment;
use holdfast_node_tail::Tails;

/// The parts of a worker that a dispatcher reads from.
pub(crate) struct ShareContext<'a> {
    pub(crate) env: &'a mut Environment,
    pub(crate) tails: &'a Tails,
    pub(crate) order: &'a mut LiveOrder,
}
