//! Two nodes of at least five are killed together. Groups with a replica on both stop, and the others go on.

use std::io;
use std::time::Duration;

use holdfast_chaos_net::seed::Seed;

use super::super::context::StormContext;

pub(super) fn inject(context: &StormContext<'_>, seed: &mut Seed, duration: Duration) -> io::Result<()> {
    let first = context.random_node(seed);
    let others = context.other_members(&[first]);
    let second = others[seed.below(others.len() as u64) as usize];
    let text = format!("nodes {} and {} are killed", first + 1, second + 1);
    let span = context.begin_fault("two-down", (&[first, second], &[]), text);
    context.kill(first)?;
    context.kill(second)?;
    context.sleep(duration);
    context.node(first).start()?;
    context.node(second).start()?;
    context.end_fault(span);
    Ok(())
}
