//! The leader of a partition is killed or frozen, and then its next leader.

use std::io;
use std::time::{Duration, Instant};

use holdfast_chaos_net::seed::Seed;

use super::super::context::{StormContext, random_duration};

pub(super) fn inject(context: &StormContext<'_>, seed: &mut Seed, duration: Duration) -> io::Result<()> {
    let until = Instant::now() + duration;
    let choice = seed.bits();
    while Instant::now() < until && !context.is_aborted() {
        let Some((partition, target)) = leader(context, seed, choice) else {
            context.sleep(Duration::from_millis(50));
            continue;
        };
        let node = context.node(target);
        let pause = node.can_pause() && seed.below(2) == 0;
        let how = if pause { "frozen" } else { "killed" };
        let words = format!("node {}, which leads partition {partition}, is {how}", target + 1);
        let span = context.begin_fault("leader-hunt", (&[target], &[]), words);
        if pause {
            node.pause()?;
        } else {
            context.kill(target)?;
        }
        context.sleep(random_duration(seed, 500, 3000));
        if pause {
            node.resume()?;
        } else {
            node.start()?;
        }
        context.end_fault(span);
        context.sleep(random_duration(seed, 0, 1000));
    }
    Ok(())
}

/// The partition that `choice` selects, and its leader as a random node reports it.
fn leader(context: &StormContext<'_>, seed: &mut Seed, choice: u64) -> Option<(u16, usize)> {
    let view = context.node(context.random_node(seed)).view().ok()?;
    let partition = view.partitions.get(choice.checked_rem(view.partitions.len() as u64)? as usize)?;
    Some((partition.id, context.cluster.index_of(partition.leader?)?))
}
