//! The syncs of one node hang, while its other threads go on.

use std::io;
use std::time::Duration;

use holdfast_chaos_net::seed::Seed;

use super::super::context::StormContext;

/// Longer than the default lease.
const STALL_MIN: Duration = Duration::from_secs(8);
/// Shorter than the default of `storage.stall_timeout`, which would end the node.
const STALL_MAX: Duration = Duration::from_secs(30);

pub(super) fn inject(context: &StormContext<'_>, seed: &mut Seed, duration: Duration) -> io::Result<()> {
    let target = context.random_node(seed);
    let Some(faults) = context.node(target).faults() else { return Ok(()) };
    let span =
        context.begin_fault("disk-stall", (&[target], &[]), format!("syncs of node {} hang", target + 1));
    faults.set_sync_micros(u32::MAX)?;
    context.sleep(duration.clamp(STALL_MIN, STALL_MAX));
    faults.set_sync_micros(0)?;
    context.end_fault(span);
    Ok(())
}
