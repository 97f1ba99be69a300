//! What a shared subscription borrows of its worker.

use crate::worker::context::environment::Environment;
use crate::worker::order::LiveOrder;
use crate::worker::tail::Tails;

/// The parts of a worker that a dispatcher reads from.
pub(crate) struct ShareContext<'a> {
    pub(crate) env: &'a mut Environment,
    pub(crate) tails: &'a Tails,
    pub(crate) order: &'a mut LiveOrder,
}
