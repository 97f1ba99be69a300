//! Losses of owed messages, as the operator learns of them: a line in the log, and periods for the events.

use std::collections::BTreeMap;
use std::ops::Range;

use holdfast_node_base::offsets::messages_between;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::cleaning::{LOSS_PERIOD_GAP, Loss, LossCause, LossPeriod};
use holdfast_node_state::partition::bundles::BundleIndex;

/// The last period of each cause.
#[derive(Debug, Default)]
pub(crate) struct Losses(BTreeMap<LossCause, LossPeriod>);

impl Losses {
    pub(crate) fn periods(&self) -> Vec<LossPeriod> {
        self.0.values().cloned().collect()
    }

    /// Announces the offsets that the hard limit cuts without a round of cleaning. Any of their messages may have been owed.
    pub(super) fn announce_uncleaned(
        &mut self,
        partition: Partition,
        lost: Range<u64>,
        index: &BundleIndex,
        now: u64,
    ) {
        if lost.is_empty() {
            return;
        }
        let bundles = index.ranges_from(0).filter(|range| range.bundle.is_some_and(|at| lost.contains(&at)));
        let in_bundles: u64 = bundles.map(|range| range.messages).sum();
        let messages = messages_between(partition.get(), lost.start, lost.end) + in_bundles;
        self.announce(partition, Loss { cause: LossCause::HardLimit, messages, holders: Vec::new() }, now);
    }

    /// Logs a loss, and adds it to its period. `now` is group time, ms.
    pub(super) fn announce(&mut self, partition: Partition, loss: Loss, now: u64) {
        let sessions: Vec<&str> = loss.holders.iter().map(|holder| holder.name.as_str()).collect();
        let reason = loss.cause.reason();
        tracing::warn!(%partition, messages = loss.messages, ?sessions, "undelivered messages were removed by retention: {reason}");
        let continues = |period: &&mut LossPeriod| {
            now < period.to + LOSS_PERIOD_GAP && period.total.holders.is_empty() == loss.holders.is_empty()
        };
        match self.0.get_mut(&loss.cause).filter(continues) {
            Some(LossPeriod { to, total, .. }) => {
                *to = now;
                total.add(&loss);
            }
            None => drop(self.0.insert(loss.cause, LossPeriod { from: now, to: now, total: loss })),
        }
    }
}
