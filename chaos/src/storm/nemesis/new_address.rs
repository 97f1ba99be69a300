//! One node, or all, are killed and return at other addresses, with new seeds.

use std::io;
use std::time::Duration;

use holdfast_chaos_net::seed::Seed;

use super::super::context::StormContext;

pub(super) fn inject(context: &StormContext<'_>, seed: &mut Seed, duration: Duration) -> io::Result<()> {
    let (targets, text) = if seed.below(2) == 0 {
        (context.cluster.members(), "all nodes get new addresses".to_owned())
    } else {
        let target = context.random_node(seed);
        (vec![target], format!("node {} gets a new address", target + 1))
    };
    let span = context.begin_fault("new-address", (&targets, &[]), text);
    targets.iter().try_for_each(|target| context.kill(*target))?;
    context.cluster.change_addresses(&targets)?;
    context.sleep(duration / 4);
    targets.iter().try_for_each(|target| context.node(*target).start())?;
    context.end_fault(span);
    Ok(())
}
