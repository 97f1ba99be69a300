//! SIGKILL: a node is killed, sometimes again while it recovers, and started again. With more than three nodes,
//! it sometimes stays down until the others have replaced it.

use std::io;
use std::time::{Duration, Instant};

use holdfast_chaos_net::seed::Seed;

use super::super::context::{StormContext, random_duration};

/// Longest time that a node stays down to be replaced. Other faults may prevent that.
const REPLACEMENT_WAIT: Duration = Duration::from_secs(25);
/// Pause between two looks at its votes.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) fn inject(context: &StormContext<'_>, seed: &mut Seed, duration: Duration) -> io::Result<()> {
    let target = context.random_node(seed);
    let span = context.begin_fault("kill", (&[target], &[]), format!("node {} is killed", target + 1));
    context.kill(target)?;
    // Half of the nodes start again at once, so that other faults hit their start.
    let at_once = seed.below(2) == 0;
    context.sleep(if at_once { random_duration(seed, 0, 300) } else { duration });
    // Only the nodes that a storm starts have a short `cluster.replace_after`.
    if !at_once && context.cluster.founders() > 3 && context.cluster.directory().is_some() {
        wait_for_replacement(context, target);
    }
    let again = if seed.below(3) == 0 { 1 + seed.below(3) } else { 0 };
    for _ in 0..again {
        context.node(target).start()?;
        context.sleep(random_duration(seed, 0, 400));
        context.kill(target)?;
    }
    context.node(target).start()?;
    context.end_fault(span);
    Ok(())
}

/// Waits until the node votes at most in the meta group, or another fault has started it.
fn wait_for_replacement(context: &StormContext<'_>, target: usize) {
    let (node, until) = (context.node(target), Instant::now() + REPLACEMENT_WAIT);
    while Instant::now() < until && !context.is_aborted() && !node.is_up() {
        let view = context.view_of_other(target);
        if view.is_some_and(|view| view.nodes.iter().any(|one| Some(one.id) == node.id() && one.votes <= 1)) {
            let text = format!("node {} is replaced", target + 1);
            return context.end_fault(context.begin_fault("kill", (&[target], &[]), text));
        }
        context.sleep(POLL_INTERVAL);
    }
}
