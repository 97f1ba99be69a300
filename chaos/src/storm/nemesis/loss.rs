//! Links of one node, or all links, lose, duplicate and reorder datagrams.

use std::io;
use std::time::Duration;

use holdfast_chaos_net::proxy::{Rule, RuleId};
use holdfast_chaos_net::seed::Seed;

use super::super::context::StormContext;

pub(super) fn inject(context: &StormContext<'_>, seed: &mut Seed, duration: Duration) -> io::Result<()> {
    let mut of = |most: u64| seed.below(most + 1) as u32;
    let (loss, duplicate, reorder) = (10 + of(290), of(200), of(300));
    let percent = |part: u32| format!("{}.{} %", part / 10, part % 10);
    let words = format!(
        "links lose {}, duplicate {} and reorder {} of the datagrams",
        percent(loss),
        percent(duplicate),
        percent(reorder)
    );
    on_links("loss", context, (seed, duration), (Rule { loss, duplicate, reorder, ..Rule::default() }, words))
}

/// Applies a rule to the links of a random node, or to all links.
pub(super) fn on_links(
    nemesis: &'static str,
    context: &StormContext<'_>,
    (seed, duration): (&mut Seed, Duration),
    (rule, words): (Rule, String),
) -> io::Result<()> {
    let proxy = context.proxy()?;
    let (node, all) = (context.random_node(seed), seed.below(2) == 0);
    let nodes = context.cluster.members();
    let pairs = nodes.iter().flat_map(|from| nodes.iter().map(|to| (*from, *to)));
    let meets = |(from, to): &(usize, usize)| from != to && (all || *from == node || *to == node);
    let ways: Vec<(usize, usize)> = pairs.filter(meets).collect();
    let whose = if all { "all".to_owned() } else { format!("node {}'s", node + 1) };
    let span = context.begin_fault(nemesis, (&[], &ways), format!("{whose} {words}"));
    let rules: Vec<RuleId> = ways.iter().map(|(from, to)| proxy.add_rule(*from, *to, rule)).collect();
    context.sleep(duration);
    rules.into_iter().for_each(|id| proxy.remove_rule(id));
    context.end_fault(span);
    Ok(())
}
