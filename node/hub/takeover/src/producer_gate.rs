//! The producer epoch on proposals of records.
//!
//! The sequences of a boot continue over its producer epochs. A refused proposal is sent again with its sequence and
//! the next epoch, so each proposal is still committed once.

use std::collections::BTreeSet;

use holdfast_log::{Body, BootEpoch, Proposal, Refusal};
use holdfast_node_base::message::Record;
use holdfast_node_state::partition::keep_records;
use holdfast_node_state::producer::ProducerEpoch;

/// On the way to the leader, the number of the producer epoch is in the bits of the boot from this one on.
const NUMBER_SHIFT: u32 = 32;

/// Decides which records this node may propose.
#[derive(Clone, Copy, Debug)]
pub struct ProducerGate<'a> {
    /// Number of the producer epoch; `None`: the last one is fenced, and the next one is not registered yet.
    pub number: Option<u32>,
    /// Publisher and epoch of the records that are left out. Their connections are closed, so nothing acknowledges them.
    pub dropped: &'a BTreeSet<(u64, u32)>,
}

impl ProducerGate<'_> {
    /// Prepares a proposal for its leader.
    ///
    /// # Errors
    /// [`Refusal::NotReady`] while there is no producer epoch. The caller tries again later.
    pub fn pass(self, mut proposal: Proposal) -> Result<Proposal, Refusal> {
        let Body::Records { bytes, .. } = &proposal.body else { return Ok(proposal) };
        let number = self.number.ok_or(Refusal::NotReady)?;
        if !self.dropped.is_empty() {
            let keep = |record: &Record<'_>| {
                record.token.is_some_and(|token| token.of_outbox())
                    || !self.dropped.contains(&(record.publisher, record.epoch))
            };
            proposal.body = keep_records(bytes, keep).into_body();
        }
        proposal.boot = BootEpoch::new(proposal.boot.get() | u64::from(number) << NUMBER_SHIFT);
        Ok(proposal)
    }
}

/// The producer epoch of a proposal that has passed the gate.
pub fn producer_of(proposal: &Proposal) -> ProducerEpoch {
    let packed = proposal.boot.get();
    let number = u32::try_from(packed >> NUMBER_SHIFT).expect("the upper half");
    ProducerEpoch { node: proposal.node.get(), boot: packed % (1 << NUMBER_SHIFT), number }
}
