//! The order of generations: a reader gets nothing of later partitions while it lags in sealed ones. This has no timeout, because
//! a topic changes its partition in a reshape.

use holdfast_node_base::fault::Fault;
use holdfast_node_base::routing::{Partition, Routing};
use holdfast_node_session::Lag;

/// The number of the first partition that a reader with these lags may not read yet. `u16::MAX`: it may read all.
#[inline]
pub fn first_waiting_partition(route: Routing, fault: Option<Fault>, lags: &[Lag]) -> u16 {
    if !route.has_sealed() || Fault::OpenBeforeSealed.is_in(fault) {
        return u16::MAX;
    }
    let is_behind = |lag: &&Lag| {
        route.is_sealed(lag.partition)
            && (lag.loaded > 0 || !route.is_drained(lag.partition.into(), lag.next))
    };
    let oldest = lags.iter().filter(is_behind).map(|lag| lag.partition).min();
    oldest.map_or(u16::MAX, |partition| route.generation_of(Partition::new(partition)).partitions())
}
