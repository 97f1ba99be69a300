//! Finds the assignments that a session has already. A dispatcher repeats those of which it has not heard that they arrived.

use std::collections::{BTreeMap, HashSet};

use foldhash::fast::RandomState;
use holdfast_node_channel::{Assign, AssignedMessage, ConnectionKey};
use holdfast_node_session::{Outbound, Session};
use holdfast_node_tail::origin::LogPosition;

/// Unfinished messages of a session up to which all of them are compared.
const COMPARED_MAX: usize = 32;

/// For each session with many unfinished messages: their positions, and those of some finished ones.
#[derive(Debug, Default)]
pub(crate) struct ReceivedAssignments {
    positions: BTreeMap<ConnectionKey, HashSet<LogPosition, RandomState>>,
    /// Unfinished messages that were looked at so far. It measures the work.
    looked: usize,
}

impl ReceivedAssignments {
    /// Whether the session has this message of this shared subscription, in flight or waiting for room. It has to see each one.
    pub(crate) fn is_repeat(&mut self, key: ConnectionKey, session: &Session, assign: &Assign) -> bool {
        let Some(new) = position_of_assigned(assign) else { return false };
        let outbound = &session.outbound;
        let count = outbound.in_flight() + outbound.waiting().assigned.len();
        if count <= COMPARED_MAX {
            self.positions.remove(&key);
        } else {
            let known = self.positions.entry(key).or_default();
            if known.is_empty() || known.len() > 4 * count {
                self.looked += count;
                known.clear();
                known.extend(unfinished(outbound).map(|(position, _)| position));
            }
            if known.insert(new) {
                return false;
            }
        }
        self.looked += count;
        unfinished(outbound).any(|(position, share)| position == new && *share == *assign.share)
    }

    /// The connection ends.
    pub(super) fn remove(&mut self, key: ConnectionKey) {
        self.positions.remove(&key);
    }
}

/// `None`: the message is not in the log.
pub(crate) fn position_of_assigned(assign: &Assign) -> Option<LogPosition> {
    let AssignedMessage::Log { partition, offset, .. } = assign.body else { return None };
    Some(LogPosition::new(partition.get(), offset))
}

/// The stored messages of shared subscriptions that a session has not finished, each with its subscription.
pub(super) fn unfinished(outbound: &Outbound) -> impl Iterator<Item = (LogPosition, &str)> {
    let waiting = outbound
        .waiting()
        .assigned
        .iter()
        .filter_map(|assign| Some((position_of_assigned(assign)?, &*assign.share)));
    waiting.chain(outbound.flights().filter_map(|flight| {
        Some((LogPosition::new(flight.partition, flight.offset), flight.share.as_deref()?))
    }))
}

#[cfg(test)]
mod tests {
    use holdfast_codec::Version;
    use holdfast_node_base::routing::Partition;

    use super::*;
    use crate::worker::connection::connections::Connections;

    #[test]
    fn a_repeat_is_found_among_thousands_without_a_look_at_all_for_each_new_message() {
        let mut conns = Connections::sample();
        let key = conns.add_client("diver", Version::V5, 0);
        let session = conns.open_session(key);
        let group = session.group;
        let assign = |share: &str, offset| Assign {
            connection: key,
            share: share.into(),
            group,
            term: 1,
            options: 1,
            id: 0,
            body: AssignedMessage::Log { partition: Partition::new(0), offset, entry: None, reading: false },
            is_keyed: false,
            alone_ms: 0,
        };
        let mut received = ReceivedAssignments::default();
        for offset in 0..20_000 {
            assert!(!received.is_repeat(key, session, &assign("a", offset)));
            session.outbound.waiting_mut().assigned.push_back(Box::new(assign("a", offset)));
            session.outbound.waiting_mut().assigned.drain(..usize::from(offset >= 2_000));
        }
        assert!(received.looked < 20_000, "{}", received.looked);
        let repeats = [("a", 18_000), ("a", 19_999), ("b", 19_999), ("a", 17_999)];
        assert_eq!(
            repeats.map(|(share, offset)| received.is_repeat(key, session, &assign(share, offset))),
            [true, true, false, false]
        );
    }
}
