//! Sessions that lag. They read the log from their position on, first from the worker's tail and then from the disk, as
//! far as they have room.

use std::sync::Arc;

use holdfast_node_base::message::records;
use holdfast_node_base::metrics::Dropped;
use holdfast_node_base::offsets::messages_between;
use holdfast_node_base::routing::Cover;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::{ConnectionKey, ReadAnswer, ReadRequest};

use super::broadcasts::{self, reads};
use super::holds::held_from;
use super::integration_queue::{count_expired, count_lost};
use super::resend::send_resends;
use super::retained_replay::replay_retained;
use super::shared_reads::Plan;
use super::{Delivery, Offer};
use crate::session::Lag;
use crate::worker::client_events::{add_drops, message_dropped};
use crate::worker::close::Close;
use crate::worker::connections::Connections;
use crate::worker::origin::{LogPosition, LogRecord, Message, Origin};
use crate::worker::refusals;
use crate::worker::subscription_index::receiver_in_slot;
use crate::worker::tail::TailRead;

/// Messages that one session gets in one turn at most, so that the other sessions get their share.
const TURN_MESSAGES_MAX: usize = 512;
/// Records that a resumed session looks through in the tail. If it has missed more, and its worker has many
/// subscriptions, the index of the log reader is cheaper.
const MISSED_MAX: u64 = 16;

/// Sessions that catch up, and assigned messages that wait for their entries.
#[derive(Debug, Default)]
pub(in crate::worker) struct CatchUp {
    /// Slots of connections with assigned messages whose entries have not arrived here.
    pub(super) awaiting_entries: Vec<u32>,
}

/// Reason why a session stopped reading a partition.
enum Stop {
    /// It has reached the tail.
    CaughtUp,
    /// It has no room.
    Full,
    /// The next message comes behind the retained ones of a new subscription.
    Held,
    /// It has used up its share of the turn.
    TurnOver,
    /// The next entry is not in memory.
    NotInMemory,
}

impl CatchUp {
    /// End of turn: every listed session reads on. Those that have more to read are listed again.
    pub(in crate::worker) fn end_turn(&mut self, conns: &mut Connections, delivery: &mut Delivery) {
        for _ in 0..conns.catching_up().min(conns.env.step.div_ceil(2)) {
            let Some(slot) = conns.next_catching_up() else { return };
            broadcasts::settle(conns, delivery, slot);
            self.catch_up(conns, delivery, slot);
        }
    }

    /// As [`log_read`]. A session that has used the index reads the rest of the tail at once, while that is short.
    pub(in crate::worker) fn log_read(
        &mut self,
        conns: &mut Connections,
        delivery: &mut Delivery,
        key: ConnectionKey,
        answer: &ReadAnswer,
    ) -> Result<(), Close> {
        log_read(conns, delivery, key, answer)?;
        let lag = conns
            .open_session(key)
            .outbound
            .lag(answer.partition.get())
            .filter(|lag| lag.next >= lag.fed_from);
        if lag.is_some_and(|lag| std::mem::take(&mut lag.prefers_index)) {
            self.catch_up(conns, delivery, key.slot);
        }
        Ok(())
    }

    fn catch_up(&mut self, conns: &mut Connections, delivery: &mut Delivery, slot: u32) {
        let Some(session) = conns.session_at(slot) else { return };
        let (is_held, is_ordered) = (session.is_held(), session.ordered_replays().next().is_some());
        let has_resent = send_resends(conns, delivery, slot);
        if is_held {
            if has_resent && !is_ordered {
                read_lags(conns, delivery, slot);
            }
            // Also without room: a replay that has no messages ends, and holds nothing up.
            replay_retained(conns, delivery, slot);
            if has_resent {
                self.send_assigned(conns, delivery, slot);
            }
        } else if has_resent
            && self.send_assigned(conns, delivery, slot)
            && (is_ordered || read_lags(conns, delivery, slot))
        {
            replay_retained(conns, delivery, slot);
        }
    }
}

