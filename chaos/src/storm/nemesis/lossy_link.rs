//! All links are long and lose some datagrams, as between sites. A client publishes small messages.

use std::io;
use std::time::Duration;

use holdfast_chaos_net::proxy::{Rule, RuleId};
use holdfast_chaos_net::seed::Seed;

use super::super::context::{StormContext, random_duration};
use super::loaded_links::{self, LinkFault};
use crate::workload::link_load::Messages;

/// Messages a second of the load.
const MESSAGES_PER_SECOND: u32 = 80;

pub(super) fn inject(context: &StormContext<'_>, seed: &mut Seed, duration: Duration) -> io::Result<()> {
    let proxy = context.proxy()?;
    let round_trip = random_duration(seed, 20, 90);
    let percent = 1 + seed.below(5) as u32;
    let rule = Rule { delay: round_trip / 2, loss: percent * 10, ..Rule::default() };
    let nodes = context.cluster.members();
    let interval = Some(Duration::from_secs(1) / MESSAGES_PER_SECOND);
    let fault = LinkFault {
        nemesis: "lossy-link",
        words: format!("all links have a round trip of {round_trip:?}, and lose {percent} % each way"),
        nodes: &nodes,
        publisher: context.random_node(seed),
        load: Messages { interval, ..loaded_links::SMALL },
    };
    loaded_links::inject(context, &fault, duration, |wait| {
        let ways = nodes.iter().flat_map(|from| nodes.iter().map(|to| (*from, *to)));
        let rules: Vec<RuleId> = ways.map(|(from, to)| proxy.add_rule(from, to, rule)).collect();
        wait();
        rules.into_iter().for_each(|id| proxy.remove_rule(id));
    })
}
