//! The orderly stop of a node. In a cluster the other nodes run on meanwhile, so it is a sequence of steps.
//!
//! ```text
//! hand over the leaders -> accept no more clients, and close the connections -> exit, with all writes kept
//! ```

use holdfast_chaos_checkers::history::EventKind;
use holdfast_node_channel::query::Query;
use tokio::sync::oneshot;

use crate::sim::world::World;

/// Longest time of each phase, and of the pause before the next start, in microseconds.
const PHASE_MICROS_MAX: u64 = 1_000_000;

#[derive(Default)]
pub(super) struct Stops {
    current: Option<Stop>,
}

struct Stop {
    host: usize,
    /// End of the phase, in microseconds.
    until: u64,
}

impl Stops {
    /// Begins to stop any node, unless one is stopping.
    pub(super) fn begin(&mut self, world: &mut World) {
        let host = world.seed.below(world.hosts.len() as u64) as usize;
        let Some(node) = world.hosts[host].node.as_ref().filter(|_| self.current.is_none()) else { return };
        world.counts.add("orderly stops");
        if world.hosts.len() == 1 {
            return world.stop();
        }
        node.ask(Query::HandOver { reply: oneshot::channel().0 });
        world.recorder.record(EventKind::Struck(format!("node {} hands over", host + 1)));
        self.current = Some(Stop { host, until: world.now() + world.seed.below(PHASE_MICROS_MAX) });
    }

    /// Begins the next phase if it is due.
    pub(super) fn advance(&mut self, world: &mut World) {
        let Some(stop) = self.current.as_mut().filter(|stop| world.now() >= stop.until) else { return };
        let host = &mut world.hosts[stop.host];
        match &host.node {
            Some(node) if !host.is_stopping => {
                node.stop_workers();
                host.is_stopping = true;
                stop.until = world.now() + world.seed.below(PHASE_MICROS_MAX);
            }
            _ => self.finish(world),
        }
    }

    /// Lets the node that is stopping exit now. Only that ends its hand-over.
    pub(super) fn finish(&mut self, world: &mut World) {
        let Some(Stop { host, .. }) =
            self.current.take().filter(|stop| world.hosts[stop.host].node.is_some())
        else {
            return;
        };
        world.counts.stops += 1;
        world.recorder.record(EventKind::Struck(format!("node {} exits", host + 1)));
        world.hosts[host].environment.disk.power_cut(usize::MAX);
        world.hosts[host].close(true);
        world.drop_sockets(host);
        world.hosts[host].start_at = world.now() + world.seed.below(PHASE_MICROS_MAX);
    }
}
