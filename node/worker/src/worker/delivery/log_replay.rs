//! Replay of the log for subscriptions that ask for earlier messages. Pages come from the thread that reads the history, and only
//! as the session has room. Until the replay ends, the session lags in the partitions of the subscription, so that newer
//! messages come behind the replayed ones.

use holdfast_codec::{Property, ReasonCode};
use holdfast_node_access::SecurityContext;
use holdfast_node_base::logged_message::LoggedMessage;
use holdfast_node_base::message::Record;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::history::{HistoryFilter, HistoryQuery, POSITION};
use holdfast_node_channel::{ConnectionKey, ReplayPage, ReplayRequest, RetainedHit};
use holdfast_node_context::awaited::Awaited;
use holdfast_node_context::close::Close;
use holdfast_node_session::Session;
use holdfast_node_state::session::record::Positions;
use holdfast_node_tail::origin::LogPosition;

use super::Delivery;
use super::backlogs::{LagStart, start_lag};
use crate::worker::connection::connections::Connections;
use crate::worker::connection::open::OpenConnection;
use crate::worker::reports::{drop_samples, refusals};

/// Messages of one page. Many clients may replay at once and read slowly, and each has a page in memory.
const PAGE_MESSAGES: usize = 256;
/// Bytes of the messages of one page, about.
const PAGE_BYTES: usize = 32 * 1024;
/// Bytes of the log that are read for one page.
const PAGE_READ_BYTES: u64 = 4 << 20;

/// Whether a client may replay.
pub(crate) fn may_replay(session: &Session) -> bool {
    session.client.security_context().is_none_or(SecurityContext::may_replay)
}

/// Ends the first replay if it is one of the log, and its client has lost the permission.
pub(super) fn end_forbidden_replay(open: &mut OpenConnection<'_>) {
    let first = open.session.outbound.waiting().retained_replays.front();
    let is_running = first.is_some_and(|replay| replay.log.is_some() && !replay.is_done());
    if !is_running || may_replay(open.session) {
        return;
    }
    if let Some(replay) = open.session.outbound.first_replay_mut() {
        replay.hits.clear();
        replay.requested = None;
        replay.next = None;
    }
    drop_samples::note_refused_replay(open);
}

/// Lets a session lag in all partitions of the subscriptions for which the log is replayed.
pub(crate) fn hold_newer_messages(conns: &mut Connections, delivery: &mut Delivery, slot: u32) {
    let route = conns.env.context.route;
    let Some(session) = conns.session_at(slot) else { return };
    let covers: Vec<_> = session
        .ordered_replays()
        .filter_map(|replay| Some(route.covers(session.subscription(&replay.filter)?.plain())))
        .collect();
    for partition in route.open_partitions().map(Partition::get) {
        let is_covered = covers.iter().any(|cover| cover.contains(Partition::new(partition)));
        if is_covered && conns.session_at(slot).is_some_and(|session| !session.outbound.is_lagging(partition))
        {
            let tail = LogPosition::new(partition, delivery.tails.next(partition));
            start_lag(conns, delivery, slot, LagStart::Gap(tail));
        }
    }
}

/// Asks for the next page of the first replay. If its subscription is gone, the replay ends.
pub(super) fn request_log_page(conns: &mut Connections, slot: u32) {
    let tag = Awaited::ReplayPage { number: conns.env.next_request() }.tag();
    let from = conns.env.reply_to(conns.key_at(slot), tag);
    let route = conns.env.context.route;
    let Some(session) = conns.session_at(slot) else { return };
    if session.outbound.commit.restoring {
        // Its subscriptions are not in place yet.
        return;
    }
    let Some(replay) = session.outbound.waiting().retained_replays.front() else { return };
    let topics = session.subscription(&replay.filter).map(|subscription| subscription.plain().to_owned());
    let Some(replay) = session.outbound.first_replay_mut() else { return };
    let (Some(log), None) = (&replay.log, replay.requested) else { return };
    let Some(topics) = topics else {
        replay.next = None;
        return conns.schedule_catch_up(slot);
    };
    replay.requested = Some(tag);
    let query = HistoryQuery {
        filter: HistoryFilter::topics(&topics),
        from: log.next.clone(),
        until: u64::MAX,
        below: replay.below.to_dense_in(route),
        messages_max: PAGE_MESSAGES,
        bytes_max: PAGE_BYTES,
        read_max: PAGE_READ_BYTES,
        time_max: std::time::Duration::MAX,
    };
    conns.env.out.replays.push(ReplayRequest { from, query });
}

/// A page of the log has arrived.
///
/// # Errors
/// The reason to close the connection if the log cannot be read here now, or retention has overtaken the replay.
/// The client can ask again.
pub(crate) fn log_page(
    conns: &mut Connections,
    delivery: &mut Delivery,
    answer: ReplayPage,
) -> Result<(), Close> {
    let ReplayPage { connection, tag, page } = answer;
    let Some(session) = conns.session(connection) else { return Ok(()) };
    // The subscription may be gone, and its replay with it.
    let replay = session.outbound.first_replay_mut().filter(|replay| replay.requested == Some(tag));
    let Some(replay) = replay else { return Ok(()) };
    replay.requested = None;
    let Some(page) = page else { return Err(Close::ByBroker(ReasonCode::ServerBusy)) };
    replay.hits.extend(page.messages.iter().map(with_position));
    match (page.next, &mut replay.log) {
        (Some(next), Some(log)) => log.next = next,
        _ => replay.next = None,
    }
    let is_durable = session.durable();
    conns.env.counters.lost_to_retention(page.removed + page.lost);
    if page.removed > 0 && !is_durable {
        // As for a session that lags: the client notices the gap, because its session ends.
        return Err(refusals::overtaken_by_retention(conns, connection));
    }
    delivery.holds.advanced(connection.slot, conns.env.now.monotonic);
    conns.schedule_catch_up(connection.slot);
    Ok(())
}

/// A message with its position as another User Property.
pub(super) fn with_position(message: &LoggedMessage) -> RetainedHit {
    let record = message.record();
    let position = message.position().to_string();
    let mut properties = record.properties.to_vec();
    Property::UserProperty(POSITION, &position).encode(&mut properties);
    let mut bytes = Vec::new();
    Record { properties: &properties, ..record }.encode(&mut bytes);
    let LoggedMessage { partition, offset, stamp, .. } = *message;
    RetainedHit { partition, offset, stamp, record: bytes.into() }
}

/// The next offset of each partition that the session reads.
pub(crate) fn positions(conns: &mut Connections, delivery: &Delivery, key: ConnectionKey) -> Positions {
    let outbound = &conns.open_session(key).outbound;
    let mut next = delivery.tails.all_next();
    for lag in &outbound.waiting().lags {
        next[usize::from(lag.partition)] = lag.next;
    }
    Positions::from_dense(&next)
}
