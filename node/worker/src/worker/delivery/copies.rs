//! A client gets a copy of a message for each Subscription Identifier that matches [MQTT-3.3.4-5]. Node-RED, for one, gives a
//! message with several identifiers to no flow.

use holdfast_codec::Version;
use holdfast_node_backlog::receiver::{Receiver, copies_of_record};
use holdfast_node_base::message::Record;
use holdfast_node_tail::origin::LogPosition;

use crate::worker::connection::open::OpenConnection;

/// Copies of one message to one session. With more identifiers it gets one copy that has them all [MQTT-3.3.4-4], because the
/// copies pass the limits of the session together.
const COPIES_MAX: usize = 32;

/// The copies for a receiver with several identifiers: at least one, by rising QoS. So none waits for the commit of another.
#[cold]
pub(super) fn copies_for(
    open: &OpenConnection<'_>,
    receiver: &Receiver,
    record: &Record<'_>,
    position: Option<LogPosition>,
) -> Vec<Receiver> {
    // A session of 5.0 can be resumed with 3.x, whose packets have no identifiers.
    let is_divided = open.session.version == Version::V5;
    let mut copies =
        if is_divided { copies_of_record(open.session, receiver.slot, record, position) } else { Vec::new() };
    if !(1..=COPIES_MAX).contains(&copies.len()) {
        return vec![Receiver { has_copies: false, ..receiver.clone() }];
    }
    copies.sort_by_key(|copy| copy.qos.min(record.qos));
    copies
}

#[cfg(test)]
mod tests {
    use holdfast_codec::{Qos, SubscribeOptions, TopicFilter};
    use holdfast_node_backlog::receiver::receiver_of_record;
    use holdfast_node_session::Subscription;

    use super::*;
    use crate::worker::connection::connections::Connections;

    #[test]
    fn a_session_gets_a_copy_for_each_identifier() {
        let mut conns = Connections::sample();
        let key = conns.add_client("flows", Version::V5, 60);
        for (filter, id) in [("a", 1), ("#", 2)] {
            let filter = TopicFilter::parse(filter, &conns.env.settings.limits).unwrap();
            let subscription = Subscription::new(&filter, SubscribeOptions::new(Qos::AtLeastOnce), Some(id));
            conns.open_session(key).subscriptions.add(subscription);
        }
        let record = Record::sample("a", b"x");
        let open = conns.open_at(key.slot).unwrap();
        let receiver = receiver_of_record(open.session, key.slot, &record, None, false).unwrap();
        let copies = copies_for(&open, &receiver, &record, None);
        assert_eq!(Vec::from_iter(copies.iter().map(|copy| copy.ids.to_vec())), [[1], [2]]);
    }
}
