//! SUBSCRIBE until its subscriptions are in place, and UNSUBSCRIBE.

use std::sync::Arc;

use holdfast_codec::{ReasonCode, Subscribe, SubscribeOptions, TopicFilter, Unsubscribe};
use holdfast_node_access::subscription_bytes;
use holdfast_node_base::metrics::Limited;
use holdfast_node_channel::client_log::ClientLogKind;
use holdfast_node_channel::{self as channel, ConnectionKey};
use holdfast_node_session::{Outbound, RetainedReplay, Subscription};
use holdfast_node_state::session::op::{self, Kind};
use holdfast_node_state::session::record::{self, Position, Positions};
use prost::Message;

use super::joining::Join;
use super::quotas;
use super::replay::{REPLAYS_MAX, allowed_start, replay_start};
use super::{Received, Request, RequestKey, RequestedFilter, Requests, Stage};
use crate::worker::connection::connections::Connections;
use crate::worker::delivery::{Delivery, hold_newer_messages, positions, replays_changed};
use crate::worker::reports::client_events::named_filters;
use crate::worker::reports::{client_log, drop_samples};

/// Bytes of subscriptions in one commit, about. A SUBSCRIBE may hold more than one entry of the log takes.
const COMMIT_BYTES: usize = 256 * 1024;

/// A SUBSCRIBE that takes effect now.
struct Started {
    key: RequestKey,
    filters: Vec<RequestedFilter>,
    /// Next offset of each partition; `None`: some partition has no leader.
    starts: Option<Positions>,
}

impl Requests {
    /// Handles a SUBSCRIBE: its subscriptions match from now on, and the hub is asked for their starts.
    pub(crate) fn subscribe(
        &mut self,
        conns: &mut Connections,
        delivery: &mut Delivery,
        key: ConnectionKey,
        request: Received<'_, Subscribe<'_>>,
    ) {
        let Received { packet, operator } = request;
        let mut filters_max = conns.env.settings.subscribe_filters_max;
        if let (None, Some(limit)) = (&operator, conns.open_session(key).client.refused_by()) {
            conns.env.counters.limited(limit);
            filters_max = 0;
        }
        let replayed_from = allowed_start(conns, key, packet);
        let session = conns.open_session(key);
        let mut replays = session.outbound.log_replays().count() + self.requested_replays(key);
        let client = &conns.open_session(key).client;
        let mut reasons = Vec::with_capacity(packet.filters.len());
        let mut filters = Vec::new();
        for (at, (filter, options)) in packet.filters.iter().enumerate() {
            match filter {
                Ok(_) if at >= filters_max => reasons.push(ReasonCode::QuotaExceeded),
                Ok(filter) => {
                    let mut subscription = Subscription::new(filter, *options, packet.subscription_id);
                    if !client.may_subscribe(&subscription) {
                        reasons.push(ReasonCode::NotAuthorized);
                        continue;
                    }
                    match &replayed_from {
                        Ok(Some(_)) if replays >= REPLAYS_MAX && !subscription.is_shared() => {
                            reasons.push(ReasonCode::QuotaExceeded);
                            continue;
                        }
                        Ok(value) if value.is_none() || !subscription.is_shared() => {
                            replays += usize::from(value.is_some());
                            subscription.replayed_from.clone_from(value);
                        }
                        refused => {
                            // The members of a shared subscription have one cursor.
                            let shared = ReasonCode::SharedSubscriptionsNotSupported;
                            reasons.push(refused.as_ref().err().copied().unwrap_or(shared));
                            continue;
                        }
                    }
                    reasons.push(granted(options));
                    if client.bridge {
                        subscription.set_bridge_options();
                    }
                    filters.push(RequestedFilter { subscription, at });
                }
                Err(_) => reasons.push(ReasonCode::TopicFilterInvalid),
            }
        }
        let room = quotas::subscription_room(conns, key, self.unstarted(key).map(|one| &*one.filter));
        add_unstarted(conns, delivery, key, &mut filters, &mut reasons, room);
        client_log::filters_checked(conns, key, packet, &reasons);
        drop_samples::note_refused_filter(conns, key, packet, &reasons);
        let covers =
            filters.iter().map(|one| conns.env.context.route.covers(one.subscription.plain())).collect();
        let request = RequestKey { connection: key, number: conns.env.next_request() };
        conns.open_session(key).requests.add_subscribe();
        conns.find_direct(key);
        let stage = Stage::Starts { filters };
        let named = named_filters(&conns.env, packet.filters.iter().map(|(filter, _)| filter.ok()));
        let since = conns.env.now.monotonic;
        self.open
            .insert(request, Request { packet_id: packet.packet_id, operator, reasons, stage, named, since });
        delivery.subscriptions.send_filter_changes(&mut conns.env);
        let from = conns.env.reply_to(key, request.awaited().tag());
        self.barriers.request(conns, key, channel::Request::Barrier(from, covers));
    }

