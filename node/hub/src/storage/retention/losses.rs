//! Losses of owed messages, as the operator learns of them: a line in the log, and periods for the events.

use std::collections::BTreeMap;

use holdfast_node_base::routing::Partition;
use holdfast_node_channel::cleaning::{LOSS_PERIOD_GAP, Loss, LossCause, LossPeriod};

/// The last period of each cause.
#[derive(Debug, Default)]
pub(crate) struct Losses(BTreeMap<LossCause, LossPeriod>);

impl Losses {
    pub(crate) fn periods(&self) -> Vec<LossPeriod> {
        self.0.values().cloned().collect()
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
