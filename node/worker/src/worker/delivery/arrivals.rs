//! Entries and QoS 0 batches as they reach a worker. Each record is delivered at once, or when its turn has come.

use std::rc::Rc;
use std::sync::Arc;

use holdfast_log::Entry;
use holdfast_node_backlog::receiver::{Matches, Target};
use holdfast_node_backlog::{Arrival, LiveRecord, Source};
use holdfast_node_base::message::Record;
use holdfast_node_base::metrics::Dropped;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::SelectedRecords;
use holdfast_node_channel::arrivals::Piece;
use holdfast_node_context::environment::Environment;
use holdfast_node_sieve::Place;
use holdfast_node_tail::origin::{Candidate, LogPosition, LogRecord, Message, Origin, records_from};

use super::{Audience, Delivery, broadcasts};
use crate::worker::connection::connections::Connections;
use crate::worker::shared::{Dispatcher, ShareContext};

/// Steps of a worker for which a batch needs one record to be sifted. A few records are matched as fast.
const STEP_PER_SIFTED_RECORD: usize = 128;
/// Workers from which on every batch is sifted. They share its hashes, and most of them have no receiver.
const MANY_WORKERS: u32 = 8;

/// Whether a batch with so many records is sifted before it is matched.
#[inline]
pub(crate) fn is_sifted(env: &Environment, records: usize) -> bool {
    let workers = env.context.workers;
    workers >= MANY_WORKERS || workers > 1 && records >= env.step / STEP_PER_SIFTED_RECORD
}

/// Delivers the next records of a partition to the readers that follow its tail, and adds them to the tail.
///
/// `passed` are the only records that may have receivers; `None`: any may.
pub(crate) fn receive_piece(
    conns: &mut Connections,
    delivery: &mut Delivery,
    dispatcher: &mut Dispatcher,
    piece: &Piece,
    passed: Option<&[Place]>,
) {
    if let Some(last) = piece.entries().last() {
        delivery.order.entry_arriving(&conns.env, last.stamp.get());
    }
    match piece {
        Piece::Entry(partition, entry) => {
            deliver_entries(conns, delivery, dispatcher, *partition, piece.entries(), passed);
            delivery.tails.push(*partition, Arc::clone(entry));
            delivery.order.entry_arrived(partition.get(), entry.proposer);
        }
        Piece::Selected(records) => {
            let partition = records.partition;
            follow_gap(conns, delivery, dispatcher, records);
            deliver_entries(conns, delivery, dispatcher, partition, piece.entries(), passed);
            delivery.tails.push_selected(records);
            for proposer in records.summary.proposers.iter().chain(&records.passed) {
                delivery.order.entry_arrived(partition.get(), *proposer);
            }
        }
    }
    delivery.backlogs.wake_blocked(conns);
    dispatcher.wake_blocked();
}

/// If a feed has skipped offsets, all readers of the partition lag from there.
fn follow_gap(
    conns: &mut Connections,
    delivery: &mut Delivery,
    dispatcher: &mut Dispatcher,
    records: &SelectedRecords,
) {
    let SelectedRecords { partition, is_first, from, .. } = *records;
    let next = delivery.tails.next(partition.get());
    if from > next {
        if !is_first {
            broadcasts::add_gap(conns, delivery, LogPosition::new(partition.get(), next));
            dispatcher.start_lags(&conns.env, partition, next);
        }
        delivery.tails.restart(partition, from);
    }
}

fn deliver_entries(
    conns: &mut Connections,
    delivery: &mut Delivery,
    dispatcher: &mut Dispatcher,
    partition: Partition,
    entries: &[Arc<Entry>],
    passed: Option<&[Place]>,
) {
    if delivery.subscriptions.is_empty() {
        return;
    }
    let Some(passed) = passed else {
        for entry in entries {
            deliver_records(conns, delivery, dispatcher, partition, entry, records_from(entry, 0));
        }
        return;
    };
    for places in passed.chunk_by(|one, next| one.source == next.source) {
        let entry = &entries[places[0].source as usize];
        let mut walk = records_from(entry, 0);
        let records = places.iter().filter_map(|place| {
            walk.skip_to(entry, Candidate::at(entry.base.get() + u64::from(place.nth), place.rest_bytes));
            walk.next()
        });
        deliver_records(conns, delivery, dispatcher, partition, entry, records);
    }
}

