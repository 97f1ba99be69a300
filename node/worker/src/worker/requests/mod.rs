//! SUBSCRIBEs and UNSUBSCRIBEs until they are answered. MQTT 5.0, 3.8 to 3.11.
//!
//! ```text
//! SUBSCRIBE   -> starts known -> in place and committed -> SUBACK
//!                  and for shared ones: -> memberships committed -> dispatchers know the member -> SUBACK
//! UNSUBSCRIBE -> removed and committed -> UNSUBACK
//! ```
//! A new subscription matches from its arrival on. Its start is the next offset of each partition as the leaders report
//! it. Until then it is not known whether a logged message is for it, so its session stops before the first one that
//! matches, and reads on from there. Retained messages that were published below the start follow the SUBACK, so that
//! none is missed and none comes twice.
//!
//! Later packets of the client take effect later: PUBLISH, UNSUBSCRIBE and DISCONNECT stay unread until every earlier
//! SUBSCRIBE is in place, see [`holdfast_node_session::Session::defers`]. SUBSCRIBEs are handled side by side, and take effect
//! in order.

pub(crate) mod rights;
pub(crate) mod quotas;
mod operator;
mod replay;
mod subscribe;
mod own_writes;
mod joining;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_codec::{PacketId, ReasonCode, SubAck, UnsubAck, Version};
use holdfast_node_base::events::EventKind;
use holdfast_node_channel::query::subscription::SubscriptionReply;
use holdfast_node_channel::{ConnectionKey, Departure, Refused};
use holdfast_node_context::awaited::Awaited;
use holdfast_node_session::Subscription;
use holdfast_node_state::session::op::{Kind, Unsubscribe};
use holdfast_node_state::session::record::Positions;

use super::connection::connections::Connections;
use super::delivery::Delivery;
use super::delivery::replays_changed;
use super::reports::client_events;
use joining::{Join, PendingJoins};

pub(crate) use operator::change_subscription;

/// SUBSCRIBEs and UNSUBSCRIBEs that are not answered.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    open: BTreeMap<RequestKey, Request>,
    pub(crate) barriers: own_writes::HeldBarriers,
    pub(crate) joining: PendingJoins,
}

/// A request of a connection. Requests of one connection are ordered by arrival.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RequestKey {
    pub(crate) connection: ConnectionKey,
    pub(crate) number: u64,
}

impl RequestKey {
    fn all_of(connection: ConnectionKey) -> std::ops::RangeInclusive<Self> {
        Self { connection, number: 0 }..=Self { connection, number: u64::MAX }
    }

    fn awaited(self) -> Awaited {
        Awaited::Request { number: self.number }
    }
}

#[derive(Debug)]
struct Request {
    packet_id: PacketId,
    /// The operator who has asked, and gets the answer instead of the client.
    operator: Option<SubscriptionReply>,
    /// Reason Codes of the answer, one for each filter.
    reasons: Vec<ReasonCode>,
    stage: Stage,
    /// Filters that lifecycle events name, with the indexes of their Reason Codes.
    named: Vec<(usize, String)>,
    /// Monotonic time of its arrival, ms.
    since: u64,
}

/// A SUBSCRIBE or UNSUBSCRIBE of a client, or of an operator for it.
pub(crate) struct Received<'a, P> {
    packet: &'a P,
    operator: Option<SubscriptionReply>,
}

impl<'a, P> From<&'a P> for Received<'a, P> {
    fn from(packet: &'a P) -> Self {
        Self { packet, operator: None }
    }
}

/// Step that a request waits for.
#[derive(Debug)]
enum Stage {
    /// SUBSCRIBE: the next offset of each partition.
    Starts { filters: Vec<RequestedFilter> },
    /// SUBSCRIBE: earlier SUBSCRIBEs of the connection. `starts` is `None` if some partition has no leader.
    Earlier { filters: Vec<RequestedFilter>, starts: Option<Positions> },
    /// SUBSCRIBE: commits of the subscriptions, which are in place. Then the session joins the shared ones. `accepted`: one of the
    /// commits is done.
    Commits { left: usize, accepted: bool, added: Vec<Arc<str>>, joining: Vec<Subscription> },
    /// SUBSCRIBE: commits of the memberships in shared subscriptions.
    Joins { left: usize, added: Vec<Arc<str>>, shares: Vec<Arc<str>> },
    /// SUBSCRIBE: the other commits, after one was refused. If one of them was accepted, the session group has subscriptions that
    /// this worker has `withdrawn`, and removes them then.
    Refused { left: usize, accepted: bool, withdrawn: Vec<Arc<str>>, shares: Vec<Arc<str>> },
    /// SUBSCRIBE: the dispatchers of these shared subscriptions, which do not know the member yet.
    Dispatchers { shares: Vec<Arc<str>> },
    /// UNSUBSCRIBE: its commit.
    Removal { left: usize },
}

/// A filter of a SUBSCRIBE that may be granted.
#[derive(Debug)]
struct RequestedFilter {
    subscription: Subscription,
    /// Index of its Reason Code.
    at: usize,
}

