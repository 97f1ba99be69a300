//! The partitions that the durable sessions of a worker read.

use std::collections::BTreeMap;

use holdfast_node_base::routing::{Cover, Routing};
use holdfast_node_state::session::record::Position;

use crate::tails::Tails;

/// Numbers of subscriptions, by the partitions that they cover.
#[derive(Debug, Default)]
pub struct ReadPartitions {
    /// Subscriptions that cover all partitions.
    wide: i64,
    narrow: BTreeMap<u16, i64>,
}

impl ReadPartitions {
    /// Counts a subscription that was added (1) or removed (-1).
    pub fn count(&mut self, cover: Cover, change: i64) {
        match cover {
            Cover::None => {}
            Cover::All => self.wide += change,
            Cover::One(partition) => {
                let count = self.narrow.entry(partition.get()).or_default();
                *count += change;
                if *count == 0 {
                    self.narrow.remove(&partition.get());
                }
            }
        }
    }

    /// The next offsets of the worker in these partitions, in their order.
    pub fn positions(&self, route: Routing, tails: &Tails) -> impl Iterator<Item = Position> {
        let all = 0..if self.wide > 0 { route.partitions() } else { 0 };
        let narrow = self.narrow.keys().copied().take_while(|_| self.wide == 0);
        all.chain(narrow)
            .map(|partition| Position { partition: partition.into(), next: tails.next(partition) })
    }
}