    /// Replays that earlier SUBSCRIBEs of a connection ask for and that have not begun.
    fn requested_replays(&self, key: ConnectionKey) -> usize {
        self.unstarted(key).filter(|subscription| subscription.replayed_from.is_some()).count()
    }

    /// The subscriptions of a connection's SUBSCRIBEs that wait for their start.
    fn unstarted(&self, key: ConnectionKey) -> impl Iterator<Item = &Subscription> {
        let requests = self.open.range(RequestKey::all_of(key));
        let filters = requests.flat_map(|(_, request)| match &request.stage {
            Stage::Starts { filters } | Stage::Earlier { filters, .. } => &filters[..],
            _ => &[],
        });
        filters.map(|requested| &requested.subscription)
    }

    /// The hub has answered with the next offset of each partition; `None`: some partition has no leader.
    pub(crate) fn starts_known(
        &mut self,
        conns: &mut Connections,
        delivery: &mut Delivery,
        key: RequestKey,
        starts: Option<&Positions>,
    ) {
        let Some(request) = self.open.get_mut(&key) else { return };
        if let Stage::Starts { filters } = &mut request.stage {
            let (filters, starts) = (std::mem::take(filters), starts.cloned());
            request.stage = Stage::Earlier { filters, starts };
        }
        while let Some(started) = self.next_started(key.connection) {
            conns.open_session(key.connection).requests.subscribe_started();
            let Started { key, filters, starts } = started;
            match starts {
                Some(starts) => {
                    if filters.iter().any(|requested| requested.subscription.is_shared()) {
                        self.joining.insert(conns, key.connection, Join::Subscribe(key.number));
                    }
                    let stage = put_in_place(conns, delivery, key, filters, &starts);
                    self.open.entry(key).and_modify(|request| request.stage = stage);
                }
                None => self.start_failed(conns, delivery, key, filters),
            }
            replays_changed(delivery, conns, key.connection.slot);
            self.advance(conns, delivery, key);
        }
        conns.schedule_catch_up(key.connection.slot);
        conns.resume_reading(key.connection);
    }

    /// The first SUBSCRIBE of a connection that is not in place, if its starts are known.
    fn next_started(&mut self, key: ConnectionKey) -> Option<Started> {
        for (key, request) in self.open.range_mut(RequestKey::all_of(key)) {
            match &mut request.stage {
                Stage::Starts { .. } => return None,
                Stage::Earlier { filters, starts } => {
                    let started =
                        Started { key: *key, filters: std::mem::take(filters), starts: starts.take() };
                    request.stage =
                        Stage::Commits { left: 0, accepted: false, added: Vec::new(), joining: Vec::new() };
                    return Some(started);
                }
                _ => {}
            }
        }
        None
    }

    /// Refuses the subscriptions of a SUBSCRIBE, because some partition has no leader. The client may ask for them
    /// again.
    fn start_failed(
        &mut self,
        conns: &mut Connections,
        delivery: &mut Delivery,
        key: RequestKey,
        filters: Vec<RequestedFilter>,
    ) {
        let Some(request) = self.open.get_mut(&key) else { return };
        for reason in request.reasons.iter_mut().filter(|reason| !reason.is_error()) {
            *reason = ReasonCode::ImplementationSpecificError;
        }
        for RequestedFilter { subscription, .. } in filters {
            let filter = &subscription.filter;
            let added = conns.open_session(key.connection).subscription(filter);
            let unstarted = added.is_some_and(|added| added.starts.is_none());
            if unstarted && !self.is_requested(key.connection, filter) {
                self.remove_subscription(conns, delivery, key.connection, filter);
            }
        }
    }