/// Reads on in each partition in which a session lags. Returns whether it may get more in this turn.
fn read_lags(conns: &mut Connections, delivery: &mut Delivery, slot: u32) -> bool {
    let mut budget = TURN_MESSAGES_MAX;
    let mut at = 0;
    while let Some(lag) = conns.session_at(slot).and_then(|session| session.outbound.lags.get(at).copied()) {
        if lag.reading {
            at += 1;
            continue;
        }
        let (stop, next) = read_tail(conns, delivery, slot, lag, &mut budget);
        let lags = &mut conns.session_at(slot).expect("it lags").outbound.lags;
        lags[at].next = next;
        match stop {
            Stop::CaughtUp => {
                lags.swap_remove(at);
                if lags.is_empty() && (lag.prefers_index || lag.fed_from > 0) {
                    *lags = Vec::new();
                }
                conns.window_changed(slot);
            }
            Stop::Held => at += 1,
            Stop::NotInMemory => request_log_read(conns, delivery, slot, at),
            Stop::Full | Stop::TurnOver => {
                // The next partition is first then, so that a busy one does not hold up the others.
                lags.rotate_left(at + usize::from(next > lag.next));
                conns.window_changed(slot);
                if matches!(stop, Stop::TurnOver) {
                    conns.schedule_catch_up(slot);
                }
                return false;
            }
        }
    }
    true
}

/// Delivers messages of the worker's tail to a session that lags. Returns the next offset as well.
fn read_tail(
    conns: &mut Connections,
    delivery: &mut Delivery,
    slot: u32,
    lag: Lag,
    budget: &mut usize,
) -> (Stop, u64) {
    let (mut next, end) = (lag.next, held_from(conns, slot, lag.partition));
    while next < end {
        let uses_index = lag.prefers_index
            && next + MISSED_MAX < delivery.tails.next(lag.partition)
            && delivery.subscriptions.len() > conns.env.step;
        let read = if uses_index { TailRead::Missing } else { delivery.tails.read(&Lag { next, ..lag }) };
        let entry = match read {
            TailRead::Entry(entry) => Arc::clone(entry),
            TailRead::Missing if reads(conns, slot, Partition::new(lag.partition)) => {
                return (Stop::NotInMemory, next);
            }
            TailRead::Missing | TailRead::End => return (Stop::CaughtUp, next),
        };
        let from = LogRecord { position: LogPosition::new(lag.partition, next), entry: &entry };
        let (offer, reached) = deliver_entry(conns, delivery, slot, from, budget);
        next = reached;
        match offer {
            Offer::Full if next < end => return (Stop::Full, next),
            Offer::Done if *budget == 0 => return (Stop::TurnOver, next),
            Offer::Done | Offer::Full => {}
        }
    }
    (Stop::Held, next)
}

/// Delivers the records of one entry from a position on. Returns the next offset as well.
fn deliver_entry(
    conns: &mut Connections,
    delivery: &mut Delivery,
    slot: u32,
    from: LogRecord<'_>,
    budget: &mut usize,
) -> (Offer, u64) {
    let LogRecord { position: LogPosition { partition, offset: from }, entry } = from;
    let (base, end) = (entry.base.get(), held_from(conns, slot, partition));
    let mut walk = records(&entry.payload);
    walk.skip_records(from.saturating_sub(base));
    for (offset, record) in (from.max(base)..).zip(walk) {
        if offset >= end
            || conns.session_at(slot).is_some_and(|session| session.may_match_unstarted(record.topic))
        {
            return (Offer::Full, offset);
        }
        let position = LogPosition::new(partition, offset);
        let Some(receiver) = receiver_in_slot(conns, slot, &record, position) else { continue };
        let Some(expiry) = conns.env.expiry_left(&record, entry.stamp.get()) else {
            message_dropped(conns, slot, Dropped::Expired, record.topic);
            count_expired(conns, slot);
            continue;
        };
        delivery.encoded.clear();
        let origin = Origin::Log(LogRecord { position, entry });
        if delivery.offer(conns, &receiver, Message { record: &record, expiry, origin }) == Offer::Full {
            return (Offer::Full, offset);
        }
        *budget -= 1;
        if *budget == 0 {
            return (Offer::Done, offset + 1);
        }
    }
    (Offer::Done, entry.end().get())
}