/// `records` are of `entry`, each with its offset and the bytes that begin with it.
#[inline(always)]
fn deliver_records<'a>(
    conns: &mut Connections,
    delivery: &mut Delivery,
    dispatcher: &mut Dispatcher,
    partition: Partition,
    entry: &Arc<Entry>,
    records: impl Iterator<Item = (u64, Record<'a>, &'a [u8])>,
) {
    let mut arrival = None;
    for (offset, record, bytes) in records {
        let Some(expiry) = conns.env.expiry_left(&record, entry.stamp.get()) else {
            count_expired(conns, delivery, &record);
            continue;
        };
        let position = *delivery.arriving.insert(LogPosition::new(partition.get(), offset));
        let message = Message { record: &record, expiry, origin: Origin::Log(LogRecord { position, entry }) };
        if delivery.order.passes(&record) || record.is_copy() {
            delivery.deliver(conns, dispatcher, message);
        } else {
            let arrival =
                arrival.get_or_insert_with(|| Arrival::new(Source::Log(partition.get(), Arc::clone(entry))));
            deliver_or_hold(conns, delivery, dispatcher, arrival, message, bytes);
        }
    }
    delivery.arriving = None;
}

/// An expired record counts as dropped only where it has a receiver.
#[cold]
fn count_expired(conns: &mut Connections, delivery: &mut Delivery, record: &Record<'_>) {
    let matches = delivery.subscriptions.receivers(record.topic, conns);
    let has_receiver = !matches.receivers.is_empty() || matches.broadcast.is_some();
    conns.env.counters.dropped_some(Dropped::Expired, u32::from(has_receiver && !record.is_copy()));
}

/// The records of a batch of QoS 0 that are left for a later turn.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Undelivered {
    /// Number of the records before them.
    pub(crate) after: u32,
    pub(crate) bytes: usize,
}

/// Delivers QoS 0 records: at least one, and then for as long as the turn has work left. `passed` as for [`receive_piece`].
pub(crate) fn receive_qos0(
    conns: &mut Connections,
    delivery: &mut Delivery,
    dispatcher: &mut Dispatcher,
    source: &Source,
    passed: Option<&[Place]>,
) -> Undelivered {
    let Source::Qos0 { stamp, ref terms, .. } = *source else { return Undelivered::default() };
    let own_terms = dispatcher.set_router_terms(Arc::clone(terms));
    let all = source.bytes();
    let mut places = passed.map(<[Place]>::iter);
    let mut left = Undelivered { after: 0, bytes: all.len() };
    let mut topic = "";
    let mut arrival = None;
    while left.after == 0 || !delivery.events.is_turn_spent(&conns.env) {
        if let Some(places) = &mut places {
            left = places.next().map_or_else(Undelivered::default, |place| Undelivered {
                after: place.nth,
                bytes: place.rest_bytes as usize,
            });
        }
        let rest = &all[all.len() - left.bytes..];
        // The bytes of another node may be anything.
        let Some((record, more)) = Record::decode_after(rest, topic) else {
            left.bytes = 0;
            break;
        };
        if let Some(expiry) = conns.env.expiry_left(&record, stamp) {
            let message = Message { record: &record, expiry, origin: Origin::Qos0 { stamp } };
            if delivery.order.passes(&record) {
                delivery.deliver(conns, dispatcher, message);
            } else {
                let arrival = arrival.get_or_insert_with(|| Arrival::new(source.clone()));
                deliver_or_hold(conns, delivery, dispatcher, arrival, message, rest);
            }
        }
        left = Undelivered { after: left.after + 1, bytes: more.len() };
        topic = record.topic;
    }
    dispatcher.set_router_terms(own_terms);
    left
}

