//! An operator changes a subscription of a connected client. The change takes the way of a SUBSCRIBE or UNSUBSCRIBE of
//! that client, with its rights.

use holdfast_codec::{PacketId, RawProperties, ReasonCode, Subscribe, TopicFilter, Unsubscribe};
use holdfast_node_channel::ConnectionKey;
use holdfast_node_channel::query::subscription::SubscriptionRequest;
use holdfast_node_session::Session;
use holdfast_node_state::session::op::SubscriptionOutcome;

use super::{Received, Requests};
use crate::worker::connection::connections::Connections;
use crate::worker::delivery::Delivery;

/// Begins the change, unless the connection has a request of its own under way.
pub(crate) fn change_subscription(
    conns: &mut Connections,
    delivery: &mut Delivery,
    requests: &mut Requests,
    key: ConnectionKey,
    request: SubscriptionRequest,
) {
    let is_idle =
        |session: &Session| session.requests.unanswered == 0 && session.requests.restoring.is_none();
    if !conns.session(key).is_some_and(|session| is_idle(session)) {
        return request.answer(SubscriptionOutcome::Busy);
    }
    let SubscriptionRequest { change, reply } = request;
    // No packet repeats the identifier.
    let packet_id = PacketId::new(1).expect("it is not 0");
    let (operator, user_properties) = (Some(reply), RawProperties::default());
    if let Some(options) = change.subscribe_options() {
        let filter = TopicFilter::parse(&change.filter, &conns.env.settings.limits).ok_or(&*change.filter);
        let filters = vec![(filter, options)];
        let packet = &Subscribe { packet_id, subscription_id: change.id, filters, user_properties };
        requests.subscribe(conns, delivery, key, Received { packet, operator });
    } else {
        let packet = &Unsubscribe { packet_id, filters: vec![&change.filter], user_properties };
        requests.unsubscribe(conns, delivery, key, Received { packet, operator });
    }
}

/// The answer for the operator, from the Reason Code that the client would get.
pub(super) fn outcome(reasons: &[ReasonCode]) -> SubscriptionOutcome {
    match reasons {
        [ReasonCode::NoSubscriptionExisted] => SubscriptionOutcome::NoSubscription,
        [ReasonCode::NotAuthorized] => SubscriptionOutcome::NotAuthorized,
        // The asked node has checked the filter, so it has more levels than this node allows.
        [ReasonCode::QuotaExceeded | ReasonCode::TopicFilterInvalid] => SubscriptionOutcome::QuotaExceeded,
        [reason] if !reason.is_error() => SubscriptionOutcome::Done,
        _ => SubscriptionOutcome::Unavailable,
    }
}
