//! One node, or each, has little bandwidth, and a client publishes more than that.

use std::io;
use std::time::Duration;

use holdfast_chaos_net::proxy::Bandwidth;
use holdfast_chaos_net::seed::Seed;

use super::super::context::StormContext;
use super::loaded_links::{self, LinkFault};
use crate::workload::link_load::Messages;

/// Payload of each message of the load.
const PAYLOAD_BYTES: usize = 20_000;
/// Rates in Mbit/s. Each carries the other clients of the storm.
const RATES_MBIT: [u32; 2] = [20, 50];
/// Sizes of the queues, as the time that they take to send.
const QUEUES: [Duration; 2] = [Duration::from_millis(20), Bandwidth::QUEUE];

pub(super) fn inject(context: &StormContext<'_>, seed: &mut Seed, duration: Duration) -> io::Result<()> {
    let proxy = context.proxy()?;
    let mbit = RATES_MBIT[seed.below(2) as usize];
    let queue = QUEUES[seed.below(2) as usize];
    let bandwidth = Bandwidth::from_mbit(mbit).map(|bandwidth| Bandwidth { queue, ..bandwidth });
    let publisher = context.random_node(seed);
    let nodes = if seed.below(2) == 0 { context.cluster.members() } else { vec![context.random_node(seed)] };
    let whose = if let [node] = nodes[..] { format!("node {}", node + 1) } else { "each node".to_owned() };
    let topics = [1, 16][seed.below(2) as usize];
    // Twice the rate of the link, and no more: beside one thin follower, a fast majority would let a flood fill the disk.
    let interval = Some(Duration::from_micros(PAYLOAD_BYTES as u64 * 8) / (2 * mbit));
    let fault = LinkFault {
        nemesis: "thin-link",
        words: format!(
            "{whose} has {mbit} Mbit/s with a queue of {queue:?}, and node {} is flooded",
            publisher + 1
        ),
        nodes: &nodes,
        publisher,
        load: Messages {
            root: loaded_links::ROOT,
            topics,
            payload_bytes: PAYLOAD_BYTES,
            interval,
            count: None,
        },
    };
    loaded_links::inject(context, &fault, duration, |wait| {
        nodes.iter().for_each(|node| proxy.set_bandwidth(*node, bandwidth));
        wait();
        nodes.iter().for_each(|node| proxy.set_bandwidth(*node, None));
    })
}
