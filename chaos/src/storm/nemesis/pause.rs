//! SIGSTOP: a node is frozen, keeps its sockets open, and resumes later.

use std::io;
use std::time::Duration;

use holdfast_chaos_net::seed::Seed;

use super::super::context::StormContext;

pub(super) fn inject(context: &StormContext<'_>, seed: &mut Seed, duration: Duration) -> io::Result<()> {
    let target = context.random_node(seed);
    let span = context.begin_fault("pause", (&[target], &[]), format!("node {} is frozen", target + 1));
    context.node(target).pause()?;
    context.sleep(duration);
    context.node(target).resume()?;
    context.end_fault(span);
    Ok(())
}
