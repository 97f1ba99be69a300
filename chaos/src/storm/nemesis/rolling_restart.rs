//! Each node in turn is stopped gracefully and started again.

use std::io;
use std::time::{Duration, Instant};

use holdfast_chaos_net::seed::Seed;

use super::super::context::{StormContext, random_duration};

/// Time that a node has to stop gracefully.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) fn inject(context: &StormContext<'_>, seed: &mut Seed, duration: Duration) -> io::Result<()> {
    let first = context.random_node(seed);
    let mut nodes = context.cluster.members();
    let at = nodes.iter().position(|node| *node == first).unwrap_or_default();
    nodes.rotate_left(at);
    for target in nodes.iter().copied() {
        let node = context.node(target);
        let words = format!("node {} is stopped and started", target + 1);
        let span = context.begin_fault("rolling-restart", (&[target], &[]), words);
        let stopped = node.stop(STOP_TIMEOUT);
        context.sleep(random_duration(seed, 0, 500));
        node.start()?;
        context.end_fault(span);
        stopped.map_err(|error| io::Error::other(format!("node {}: {error}", target + 1)))?;
        let until = Instant::now() + context.recovery_timeout;
        while !context.is_aborted() && node.is_member() && !node.is_serving() && Instant::now() < until {
            context.sleep(Duration::from_millis(50));
        }
        context.sleep((duration / nodes.len() as u32).min(Duration::from_secs(1)));
    }
    Ok(())
}