    /// Handles an UNSUBSCRIBE: its subscriptions match no longer. The removal is committed where a session group keeps
    /// them.
    pub(crate) fn unsubscribe(
        &mut self,
        conns: &mut Connections,
        delivery: &mut Delivery,
        key: ConnectionKey,
        request: Received<'_, Unsubscribe<'_>>,
    ) {
        let Received { packet, operator } = request;
        let mut reasons = Vec::with_capacity(packet.filters.len());
        let mut gone = Vec::new();
        let mut shared = false;
        for filter in &packet.filters {
            let valid = TopicFilter::parse(filter, &conns.env.settings.limits).is_some();
            let removed = self.remove_subscription(conns, delivery, key, filter);
            shared |= removed && filter.starts_with("$share/");
            reasons.push(match (removed, valid) {
                (true, _) => ReasonCode::Success,
                (false, true) => ReasonCode::NoSubscriptionExisted,
                (false, false) => ReasonCode::TopicFilterInvalid,
            });
            if removed {
                gone.push((*filter).to_owned());
            }
        }
        client_log::filters_changed(conns, key, ClientLogKind::Unsubscribed, gone.iter().map(String::as_str));
        let number = conns.env.next_request();
        let request = RequestKey { connection: key, number };
        let session = conns.open_session(key);
        gone.sort_unstable();
        session.outbound.drop_replays(&gone);
        replays_changed(delivery, conns, key.slot);
        let session = conns.open_session(key);
        session.requests.add_unsubscribe();
        let commits = usize::from((session.durable() || shared) && !gone.is_empty());
        if commits > 0 {
            let (client_id, epoch, group) = (session.client_id.to_string(), session.epoch, session.group);
            let op = Kind::Unsubscribe(op::Unsubscribe { client_id, epoch, filters: gone, number });
            conns.env.send_session_op(key, request.awaited(), group, op);
        }
        let stage = Stage::Removal { left: commits };
        let parsed =
            packet.filters.iter().map(|filter| TopicFilter::parse(filter, &conns.env.settings.limits));
        let named = named_filters(&conns.env, parsed);
        let since = conns.env.now.monotonic;
        self.open
            .insert(request, Request { packet_id: packet.packet_id, operator, reasons, stage, named, since });
        self.advance(conns, delivery, request);
    }
}

/// Adds the subscriptions of a SUBSCRIBE, which match from now on although their start is not known. Those beyond the
/// limit of the session are refused. A shared one is added later, because its dispatcher matches it.
fn add_unstarted(
    conns: &mut Connections,
    delivery: &mut Delivery,
    key: ConnectionKey,
    filters: &mut Vec<RequestedFilter>,
    reasons: &mut [ReasonCode],
    mut room: Option<(u64, Limited)>,
) {
    let maximum = conns.env.settings.subscriptions_max;
    let mut count = conns.open_session(key).subscriptions.count();
    filters.retain(|RequestedFilter { subscription, at }| {
        if conns.open_session(key).place_of(&subscription.filter).is_some() {
            return true;
        }
        if count >= maximum {
            reasons[*at] = ReasonCode::QuotaExceeded;
            return false;
        }
        if let Some((bytes, limit)) = &mut room {
            let Some(left) = bytes.checked_sub(subscription_bytes(&subscription.filter)) else {
                conns.env.counters.limited(*limit);
                reasons[*at] = ReasonCode::QuotaExceeded;
                return false;
            };
            *bytes = left;
        }
        count += 1;
        if !subscription.is_shared() {
            delivery.subscriptions.announce(&conns.env, subscription);
            delivery.subscriptions.add(conns, key, subscription.clone());
        }
        true
    });
    for lag in conns.open_session(key).outbound.lags_mut() {
        // The log reader may have been asked without these filters.
        lag.requested_to = lag.requested_to.min(delivery.tails.next(lag.partition));
    }
}

/// Puts the subscriptions of a SUBSCRIBE in place: they get every message from `starts` on, and none below. Returns the
/// next stage of the request.
fn put_in_place(
    conns: &mut Connections,
    delivery: &mut Delivery,
    key: RequestKey,
    filters: Vec<RequestedFilter>,
    barrier: &Positions,
) -> Stage {
    let route = conns.env.context.route;
    let (mut added, mut joining) = (Vec::new(), Vec::new());
    let (mut records, mut replays) = (Vec::new(), Vec::new());
    let names = filters.iter().map(|requested| &*requested.subscription.filter);
    client_log::filters_changed(conns, key.connection, ClientLogKind::Subscribed, names);
    for requested in filters {
        let cover = route.covers(requested.subscription.plain());
        let starts = barrier.covered(cover);
        let mut subscription = Subscription { starts: Some(starts.clone()), ..requested.subscription };
        let now = conns.env.now.group;
        let session = conns.open_session(key.connection);
        let old = session.subscription(&subscription.filter);
        let replay_start = replay_start(&mut subscription, old, session.durable(), now);
        let existed = delivery.subscriptions.put(conns, key.connection, subscription.clone());
        if !existed {
            added.push(Arc::clone(&subscription.filter));
        }
        records.push(subscription.to_record(starts.clone()));
        if subscription.is_shared() {
            joining.push(subscription);
            continue;
        }
        if record::retained_wanted(subscription.options, existed) {
            let number = conns.open_session(key.connection).outbound.next_replay();
            let below = if existed {
                not_before_session(conns, delivery, key.connection, &starts)
            } else {
                starts.clone()
            };
            let below = with_lagging_partitions(below, barrier, &conns.open_session(key.connection).outbound);
            let replay = RetainedReplay::new(Arc::clone(&subscription.filter), below, number);
            replays.push(RetainedReplay { barrier: Some(barrier.clone()), ..replay });
        }
        if let Some(start) = replay_start {
            // An existing subscription goes on from where the session is.
            let below =
                if existed { positions(conns, delivery, key.connection).covered(cover) } else { starts };
            let outbound = &mut conns.open_session(key.connection).outbound;
            // The newest replay of a filter takes the place of the others.
            outbound.drop_log_replays(&subscription.filter);
            replays.retain(|replay| replay.log.is_none() || replay.filter != subscription.filter);
            let number = outbound.next_replay();
            replays.push(RetainedReplay::of_log(subscription.filter, below, number, start));
        }
    }
    let left = commit(conns, key, records, &replays);
    let outbound = &mut conns.open_session(key.connection).outbound;
    outbound.drop_resumed_rounds(&replays);
    outbound
        .waiting_mut()
        .replays_after_suback
        .extend(replays.into_iter().map(|replay| (key.number, replay)));
    hold_newer_messages(conns, delivery, key.connection.slot);
    Stage::Commits { left, accepted: false, added, joining }
}

