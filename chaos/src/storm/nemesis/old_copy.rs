//! A node is started from an old copy of its data directory. It has to exit, and to serve again with the current one.

use std::io;
use std::time::Duration;

use holdfast_chaos_net::seed::Seed;

use super::super::context::StormContext;

/// Exit code of a node whose directory is refused.
const REFUSED: i32 = 2;

pub(super) fn inject(context: &StormContext<'_>, seed: &mut Seed, duration: Duration) -> io::Result<()> {
    let target = context.random_node(seed);
    let node = context.node(target);
    let span =
        context.begin_fault("old-copy", (&[target], &[]), format!("node {} is rolled back", target + 1));
    context.kill(target)?;
    node.copy_data()?;
    context.cluster.start_all(context.recovery_timeout)?;
    context.sleep(duration);
    context.kill(target)?;
    // The others have to remember the later state over a restart of their own.
    if seed.below(2) == 0 {
        for other in context.other_members(&[target]) {
            context.kill(other)?;
            context.node(other).start()?;
        }
    }
    let code = node.run_on_copy(context.recovery_timeout)?;
    if code != Some(REFUSED) {
        let log = node.log_tail();
        return Err(io::Error::other(format!("the old copy of node {} was not refused:\n{log}", target + 1)));
    }
    node.start()?;
    context.end_fault(span);
    Ok(())
}
