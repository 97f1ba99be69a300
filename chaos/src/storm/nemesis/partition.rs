//! Network partitions: one node, a minority, or a single link is cut. Sometimes the partition changes while it lasts.

use std::io;
use std::time::Duration;

use holdfast_chaos_checkers::history::EventKind;
use holdfast_chaos_net::proxy::{Rule, RuleId};
use holdfast_chaos_net::seed::Seed;

use super::super::context::StormContext;

/// Isolated nodes, if any, and the pairs of nodes that do not reach each other.
struct Shape {
    side: Vec<usize>,
    pairs: Vec<(usize, usize)>,
    words: String,
}

pub(super) fn inject(context: &StormContext<'_>, seed: &mut Seed, duration: Duration) -> io::Result<()> {
    let moves = 1 + u32::from(seed.below(3) == 0 && duration > Duration::from_secs(3));
    for _ in 0..moves {
        cut(context, &shape(context, seed), duration / moves)?;
    }
    Ok(())
}

fn shape(context: &StormContext<'_>, seed: &mut Seed) -> Shape {
    let (one, other) = (context.random_node(seed), context.random_node(seed));
    if seed.below(4) == 0 && one != other {
        let words = format!("nodes {} and {} do not reach each other", one + 1, other + 1);
        return Shape { side: Vec::new(), pairs: vec![(one, other)], words };
    }
    // A minority of the founders, of any size, also while an additional node is a member.
    let size = 1 + seed.below((context.cluster.founders() as u64 - 1) / 2) as usize;
    let members = context.cluster.members();
    let first = members.iter().position(|node| *node == one).unwrap_or_default();
    let side: Vec<usize> = members.iter().copied().cycle().skip(first).take(size).collect();
    let far = context.all_other_nodes(&side);
    let pairs = side.iter().flat_map(|node| far.iter().map(move |far| (*node, *far))).collect();
    let names: Vec<String> = side.iter().map(|node| (node + 1).to_string()).collect();
    Shape { words: format!("node {} is isolated", names.join(" and ")), side, pairs }
}

fn cut(context: &StormContext<'_>, shape: &Shape, duration: Duration) -> io::Result<()> {
    let proxy = context.proxy()?;
    let both = |(one, other): &(usize, usize)| [(*one, *other), (*other, *one)];
    let ways: Vec<(usize, usize)> = shape.pairs.iter().flat_map(both).collect();
    let span = context.begin_fault("partition", (&shape.side, &ways), shape.words.clone());
    let rules: Vec<RuleId> = ways.iter().map(|(from, to)| proxy.add_rule(*from, *to, Rule::CUT)).collect();
    let bits = shape.side.iter().fold(0, |bits, node| bits | 1 << node);
    if bits != 0 {
        context.record(EventKind::Isolated(bits));
    }
    context.sleep(duration);
    if bits != 0 {
        context.record(EventKind::Rejoined(bits));
    }
    rules.into_iter().for_each(|id| proxy.remove_rule(id));
    context.end_fault(span);
    Ok(())
}
