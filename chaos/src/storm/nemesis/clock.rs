//! The wall clock of one node jumps several times, or those of all nodes do. They are set right at the end.
//!
//! The error may be days, and no session may end because of it. But a second fault may stop all nodes, and their clocks
//! measure that time. Then the error of most clocks is limited to minutes, which no session of the test notices.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_chaos_net::seed::Seed;

use super::super::context::StormContext;

/// Largest errors in milliseconds.
const DAYS: u64 = 3 * 86_400_000;
const MINUTES: u64 = 600_000;
/// Time for the cluster to record the last jump, before the next round may stop all nodes.
const RECORDING: Duration = Duration::from_secs(5);

pub(super) fn inject(context: &StormContext<'_>, seed: &mut Seed, duration: Duration) -> io::Result<()> {
    let target = context.random_node(seed);
    let is_minority = context.cluster.founders() > 2 && seed.below(2) == 0;
    let (targets, whose) = if is_minority {
        (vec![target], format!("node {}", target + 1))
    } else {
        (context.cluster.members(), "every node".to_owned())
    };
    let set_clocks = |ms| {
        targets.iter().try_for_each(|node| {
            context.node(*node).faults().ok_or(io::ErrorKind::Unsupported)?.set_clock(ms)
        })
    };
    let is_single_fault = context.is_single_fault.load(Ordering::Relaxed);
    let most = if is_minority || is_single_fault { DAYS } else { MINUTES };
    let jumps = 1 + seed.below(3) as u32;
    for jump in 0..jumps {
        // The first error is large. After it, small errors are as likely as large ones.
        let most = if jump == 0 { most } else { most >> seed.below(20) };
        let size = 1 + seed.below(most);
        let (ms, how) = if seed.below(2) == 0 { (size as i64, "ahead") } else { (-(size as i64), "behind") };
        let words = format!("the clock of {whose} is {:.1} s {how}", size as f64 / 1000.0);
        let span = context.begin_fault("clock", (&targets, &[]), words);
        set_clocks(ms)?;
        context.sleep(duration / jumps);
        context.end_fault(span);
    }
    set_clocks(0)?;
    if is_single_fault && !is_minority {
        context.sleep(RECORDING);
    }
    Ok(())
}