/// Adds the offsets of a barrier in the partitions in which the session lags. The record of a replay has no barrier, so the next
/// connection would otherwise send only a part of the backlog before the retained messages, and break its order.
fn with_lagging_partitions(below: Positions, barrier: &Positions, outbound: &Outbound) -> Positions {
    if outbound.waiting().lags.is_empty() {
        return below;
    }
    let is_missing =
        |end: &Position| below.get(end.partition).is_none() && outbound.is_lagging(end.partition as u16);
    let mut all: Vec<Position> = below.iter().chain(barrier.iter().filter(is_missing)).collect();
    all.sort_unstable_by_key(|end| end.partition);
    all.into_iter().collect()
}

/// The starts, or the positions of the session where an existing subscription has gone on beyond them.
fn not_before_session(
    conns: &mut Connections,
    delivery: &Delivery,
    key: ConnectionKey,
    starts: &Positions,
) -> Positions {
    let lags = &conns.open_session(key).outbound.waiting().lags;
    let reached = |start: Position| {
        let partition = u16::try_from(start.partition).expect("a partition number");
        let lag = lags.iter().find(|lag| lag.partition == partition);
        Position {
            next: lag.map_or_else(|| delivery.tails.next(partition), |lag| lag.next).max(start.next),
            ..start
        }
    };
    // Equal positions are shared, in memory and in the session group.
    if starts.iter().all(|start| reached(start) == start) {
        starts.clone()
    } else {
        starts.iter().map(reached).collect()
    }
}

/// Commits the subscriptions of a durable session, and the shared ones of any session. Returns the number of commits.
fn commit(
    conns: &mut Connections,
    key: RequestKey,
    subscriptions: Vec<record::Subscription>,
    replays: &[RetainedReplay],
) -> usize {
    let session = conns.open_session(key.connection);
    let (durable, group, epoch) = (session.durable(), session.group, session.epoch);
    let client_id = session.client_id.to_string();
    let mut replays = replays.iter().filter(|_| durable).peekable();
    let (mut parts, mut room): (Vec<op::Subscribe>, usize) = (Vec::new(), 0);
    for subscription in subscriptions.into_iter().filter(|one| durable || one.filter.starts_with("$share/")) {
        let mut owed = Vec::new();
        while let Some(replay) = replays.next_if(|replay| *replay.filter == *subscription.filter) {
            owed.push(replay.record());
        }
        let bytes = subscription.encoded_len() + owed.iter().map(Message::encoded_len).sum::<usize>();
        if parts.is_empty() || bytes > room {
            parts.push(op::Subscribe { client_id: client_id.clone(), epoch, ..Default::default() });
            room = COMMIT_BYTES;
        }
        room = room.saturating_sub(bytes);
        let part = parts.last_mut().expect("pushed when empty");
        part.subscriptions.push(subscription);
        part.owed.extend(owed);
    }
    let commits = parts.len();
    for part in parts {
        conns.env.send_session_op(key.connection, key.awaited(), group, Kind::Subscribe(part));
    }
    commits
}

fn granted(options: &SubscribeOptions) -> ReasonCode {
    match options.qos.get() {
        0 => ReasonCode::GRANTED_QOS_0,
        1 => ReasonCode::GrantedQos1,
        _ => ReasonCode::GrantedQos2,
    }
}
