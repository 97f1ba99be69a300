//! Slow syncs on one node or on all.

use std::io;
use std::time::Duration;

use holdfast_chaos_net::seed::Seed;

use super::super::context::{StormContext, random_duration};

pub(super) fn inject(context: &StormContext<'_>, seed: &mut Seed, duration: Duration) -> io::Result<()> {
    let all = seed.below(3) == 0;
    let targets = if all { context.other_members(&[]) } else { vec![context.random_node(seed)] };
    // Syncs of a single node may be much slower than those of all.
    let wait = if all { random_duration(seed, 5, 60) } else { random_duration(seed, 20, 1500) };
    let whose = if all { "all nodes".to_owned() } else { format!("node {}", targets[0] + 1) };
    let span =
        context.begin_fault("disk-slow", (&targets, &[]), format!("syncs of {whose} take {wait:?} longer"));
    let set = |micros: u32| {
        targets
            .iter()
            .filter_map(|node| context.node(*node).faults())
            .try_for_each(|faults| faults.set_sync_micros(micros))
    };
    set(wait.as_micros() as u32)?;
    context.sleep(duration);
    set(0)?;
    context.end_fault(span);
    Ok(())
}