impl Requests {
    /// Whether a request or a join is open.
    pub(crate) fn has_open_work(&self) -> bool {
        !self.open.is_empty() || !self.barriers.is_empty() || !self.joining.is_empty()
    }

    /// The node serves under another boot epoch: no request is answered any more.
    pub(crate) fn clear(&mut self) {
        self.open.clear();
    }

    /// The time at which the oldest request arrived.
    pub(crate) fn oldest(&self) -> Option<u64> {
        self.open.values().map(|request| request.since).min()
    }

    /// The connection has ended: its requests are not answered.
    pub(crate) fn remove_connection(&mut self, key: ConnectionKey) {
        self.open.retain(|request, _| request.connection != key);
    }

    /// A commit of a request is done, or was refused.
    pub(crate) fn committed(
        &mut self,
        conns: &mut Connections,
        delivery: &mut Delivery,
        key: RequestKey,
        refused: Option<Refused>,
    ) {
        let Some(request) = self.open.get_mut(&key) else { return };
        match &mut request.stage {
            Stage::Commits { left, accepted, .. } | Stage::Refused { left, accepted, .. } => {
                *left -= 1;
                *accepted |= refused.is_none();
            }
            Stage::Joins { left, .. } | Stage::Removal { left } => *left -= 1,
            Stage::Starts { .. } | Stage::Earlier { .. } | Stage::Dispatchers { .. } => return,
        }
        if refused.is_some() {
            self.refuse(conns, delivery, key);
        }
        self.advance(conns, delivery, key);
    }

    /// Changes the answer of a request after a refused commit, and removes the subscriptions that it has added.
    fn refuse(&mut self, conns: &mut Connections, delivery: &mut Delivery, key: RequestKey) {
        let Some(request) = self.open.get_mut(&key) else { return };
        for reason in request.reasons.iter_mut().filter(|reason| !reason.is_error()) {
            *reason = ReasonCode::QuotaExceeded;
        }
        let (left, accepted, added, shares) = match &mut request.stage {
            Stage::Commits { left, accepted, added, .. } => {
                (*left, *accepted, std::mem::take(added), Vec::new())
            }
            // The subscriptions are committed, or there would be no memberships.
            Stage::Joins { left, added, shares } => {
                (*left, true, std::mem::take(added), std::mem::take(shares))
            }
            _ => return,
        };
        request.stage = Stage::Refused { left, accepted, withdrawn: added.clone(), shares };
        let Some(session) = conns.session(key.connection) else { return };
        session.outbound.waiting_mut().replays_after_suback.retain(|(of, _)| *of != key.number);
        for filter in added {
            if !self.is_requested(key.connection, &filter) {
                self.remove_subscription(conns, delivery, key.connection, &filter);
            }
        }
        replays_changed(delivery, conns, key.connection.slot);
    }

    /// Removes the subscriptions of a refused SUBSCRIBE from the session group. Those that a later SUBSCRIBE has added again, or
    /// will add, stay.
    fn remove_committed(&self, conns: &mut Connections, key: RequestKey, mut withdrawn: Vec<Arc<str>>) {
        let Some(session) = conns.session(key.connection) else { return };
        withdrawn.retain(|filter| {
            session.place_of(filter).is_none() && !self.is_requested(key.connection, filter)
        });
        if withdrawn.is_empty() {
            return;
        }
        let (client_id, epoch, group) = (session.client_id.to_string(), session.epoch, session.group);
        let filters = withdrawn.iter().map(ToString::to_string).collect();
        let op = Kind::Unsubscribe(Unsubscribe { client_id, epoch, filters, number: key.number });
        conns.env.send_unanswered_op(group, op);
    }

    /// Moves a request on as far as it can go; the last step is the answer.
    fn advance(&mut self, conns: &mut Connections, delivery: &mut Delivery, key: RequestKey) {
        let Some(request) = self.open.get_mut(&key) else { return };
        let shares = match &mut request.stage {
            Stage::Starts { .. } | Stage::Earlier { .. } => return,
            Stage::Commits { left, .. }
            | Stage::Joins { left, .. }
            | Stage::Refused { left, .. }
            | Stage::Removal { left }
                if *left > 0 =>
            {
                return;
            }
            Stage::Commits { added, joining, .. } if !joining.is_empty() => {
                let (added, joining) = (std::mem::take(added), std::mem::take(joining));
                let shares = joining.iter().map(|share| Arc::clone(&share.filter)).collect();
                request.stage = Stage::Joins { left: joining.len(), added, shares };
                for share in &joining {
                    delivery.members.join(conns, key.connection, share, key.number, key.awaited());
                }
                return;
            }
            Stage::Commits { .. } | Stage::Removal { .. } => Vec::new(),
            Stage::Joins { shares, .. } => {
                let shares = std::mem::take(shares);
                self.register_members(conns, delivery, key, shares)
            }
            Stage::Refused { accepted, withdrawn, shares, .. } => {
                let (accepted, withdrawn) = (*accepted, std::mem::take(withdrawn));
                let shares = std::mem::take(shares);
                if accepted {
                    self.remove_committed(conns, key, withdrawn);
                }
                self.register_members(conns, delivery, key, shares)
            }
            Stage::Dispatchers { shares } if !shares.is_empty() => return,
            Stage::Dispatchers { .. } => Vec::new(),
        };
        if shares.is_empty() {
            self.answer(conns, key);
        }
    }

