//! Links of one node, or all links, are slow: delay with jitter, or a low rate.

use std::io;
use std::time::Duration;

use holdfast_chaos_net::proxy::Rule;
use holdfast_chaos_net::seed::Seed;

use super::super::context::{StormContext, random_duration};
use super::loss;

pub(super) fn inject(context: &StormContext<'_>, seed: &mut Seed, duration: Duration) -> io::Result<()> {
    let (rule, words) = if seed.below(3) == 0 {
        let rate = 20_000 << seed.below(5);
        (Rule { rate, ..Rule::default() }, format!("links are limited to {} kB/s", rate / 1000))
    } else {
        // Up to the length of an election.
        let (delay, jitter) = (random_duration(seed, 5, 250), random_duration(seed, 0, 150));
        (
            Rule { delay, jitter, ..Rule::default() },
            format!("links have a delay of {delay:?} and a jitter of {jitter:?}"),
        )
    };
    loss::on_links("slow-link", context, (seed, duration), (rule, words))
}
