//! The `ack_timeout` of the members that are connected to this worker. Their own node judges them, so a slow link or a new
//! dispatcher neither shortens nor restarts a deadline. It looks from time to time, so a message costs nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_node_base::share_shard::subscription_of;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_tail::origin::LogPosition;

use crate::worker::connection::conn::Phase;
use crate::worker::connection::connections::Connections;

/// Interval between two looks. Unit: ms.
const CHECK_INTERVAL: u64 = 250;

/// A connection and one of its shared subscriptions.
type Membership = (ConnectionKey, Arc<str>);

#[derive(Debug, Default)]
pub(crate) struct AckDeadlines {
    /// The oldest unacknowledged message of each, and the time for which it has been the oldest, ms.
    oldest: BTreeMap<Membership, (LogPosition, u64)>,
    /// Monotonic time, ms.
    checked_at: u64,
}

impl AckDeadlines {
    /// The members that have missed their deadline.
    pub(crate) fn overdue(&mut self, conns: &Connections) -> Vec<Membership> {
        let passed = conns.env.now.monotonic.saturating_sub(self.checked_at);
        if passed < CHECK_INTERVAL {
            return Vec::new();
        }
        self.checked_at = conns.env.now.monotonic;
        let before = std::mem::take(&mut self.oldest);
        let policies = conns.env.context.shared.share_policies.get();
        if !policies.has_ack_timeout() {
            return Vec::new();
        }
        let mut overdue = Vec::new();
        for (key, conn) in conns.members() {
            let Phase::Open(session) = &conn.phase else { continue };
            // While this node stalls or does not read, the acknowledgement may be waiting for it.
            let is_unread = conn.has_deferred_input() && !conn.output_blocked();
            let counted = if is_unread { 0 } else { passed.min(2 * CHECK_INTERVAL) };
            let mut last_share = None;
            for flight in session.outbound.flights().filter(|flight| flight.awaits_client()) {
                let Some(share) =
                    flight.share.as_ref().filter(|share| last_share.replace(*share) != Some(*share))
                else {
                    continue;
                };
                let policy = policies.of(share, session.client.mount_bytes());
                let Some(timeout) = policy.and_then(|policy| policy.ack_timeout_ms) else {
                    continue;
                };
                self.oldest.entry((key, subscription_of(share).into())).or_insert_with_key(|membership| {
                    let position = LogPosition::new(flight.partition, flight.offset);
                    let age = before
                        .get(membership)
                        .filter(|(oldest, _)| *oldest == position)
                        .map_or(0, |(_, age)| age + counted);
                    overdue.extend((age >= timeout).then(|| membership.clone()));
                    (position, age)
                });
            }
        }
        overdue
    }
}