    /// Reports the members to the dispatchers of these shared subscriptions. Returns those that the client has not left
    /// meanwhile, and has the right to.
    fn register_members(
        &mut self,
        conns: &mut Connections,
        delivery: &mut Delivery,
        key: RequestKey,
        mut shares: Vec<Arc<str>>,
    ) -> Vec<Arc<str>> {
        let session = conns.session(key.connection);
        shares.retain(|share| session.as_ref().is_some_and(|session| session.may_read_share(share)));
        if let Some(request) = self.open.get_mut(&key) {
            request.stage = Stage::Dispatchers { shares: shares.clone() };
        }
        for share in &shares {
            delivery.members.register(conns, key.connection, share);
        }
        shares
    }

    fn answer(&mut self, conns: &mut Connections, key: RequestKey) {
        let Some(request) = self.open.remove(&key) else { return };
        self.joining.remove(conns, key.connection, Join::Subscribe(key.number));
        let connection = key.connection;
        let removes = matches!(request.stage, Stage::Removal { .. });
        let kind = if removes { EventKind::Unsubscribed } else { EventKind::Subscribed };
        client_events::request_answered(conns, connection, kind, &request.named, &request.reasons);
        let Some(session) = conns.session(connection) else { return };
        session.requests.answered();
        let version = session.version;
        if !removes {
            session.outbound.suback_sent(key.number);
        }
        match request.operator {
            None if removes => {
                let unsuback = UnsubAck::new(request.packet_id, request.reasons);
                conns.write_answer(connection, |out| unsuback.encode(version, out));
            }
            None => {
                let suback = SubAck::new(request.packet_id, reasons_for(version, request.reasons));
                conns.write_answer(connection, |out| suback.encode(version, out));
            }
            // The receiver may have given up.
            Some(reply) => drop(reply.send(operator::outcome(&request.reasons))),
        }
        if !removes {
            // The session may read other partitions now, and its session group does not know the positions in them.
            conns.window_changed(connection.slot);
            conns.schedule_catch_up(connection.slot);
        }
        conns.resume_reading(connection);
    }

    /// The dispatcher of a shared subscription knows the member here, or there is no member any more.
    pub(crate) fn member_known(
        &mut self,
        conns: &mut Connections,
        delivery: &mut Delivery,
        key: ConnectionKey,
        share: &str,
    ) {
        self.joining.remove(conns, key, Join::Resumed(share.into()));
        if conns.session(key).is_none_or(|session| session.requests.unanswered == 0) {
            return;
        }
        let mut waiting = Vec::new();
        for (request, Request { stage, .. }) in self.open.range_mut(RequestKey::all_of(key)) {
            if let Stage::Dispatchers { shares } = stage {
                shares.retain(|one| **one != *share);
                waiting.push(*request);
            }
        }
        for request in waiting {
            self.advance(conns, delivery, request);
        }
    }

    /// Whether a SUBSCRIBE that is not in place asks for this filter.
    fn is_requested(&self, key: ConnectionKey, filter: &str) -> bool {
        self.open.range(RequestKey::all_of(key)).any(|(_, request)| match &request.stage {
            Stage::Starts { filters } | Stage::Earlier { filters, .. } => {
                filters.iter().any(|requested| *requested.subscription.filter == *filter)
            }
            _ => false,
        })
    }

    /// Removes a subscription of a session. Returns whether there was one.
    fn remove_subscription(
        &mut self,
        conns: &mut Connections,
        delivery: &mut Delivery,
        key: ConnectionKey,
        filter: &str,
    ) -> bool {
        let session = conns.open_session(key);
        let Some(at) = session.place_of(filter) else { return false };
        let subscription = session.subscriptions.remove(at).expect("it was just found");
        if subscription.is_shared() {
            delivery.members.leave(conns, key, &subscription.filter, Departure::Unsubscribed);
            self.member_known(conns, delivery, key, &subscription.filter);
        } else {
            delivery.subscriptions.remove_plain(conns, key.slot, at, &subscription);
            delivery.subscriptions.publish_flags(&conns.env);
        }
        true
    }
}

/// Before 5.0 a SUBACK has one code for all failures. MQTT 3.1.1, 3.9.3.
fn reasons_for(version: Version, mut reasons: Vec<ReasonCode>) -> Vec<ReasonCode> {
    if version < Version::V5 {
        for reason in reasons.iter_mut().filter(|reason| reason.is_error()) {
            *reason = ReasonCode::UnspecifiedError;
        }
    }
    reasons
}
