//! An operator adds a subscription to a session, or removes one.
//!
//! A connection of this node gets the change from its worker. Otherwise the session group decides: it changes the
//! session of an absent client, or names the node of a connected one.

use std::time::Duration;

use super::groups::Groups;
use super::on_commit::OnApplied;
use super::serving::Serving;
use super::worker_queues::WorkerQueues;
use crate::admin::SubscriptionRequest;
use crate::channel::{ConnectionKey, Event};
use crate::routing::Routing;
use crate::state::meta::CLIENT_ACTIONS_LEVEL;
use crate::state::session::op::{ChangeSubscription, Kind, SubscriptionOutcome};
use crate::state::session::record::Positions;

/// Begins a change. `serving` is `None` while this node does not serve.
pub(super) fn begin(
    request: Box<SubscriptionRequest>,
    serving: Option<&mut Serving>,
    now: Duration,
    groups: &mut Groups,
    workers: &mut WorkerQueues,
) {
    let Some(serving) = serving else { return request.answer(SubscriptionOutcome::Unavailable) };
    let meta = groups.meta();
    if meta.level() < CLIENT_ACTIONS_LEVEL {
        // If all nodes know the level, the leader of the meta group raises it now.
        let is_near = meta.common_level() >= CLIENT_ACTIONS_LEVEL;
        return request.answer(if is_near {
            SubscriptionOutcome::Busy
        } else {
            SubscriptionOutcome::FeatureLevel
        });
    }
    let client_id = &request.change.client_id;
    let owner = groups.sessions(client_id).get(client_id).and_then(|record| record.core.owner);
    match owner.filter(|owner| owner.node == groups.node.get() && owner.boot == serving.boot) {
        Some(owner) => {
            let connection = ConnectionKey::from_number(owner.connection);
            workers.send(owner.worker, Event::ChangeSubscription(connection, request));
        }
        None if request.change.options.is_some() => serving.reads.start_subscription(request, now, groups),
        None => propose(*request, &[], serving, groups.route),
    }
}

/// Proposes a change to the session group. `ends` is the next offset of each partition, for a new subscription.
pub(super) fn propose(request: SubscriptionRequest, ends: &[u64], serving: &mut Serving, route: Routing) {
    let SubscriptionRequest { change, reply } = request;
    let (group, cover) = (route.session_group(&change.client_id), route.covers(change.plain_filter()));
    let starts = Positions::from_dense(ends).covered(cover);
    let op = Kind::ChangeSubscription(ChangeSubscription { change, starts });
    serving.proposals.push_op(group, op, OnApplied::Subscription(reply));
}
