//! Numbers for the records of connections that publish on several paths.

use holdfast_node_base::message::{Awaits, Order, PathMasks};
use holdfast_node_context::environment::Environment;
use holdfast_node_session::{Inbound, UsedPath};

/// One counter for all connections of a worker.
#[derive(Debug, Default)]
pub(crate) struct Numbering {
    last: u64,
    /// Monotonic time of the input, seconds.
    second: u32,
}

impl Numbering {
    /// Takes over the time.
    #[inline]
    pub(crate) fn update(&mut self, env: &Environment) {
        self.second = env.second();
    }

    /// The order of the next message of a connection, and the paths that it depends on.
    #[inline]
    pub(crate) fn next(&mut self, inbound: &mut Inbound, path: UsedPath) -> (Order, PathMasks) {
        let awaits = inbound.paths.note(path, inbound.has_unacknowledged(), self.second);
        // The will of its last connection may wait in a backlog, however old it is. Only a numbered record waits behind it.
        match awaits.or(inbound.has_will.then_some(Awaits::Nothing)) {
            Some(awaits) => {
                self.last += 1;
                (Order::new(self.last, awaits), inbound.paths.masks(matches!(path, UsedPath::Log(_))))
            }
            None => Default::default(),
        }
    }
}
