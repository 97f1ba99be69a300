//! Random orders, by which partners are scattered over the nodes.

use holdfast_chaos_net::seed::Seed;

/// The numbers below `count` in a random order.
pub(crate) fn shuffled(count: usize, seed: &mut Seed) -> Vec<usize> {
    let mut order = Vec::from_iter(0..count);
    for last in (1..count).rev() {
        order.swap(last, seed.below(last as u64 + 1) as usize);
    }
    order
}
