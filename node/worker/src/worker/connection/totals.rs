//! The totals of the cluster at one worker. Publishers that have to wait for them are read in turn, and sessions that have to wait
//! for messages lag.

use std::collections::VecDeque;
use std::sync::Arc;

use holdfast_node_base::limits::TotalKind;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_channel::shared_state::SharedState;

/// A worker takes one of so many parts of the tokens at once. The others need theirs while its turn lasts.
const PARTS: u64 = 64;

/// Tokens of the totals for this turn, and the connections that wait for more.
#[derive(Debug)]
pub(crate) struct ClusterTotals {
    shared: Arc<SharedState>,
    tokens_in: u64,
    tokens_out: u64,
    /// Connections whose next packet is a PUBLISH that waits, in the order of their turns.
    publishers: VecDeque<ConnectionKey>,
    /// The connection whose turn it is.
    current: Option<ConnectionKey>,
    /// Slots of sessions that wait for messages. The first `unserved` have got none since they were here last.
    receivers: VecDeque<u32>,
    unserved: usize,
    last_receiver: Option<u32>,
}

impl ClusterTotals {
    pub(crate) fn new(shared: Arc<SharedState>) -> Self {
        Self {
            shared,
            tokens_in: 0,
            tokens_out: 0,
            publishers: VecDeque::new(),
            current: None,
            receivers: VecDeque::new(),
            unserved: 0,
            last_receiver: None,
        }
    }

    fn has_token_in(&mut self, now: u64) -> bool {
        if self.tokens_in == 0 {
            self.tokens_in = self.shared.limits().take_total(TotalKind::MessagesIn, PARTS, now);
        }
        self.tokens_in > 0
    }

    /// Whether the next PUBLISH of a connection may be handled. It is counted then; otherwise the connection waits for its turn.
    pub(crate) fn try_publish(&mut self, key: ConnectionKey, now: u64) -> bool {
        let is_turn = self.current == Some(key) || self.current.is_none() && self.publishers.is_empty();
        if is_turn && self.has_token_in(now) {
            self.tokens_in -= 1;
            return true;
        }
        self.publishers.push_back(key);
        self.turn_over(key);
        false
    }

    /// All packets of a connection that have arrived are handled.
    pub(crate) fn turn_over(&mut self, key: ConnectionKey) {
        self.current = self.current.filter(|current| *current != key);
    }

    /// The connection that may go on, if there is a token for it.
    pub(crate) fn next_publisher(&mut self, now: u64) -> Option<ConnectionKey> {
        if self.current.is_some() || self.publishers.is_empty() || !self.has_token_in(now) {
            return None;
        }
        self.current = self.publishers.pop_front();
        self.current
    }

    /// A connection may have ended in its turn.
    pub(crate) fn skip_current(&mut self) {
        self.current = None;
    }

    /// Whether a message may be sent to a client.
    pub(crate) fn may_send(&mut self, now: u64) -> bool {
        if self.tokens_out == 0 {
            self.tokens_out = self.shared.limits().take_total(TotalKind::MessagesOut, PARTS, now);
        }
        self.tokens_out > 0
    }

    /// A message was sent to the session in this slot.
    pub(crate) fn sent(&mut self, slot: u32) {
        self.tokens_out = self.tokens_out.saturating_sub(1);
        self.last_receiver = Some(slot);
    }

    /// A session has to wait for messages.
    pub(crate) fn receiver_waits(&mut self, slot: u32) {
        if self.last_receiver == Some(slot) {
            self.receivers.push_back(slot);
        } else {
            self.receivers.insert(self.unserved, slot);
            self.unserved += 1;
        }
    }

    /// The sessions that wait for messages, if there are tokens.
    pub(crate) fn take_receivers(&mut self, now: u64) -> VecDeque<u32> {
        if self.receivers.is_empty() || !self.may_send(now) {
            return VecDeque::new();
        }
        self.unserved = 0;
        std::mem::take(&mut self.receivers)
    }

    /// End of turn: other workers may need the tokens.
    pub(crate) fn give_back(&mut self) {
        let limits = self.shared.limits();
        for (kind, tokens) in
            [(TotalKind::MessagesIn, &mut self.tokens_in), (TotalKind::MessagesOut, &mut self.tokens_out)]
        {
            if *tokens > 0 {
                limits.give_back_total(kind, std::mem::take(tokens));
            }
        }
    }

    /// The totals have no limit any more. Returns all that wait.
    pub(crate) fn finish(self) -> (VecDeque<ConnectionKey>, VecDeque<u32>) {
        (self.publishers, self.receivers)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_node_base::limits::{Limits, Quota};
    use holdfast_node_base::routing::Routing;

    use super::*;

    fn totals(limits: &str) -> ClusterTotals {
        let shared = SharedState::new(Routing::new(1, 1), 1, true);
        let limits: Limits = serde_json::from_str(limits).expect("limits");
        shared.limits().set(Arc::new(limits));
        shared.limits().set_quota(Quota::even(1), Quota::even(1), u64::MAX);
        ClusterTotals::new(Arc::new(shared))
    }

    fn key(slot: u32) -> ConnectionKey {
        ConnectionKey { slot, generation: 1 }
    }

    #[test]
    fn publishers_take_turns() {
        let mut totals = totals(r#"{"cluster": {"messages_in": ["20/s"]}}"#);
        assert!(totals.try_publish(key(1), 1_000));
        assert!(!totals.try_publish(key(1), 1_000) && !totals.try_publish(key(2), 1_000));
        assert_eq!(totals.next_publisher(1_010), None);
        assert_eq!(totals.next_publisher(1_100), Some(key(1)));
        assert!(!totals.try_publish(key(3), 1_100), "it is not its turn");
        assert!(totals.try_publish(key(1), 1_100) && !totals.try_publish(key(1), 1_100));
        assert_eq!(totals.next_publisher(1_200), Some(key(2)));
        totals.turn_over(key(2));
        assert_eq!(totals.next_publisher(1_200), Some(key(3)));
    }

    #[test]
    fn a_session_that_got_nothing_stays_in_front() {
        let mut totals = totals(r#"{"cluster": {"messages_out": ["20/s"]}}"#);
        assert!(totals.may_send(1_000));
        totals.sent(1);
        totals.receiver_waits(1);
        totals.receiver_waits(2);
        totals.receiver_waits(3);
        assert_eq!(totals.take_receivers(1_001), [0_u32; 0]);
        assert_eq!(totals.take_receivers(1_100), [2, 3, 1]);
    }

    #[test]
    fn tokens_that_are_not_used_come_back() {
        let mut totals = totals(r#"{"cluster": {"messages_in": ["10000/s"]}}"#);
        assert!(totals.try_publish(key(1), 1_000));
        totals.give_back();
        let mut other = ClusterTotals::new(Arc::clone(&totals.shared));
        assert_eq!((0..).take_while(|_| other.try_publish(key(2), 1_000)).count(), 696, "of a burst of 697");
    }

    #[test]
    fn a_worker_in_its_turn_leaves_tokens_for_the_others() {
        let shared = totals(r#"{"cluster": {"messages_out": ["10000/s"]}}"#).shared;
        assert!((0..64).all(|_| ClusterTotals::new(Arc::clone(&shared)).may_send(1_000)));
    }

    #[test]
    fn a_worker_with_an_older_time_makes_no_tokens() {
        let limits = totals(r#"{"cluster": {"messages_out": ["10/s"]}}"#).shared;
        assert_eq!(
            [1_000, 500, 1_000].map(|now| limits.limits().take_total(TotalKind::MessagesOut, 1, now)),
            [1, 0, 0]
        );
    }
}
