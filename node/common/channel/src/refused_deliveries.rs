//! The last messages that subscribers of this node have refused, for the trace. They are only in memory.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use holdfast_node_base::routing::hash;

/// Refusals that are kept. The oldest one gives way.
const REFUSALS_MAX: usize = 65_536;

/// A PUBACK or PUBREC with a Reason Code of 0x80 or above.
#[derive(Clone, Copy, Debug)]
pub struct RefusedDelivery {
    /// [`hash`] of the client id.
    pub client: u64,
    /// Partition of the message.
    pub partition: u16,
    /// Its offset.
    pub offset: u64,
    /// The Reason Code.
    pub reason_code: u8,
}

/// The refusals of one node.
#[derive(Debug, Default)]
pub struct RefusedDeliveries(Mutex<VecDeque<RefusedDelivery>>);

impl RefusedDeliveries {
    /// Notes a refusal.
    pub fn add(&self, refusal: RefusedDelivery) {
        let mut refusals = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        refusals.truncate(REFUSALS_MAX - 1);
        refusals.push_front(refusal);
    }

    /// The Reason Code with which a client has refused a message.
    pub fn find(&self, client_id: &str, partition: u16, offset: u64) -> Option<u8> {
        let wanted = (hash(client_id.as_bytes()), partition, offset);
        let refusals = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        refusals
            .iter()
            .find(|refusal| (refusal.client, refusal.partition, refusal.offset) == wanted)
            .map(|refusal| refusal.reason_code)
    }
}