fn deliver_or_hold(
    conns: &mut Connections,
    delivery: &mut Delivery,
    dispatcher: &mut Dispatcher,
    arrival: &mut Arrival,
    message: Message<'_>,
    bytes: &[u8],
) {
    let is_stored = message.origin.position().is_some();
    if is_stored && delivery.order.has_postponed() {
        dispatch_postponed(conns, delivery, dispatcher, message.record);
    }
    let matches = delivery.subscriptions.receivers(message.record.topic, conns);
    let is_postponed = !is_stored
        && delivery.order.must_postpone(message.record)
        && matches.receivers.iter().any(|receiver| receiver.share().is_some());
    let waits =
        |receiver: &&_| delivery.audience(conns, dispatcher, receiver, message.origin) == Audience::InTurn;
    let (waiting, is_broadcast) =
        (matches.receivers.iter().filter(waits).count(), matches.broadcast.is_some());
    let shares = || shares_among(&matches, |at| dispatcher.waits_for_turn(at, message.origin));
    let is_held = (waiting > 0 || is_broadcast || is_postponed)
        && delivery.order.hold(&conns.env, arrival, message, bytes, &matches, shares);
    if is_held && is_postponed {
        // Integrations, the other receivers at the arrival, read only the copy of a routed message.
        let others = shares_among(&matches, |at| !dispatcher.waits_for_turn(at, message.origin));
        delivery.order.postpone(message.record, others);
    } else if !is_held || is_broadcast || waiting < matches.receivers.len() {
        let audience = if is_held { Audience::AtArrival } else { Audience::All };
        delivery.deliver_matched(conns, dispatcher, message, matches, audience);
    }
}

/// The sorted indices of some of the shared subscriptions that match.
fn shares_among(matches: &Matches, is_chosen: impl Fn(u32) -> bool) -> Option<Rc<[u32]>> {
    let shares = matches.receivers.iter().filter_map(Target::share);
    let mut chosen: Vec<u32> = shares.filter(|at| is_chosen(*at)).collect();
    chosen.sort_unstable();
    (!chosen.is_empty()).then(|| chosen.into())
}

/// Gives shared subscriptions the postponed messages of the publisher and topic of `last`, up to that record.
#[inline(never)]
fn dispatch_postponed(
    conns: &mut Connections,
    delivery: &mut Delivery,
    dispatcher: &mut Dispatcher,
    last: &Record<'_>,
) {
    while let Some(waiting) = delivery.order.take_postponed(last) {
        let (record, origin) = waiting.decode();
        // An expired one is counted in its turn.
        let Some(expiry) = conns.env.expiry_left(&record, origin.stamp()) else { continue };
        let matches = delivery.subscriptions.receivers(record.topic, conns);
        let own_terms = Arc::clone(dispatcher.router_terms());
        let message = Message { record: &record, expiry, origin };
        dispatch_in_turn(conns, delivery, dispatcher, &waiting, message, &matches);
        dispatcher.set_router_terms(own_terms);
    }
}

/// Delivers the waiting records whose turn has come.
pub(crate) fn release(conns: &mut Connections, delivery: &mut Delivery, dispatcher: &mut Dispatcher) {
    while delivery.order.begin_pass() {
        let own_terms = Arc::clone(dispatcher.router_terms());
        while let Some((ticket, mut waiting)) = delivery.order.next_ready() {
            let version = delivery.subscriptions.version();
            let receivers = waiting.receivers.take().filter(|_| waiting.version == version);
            let (record, origin) = waiting.decode();
            if delivery.order.has_postponed() && origin.position().is_none() {
                dispatch_postponed(conns, delivery, dispatcher, &record);
            }
            let matches = match receivers {
                Some(receivers) => Matches { receivers, broadcast: None, version },
                None => delivery.subscriptions.receivers(record.topic, conns),
            };
            match conns.env.expiry_left(&record, origin.stamp()) {
                Some(expiry) => {
                    let message = Message { record: &record, expiry, origin };
                    dispatch_in_turn(conns, delivery, dispatcher, &waiting, message, &matches);
                    delivery.deliver_matched(conns, dispatcher, message, matches, Audience::InTurn);
                }
                None => conns.env.counters.dropped(Dropped::Expired),
            }
            delivery.order.remove(ticket, waiting);
        }
        dispatcher.set_router_terms(own_terms);
        delivery.backlogs.wake_blocked(conns);
        dispatcher.wake_blocked();
    }
}

/// Gives a message whose turn has come to the shared subscriptions that have waited for it, and that still match.
fn dispatch_in_turn(
    conns: &mut Connections,
    delivery: &mut Delivery,
    dispatcher: &mut Dispatcher,
    waiting: &LiveRecord,
    message: Message<'_>,
    matches: &Matches,
) {
    let (Some(shares), Source::Qos0 { terms, .. }) = (&waiting.shares, &*waiting.source) else { return };
    dispatcher.set_router_terms(Arc::clone(terms));
    let context =
        &mut ShareContext { env: &mut conns.env, tails: &delivery.tails, order: &mut delivery.order };
    for at in matches.receivers.iter().filter_map(Target::share).filter(|at| shares.binary_search(at).is_ok())
    {
        dispatcher.dispatch(context, at, message);
    }
}
