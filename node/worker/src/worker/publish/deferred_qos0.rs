//! How long a QoS 0 message without RETAIN waits in its session behind a retained one of QoS 0.
//!
//! It waits for the commit, which keeps its order without a time limit. But later messages must not pass it, so each change between
//! the two would cost a commit. Therefore it leaves as soon as a stored message follows. It then depends on the proposal of the
//! retained one, as it does behind QoS 1, and waits at its subscribers.

use holdfast_node_base::message::Record;
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_session::{Ack, DeferredPublish, Inbound};

use super::recent_retained::RecentRetained;

/// Number of the deferred publishes of a connection that may continue. None of its retained messages is being refused.
pub(super) fn ready_count(inbound: &Inbound, recent: &RecentRetained, shared: &SharedState) -> usize {
    let without_wait = inbound.ready_deferred();
    if without_wait == inbound.deferred().publishes.len() {
        return without_wait;
    }
    let mut ready = without_wait;
    // A refused message is routed when it is settled, so no dependency can name it yet.
    let mut follows_refused = false;
    for (at, deferred) in inbound.deferred().publishes.iter().enumerate() {
        match deferred.partition {
            Some(partition) => {
                ready = ready.max(at + 1);
                follows_refused |= deferred.ack == Ack::None && shared.is_full(partition);
            }
            None if follows_refused || at >= without_wait && needs_commit(deferred, recent, shared) => break,
            None => {}
        }
    }
    ready
}

/// Whether a routed message waits for the commits before it even if a stored one follows.
fn needs_commit(routed: &DeferredPublish, recent: &RecentRetained, shared: &SharedState) -> bool {
    // With RETAIN, the nodes had no room to retain it. Nobody may get it before the deletion of the older value is committed.
    Record::decode(&routed.record)
        .is_some_and(|(record, _)| record.retain || recent.holds_back(shared, &record))
}
