//! A full disk: the file system reports no free space, or writes fail halfway.

use std::io;
use std::time::Duration;

use holdfast_chaos_checkers::history::EventKind;
use holdfast_chaos_net::seed::Seed;

use super::super::context::StormContext;

pub(super) fn inject(context: &StormContext<'_>, seed: &mut Seed, duration: Duration) -> io::Result<()> {
    let target = context.random_node(seed);
    let node = context.node(target);
    let Some(faults) = node.faults() else { return Err(io::ErrorKind::Unsupported.into()) };
    if seed.below(2) == 0 {
        let words = format!("the disk of node {} is full", target + 1);
        let span = context.begin_fault("disk-full", (&[target], &[]), words);
        context.record(EventKind::Room(false));
        faults.report_disk_full(true)?;
        context.sleep(duration);
        faults.report_disk_full(false)?;
        context.record(EventKind::Room(true));
        context.end_fault(span);
        return Ok(());
    }
    let words = format!("writes of node {} fail because its disk is full", target + 1);
    let span = context.begin_fault("disk-full", (&[target], &[]), words);
    // A node must end after a failed write.
    node.expect_exit(true);
    faults.fail_writes(true)?;
    context.sleep(duration);
    faults.fail_writes(false)?;
    if node.is_up() {
        // The node may still be ending after a write that failed at the last moment.
        node.kill()?;
        node.start()?;
    }
    node.expect_exit(false);
    context.end_fault(span);
    Ok(())
}
