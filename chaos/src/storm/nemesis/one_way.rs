//! A node does not receive from others, or others do not receive from it: all of them, or one.

use std::io;
use std::time::Duration;

use holdfast_chaos_checkers::history::EventKind;
use holdfast_chaos_net::proxy::{Rule, RuleId};
use holdfast_chaos_net::seed::Seed;

use super::super::context::StormContext;

pub(super) fn inject(context: &StormContext<'_>, seed: &mut Seed, duration: Duration) -> io::Result<()> {
    let proxy = context.proxy()?;
    let node = context.random_node(seed);
    let (all, deaf) = (seed.below(2) == 0, seed.below(2) == 0);
    let mut others = if all { context.all_other_nodes(&[node]) } else { context.other_members(&[node]) };
    if !all {
        others = vec![others[seed.below(others.len() as u64) as usize]];
    }
    let ways: Vec<_> =
        others.iter().map(|other| if deaf { (*other, node) } else { (node, *other) }).collect();
    let peers = if all { "the other nodes".to_owned() } else { format!("node {}", others[0] + 1) };
    let how = if deaf { "receives nothing from" } else { "cannot send to" };
    let span = context.begin_fault("one-way", (&[node], &ways), format!("node {} {how} {peers}", node + 1));
    let rules: Vec<RuleId> = ways.iter().map(|(from, to)| proxy.add_rule(*from, *to, Rule::CUT)).collect();
    if all {
        context.record(EventKind::Isolated(1 << node));
    }
    context.sleep(duration);
    if all {
        context.record(EventKind::Rejoined(1 << node));
    }
    rules.into_iter().for_each(|id| proxy.remove_rule(id));
    context.end_fault(span);
    Ok(())
}
