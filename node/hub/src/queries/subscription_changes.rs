//! An operator adds a subscription to a session, or removes one.
//!
//! A connection of this node gets the change from its worker. Otherwise the session group decides: it changes the
//! session of an absent client, or names the node of a connected one.

use holdfast_node_base::routing::Routing;
use holdfast_node_channel::query::subscription::SubscriptionRequest;
use holdfast_node_channel::{ConnectionKey, Event};
use holdfast_node_state::session::op::{ChangeSubscription, Kind, SubscriptionOutcome};
use holdfast_node_state::session::record::{Owner, Positions};

use super::lookups::is_connected_here;
use crate::Hub;
use crate::delivery::barriers::Waiter;
use crate::proposals::on_commit::OnApplied;
use crate::serving::Serving;
use crate::sessions::session_questions::{SessionQuestion, ask_one};

/// Begins a change: it asks for the owner of the session.
pub(crate) fn begin(hub: &mut Hub, request: Box<SubscriptionRequest>) {
    if hub.serving.is_none() || hub.is_paused() {
        return request.answer(SubscriptionOutcome::Unavailable);
    }
    ask_one(hub, request.change.client_id.clone(), SessionQuestion::Owner, |hub, owner| {
        pass_on(hub, request, owner)
    });
}

/// Passes a change to the worker of its connection, or to the session group.
fn pass_on(hub: &mut Hub, request: Box<SubscriptionRequest>, owner: Option<Owner>) {
    let owner = owner.filter(|owner| is_connected_here(hub, *owner));
    let Hub { serving: Some(serving), groups, workers, .. } = hub else {
        return request.answer(SubscriptionOutcome::Unavailable);
    };
    match owner {
        Some(owner) => {
            let connection = ConnectionKey::from_number(owner.connection);
            workers.send(owner.worker, Event::ChangeSubscription(connection, request));
        }
        None if request.change.options.is_some() => {
            let cover = groups.route.covers(request.change.plain_filter());
            serving.barriers.request(Waiter::Operator(request), vec![cover]);
        }
        None => propose(*request, &[], serving, groups.route),
    }
}

/// Proposes a change to the session group. `ends` is the next offset of each partition, for a new subscription.
pub(crate) fn propose(request: SubscriptionRequest, ends: &[u64], serving: &mut Serving, route: Routing) {
    let SubscriptionRequest { change, reply } = request;
    let (group, cover) = (route.session_group(&change.client_id), route.covers(change.plain_filter()));
    let starts = Positions::from_dense(ends).covered(cover);
    let op = Kind::ChangeSubscription(ChangeSubscription { change, starts });
    serving.proposals.push_op(group, op, OnApplied::Subscription(reply));
}