/// Moves the lag at an index of a session on, or lets it wait for a read.
fn request_log_read(conns: &mut Connections, delivery: &mut Delivery, slot: u32, at: usize) {
    let (key, route) = (conns.key_at(slot), conns.env.context.route);
    let session = conns.open_session(key);
    let Lag { partition: number, next: from, .. } = session.outbound.lags[at];
    let (partition, tail) = (Partition::new(number), delivery.tails.next(number));
    let filters = session
        .plain_subscriptions()
        .map(|one| one.plain())
        .filter(|filter| route.covers(filter).contains(partition));
    let filters: Arc<[String]> = filters.map(str::to_owned).collect();
    let is_shared = from < tail && filters.iter().all(|filter| route.covers(filter) == Cover::All);
    let plan = if is_shared {
        delivery.shared_reads.plan(conns, key, (number, Arc::clone(&filters)), from)
    } else {
        Plan::Read(0)
    };
    let lag = &mut conns.open_session(key).outbound.lags[at];
    match plan {
        Plan::Skip(end) => lag.next = end.min(tail),
        Plan::Wait | Plan::Read(_) => (lag.reading, lag.requested_to) = (true, u64::MAX),
    }
    if let Plan::Read(tag) = plan {
        let (worker, connection) = (conns.env.context.worker, Some(key));
        conns.env.out.reads.push(ReadRequest {
            worker,
            connection,
            tag,
            partition,
            from,
            filters,
            offsets: Vec::new(),
        });
    }
}

/// Entries for a session that lags came from the log.
///
/// # Errors
/// The reason to close the connection if messages were truncated that its session had not read, and the session is not
/// durable.
fn log_read(
    conns: &mut Connections,
    delivery: &mut Delivery,
    key: ConnectionKey,
    answer: &ReadAnswer,
) -> Result<(), Close> {
    let partition = answer.partition.get();
    let session = conns.open_session(key);
    let durable = session.durable();
    let Some(lag) = session.outbound.lag(partition) else { return Ok(()) };
    lag.reading = false;
    let (mut next, requested_to) = (lag.next, lag.requested_to);
    let missed = messages_between(next, answer.truncated);
    if missed > 0 {
        count_lost(conns, key.slot, partition, next..answer.truncated);
        add_drops(conns, key.slot, Dropped::RetentionGap, missed);
        crate::worker::drop_samples::note(conns, key.slot, Dropped::RetentionGap, "", false);
        if !durable {
            // The hard limit of retention applies. The client notices the gap, because its session ends.
            return Err(refusals::overtaken_by_retention(conns, key));
        }
        tracing::warn!(missed, %answer.partition, "a session lost messages that the log no longer has");
    }
    next = next.max(answer.truncated);
    // Entries that this worker has not received yet come through its tail.
    let tail = delivery.tails.next(partition).min(requested_to);
    let mut budget = usize::MAX;
    let mut full = false;
    for entry in &answer.entries {
        if entry.end().get() <= next || entry.base.get() >= tail {
            continue;
        }
        let from = LogRecord { position: LogPosition::new(partition, next), entry };
        let (offer, reached) = deliver_entry(conns, delivery, key.slot, from, &mut budget);
        next = reached;
        if offer == Offer::Full {
            full = true;
            break;
        }
    }
    if !full {
        next = next.max(answer.through.min(tail));
    }
    Lag::advance(&mut conns.open_session(key).outbound.lags, partition, next);
    conns.window_changed(key.slot);
    delivery.holds.advanced(key.slot, conns.env.now.monotonic);
    if !full || next >= held_from(conns, key.slot, partition) {
        conns.schedule_catch_up(key.slot);
    }
    Ok(())
}
