//! All nodes are frozen together, as when their host takes a snapshot. The clients keep running.

use std::io;
use std::time::Duration;

use holdfast_chaos_net::seed::Seed;

use super::super::context::StormContext;

pub(super) fn inject(context: &StormContext<'_>, _: &mut Seed, duration: Duration) -> io::Result<()> {
    let members = context.cluster.members();
    let span = context.begin_fault("pause-all", (&members, &[]), "all nodes are frozen".to_owned());
    let mut result = members.iter().try_for_each(|node| context.node(*node).pause());
    if result.is_ok() {
        context.sleep(duration);
    }
    // A hook that fails for one node must not leave the others frozen.
    for node in members {
        result = result.and(context.node(node).resume());
    }
    context.end_fault(span);
    result
}
