//! Counts the records that a step leaves out of the backlogs of integrations.

use std::collections::BTreeMap;

use holdfast_node_channel::cleaning::{Holder, IntegrationLoss, LossCause};

/// By the client id of the integration, and by cause.
#[derive(Default)]
pub(super) struct IntegrationLosses(BTreeMap<(String, LossCause), IntegrationLoss>);

impl IntegrationLosses {
    pub(super) fn add(&mut self, holder: &Holder, cause: LossCause, offset: u64, bytes: u64) {
        let loss = self.0.entry((holder.name.clone(), cause)).or_insert_with(|| IntegrationLoss {
            holder: holder.clone(),
            cause,
            messages: 0,
            offsets: offset..offset,
        });
        loss.holder.bytes += bytes;
        loss.messages += 1;
        // Bundles are read in any order.
        loss.offsets = loss.offsets.start.min(offset)..loss.offsets.end.max(offset + 1);
    }

    pub(super) fn messages(&self) -> u64 {
        self.0.values().map(|loss| loss.messages).sum()
    }

    pub(super) fn take(&mut self) -> Vec<IntegrationLoss> {
        std::mem::take(&mut self.0).into_values().collect()
    }
}
