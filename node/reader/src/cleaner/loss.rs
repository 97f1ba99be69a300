//! Counts the owed records that a round gives up, the oldest first.

use std::collections::VecDeque;
use std::ops::Range;

use holdfast_log::ReadError;
use holdfast_node_channel::cleaning::{CleaningStep, Loss, LossCause};
use holdfast_node_state::partition::bundles::BundleUpdate;

use super::estimate::KeptBundle;
use super::source::{Source, messages_of};

/// A loss while it is counted.
pub(super) struct LossCount {
    cause: LossCause,
    below: u64,
    bundles: VecDeque<KeptBundle>,
    unread: Range<u64>,
    messages: u64,
}

impl LossCount {
    /// Gives up these bundles, and these offsets of the log, which end behind all of them.
    pub(super) fn new(cause: LossCause, bundles: VecDeque<KeptBundle>, offsets: Range<u64>) -> Self {
        Self { cause, below: offsets.end, bundles, unread: offsets, messages: 0 }
    }

    /// Counts on. Returns whether the loss is counted; then `step` has it, and its update.
    pub(super) fn step(
        &mut self,
        source: &mut Source<'_>,
        step: &mut CleaningStep,
    ) -> Result<bool, ReadError> {
        while source.has_budget() {
            if let Some(bundle) = self.bundles.pop_front() {
                self.messages += messages_of(&source.owed_in(&bundle.range, 1.0)?.unwrap_or_default());
            } else if !self.unread.is_empty() {
                let offsets = self.unread.clone();
                for entry in source.read(&mut self.unread)? {
                    self.messages += messages_of(&source.claims.select(&entry, &offsets, 1.0));
                }
            } else {
                step.updates.push(BundleUpdate::gap(0..self.below));
                step.loss = Some(Loss {
                    cause: self.cause,
                    messages: self.messages,
                    holders: source.claims.take_holders(),
                });
                return Ok(true);
            }
        }
        Ok(false)
    }
}
