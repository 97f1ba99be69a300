//! Entries and QoS 0 batches as they reach a worker. Each record is delivered at once, or when its turn has come.

use std::rc::Rc;
use std::sync::Arc;

use holdfast_log::Entry;
use holdfast_node_base::message::Record;
use holdfast_node_base::metrics::Dropped;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::SelectedRecords;
use holdfast_node_tail::origin::{LogPosition, LogRecord, Message, Origin, records_from};

use super::{Audience, Delivery, broadcasts};
use crate::worker::connection::connections::Connections;
use crate::worker::matching::receiver::{Matches, Target};
use crate::worker::order::{Arrival, LiveRecord, Source};
use crate::worker::shared::{Dispatcher, ShareContext};

/// Handles the next entry of a local partition.
pub(crate) fn receive_entry(
    conns: &mut Connections,
    delivery: &mut Delivery,
    dispatcher: &mut Dispatcher,
    partition: Partition,
    entry: Arc<Entry>,
) {
    let proposer = entry.proposer;
    add_entry(conns, delivery, dispatcher, partition, entry);
    delivery.order.entry_arrived(partition.get(), proposer);
}

/// Handles the records of a feed. If it has skipped offsets, all readers of the partition lag from there.
pub(crate) fn receive_selected(
    conns: &mut Connections,
    delivery: &mut Delivery,
    dispatcher: &mut Dispatcher,
    records: &SelectedRecords,
) {
    let SelectedRecords { partition, is_first, from, through, ref entries } = *records;
    let next = delivery.tails.next(partition.get());
    if from > next {
        if !is_first {
            broadcasts::add_gap(conns, delivery, LogPosition::new(partition.get(), next));
            dispatcher.start_lags(&conns.env, partition, next);
        }
        delivery.tails.restart(partition, from);
    }
    for entry in entries {
        delivery.tails.skip_unmatched(partition, entry.base.get());
        add_entry(conns, delivery, dispatcher, partition, Arc::clone(entry));
    }
    delivery.tails.skip_unmatched(partition, through);
    // Only now, because several may be parts of one entry.
    entries.iter().for_each(|entry| delivery.order.entry_arrived(partition.get(), entry.proposer));
}

/// Delivers an entry to the readers that follow the tail, and adds it to the tail.
fn add_entry(
    conns: &mut Connections,
    delivery: &mut Delivery,
    dispatcher: &mut Dispatcher,
    partition: Partition,
    entry: Arc<Entry>,
) {
    if !delivery.subscriptions.is_empty() {
        let (stamp, mut arrival) = (entry.stamp.get(), None);
        for (offset, record, bytes) in records_from(&entry, 0) {
            let Some(expiry) = conns.env.expiry_left(&record, stamp) else {
                conns.env.counters.dropped_some(Dropped::Expired, u32::from(!record.is_copy()));
                continue;
            };
            let position = *delivery.arriving.insert(LogPosition::new(partition.get(), offset));
            let message = Message {
                record: &record,
                expiry,
                origin: Origin::Log(LogRecord { position, entry: &entry }),
            };
            if delivery.order.passes(&record) || record.is_copy() {
                delivery.deliver(conns, dispatcher, message);
            } else {
                let arrival = arrival
                    .get_or_insert_with(|| Arrival::new(Source::Log(partition.get(), Arc::clone(&entry))));
                deliver_or_hold(conns, delivery, dispatcher, arrival, message, bytes);
            }
        }
        delivery.arriving = None;
    }
    delivery.tails.push(partition, entry);
    delivery.backlogs.wake_blocked(conns);
    dispatcher.wake_blocked();
}

/// Handles QoS 0 records.
pub(crate) fn receive_qos0(
    conns: &mut Connections,
    delivery: &mut Delivery,
    dispatcher: &mut Dispatcher,
    source: &Source,
) {
    let Source::Qos0 { stamp, ref terms, .. } = *source else { return };
    let own_terms = dispatcher.set_router_terms(Arc::clone(terms));
    let (mut rest, mut topic, mut arrival) = (source.bytes(), "", None);
    // The bytes of another node may be anything.
    while let Some((record, more)) = Record::decode_after(rest, topic) {
        if let Some(expiry) = conns.env.expiry_left(&record, stamp) {
            let message = Message { record: &record, expiry, origin: Origin::Qos0 { stamp } };
            if delivery.order.passes(&record) {
                delivery.deliver(conns, dispatcher, message);
            } else {
                let arrival = arrival.get_or_insert_with(|| Arrival::new(source.clone()));
                deliver_or_hold(conns, delivery, dispatcher, arrival, message, rest);
            }
        }
        (rest, topic) = (more, record.topic);
    }
    dispatcher.set_router_terms(own_terms);
}

fn deliver_or_hold(
    conns: &mut Connections,
    delivery: &mut Delivery,
    dispatcher: &mut Dispatcher,
    arrival: &mut Arrival,
    message: Message<'_>,
    bytes: &[u8],
) {
    let matches = delivery.subscriptions.receivers(message.record.topic, conns);
    let waits =
        |receiver: &&_| delivery.audience(conns, dispatcher, receiver, message.origin) == Audience::InTurn;
    let (waiting, is_broadcast) =
        (matches.receivers.iter().filter(waits).count(), matches.broadcast.is_some());
    let shares = || waiting_shares(dispatcher, &matches, message.origin);
    let is_held = (waiting > 0 || is_broadcast)
        && delivery.order.hold(&conns.env, arrival, message, bytes, &matches, shares);
    if !is_held || is_broadcast || waiting < matches.receivers.len() {
        let audience = if is_held { Audience::AtArrival } else { Audience::All };
        delivery.deliver_matched(conns, dispatcher, message, matches, audience);
    }
}

/// The sorted indices of the shared subscriptions that get a message only when its turn has come.
fn waiting_shares(dispatcher: &Dispatcher, matches: &Matches, origin: Origin<'_>) -> Option<Rc<[u32]>> {
    let shares = matches.receivers.iter().filter_map(Target::share);
    let mut waiting: Vec<u32> = shares.filter(|at| dispatcher.waits_for_turn(*at, origin)).collect();
    waiting.sort_unstable();
    (!waiting.is_empty()).then(|| waiting.into())
}

/// Delivers the waiting records whose turn has come.
pub(crate) fn release(conns: &mut Connections, delivery: &mut Delivery, dispatcher: &mut Dispatcher) {
    while delivery.order.begin_pass() {
        let own_terms = Arc::clone(dispatcher.router_terms());
        while let Some((ticket, mut waiting)) = delivery.order.next() {
            let version = delivery.subscriptions.version();
            let receivers = waiting.receivers.take().filter(|_| waiting.version == version);
            let (record, origin) = waiting.decode();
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
