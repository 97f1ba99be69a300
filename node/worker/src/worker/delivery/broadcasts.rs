//! Messages and gaps of feeds that concern more sessions than a turn can handle. They reach the sessions in steps.
//!
//! Invariant: before anything reads or changes the subscriptions, positions or output of a session, [`deliver_pending`] gives it the
//! broadcasts that it lacks. So it sees everything in the order in which the worker got it.

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;

use holdfast_log::Entry;
use holdfast_node_backlog::receiver::{SlotSet, receiver_of_record};
use holdfast_node_base::message::Record;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::{ConnectionKey, Event};
use holdfast_node_tail::origin::{LogPosition, LogRecord, Message, Origin};

use super::Audience;
use super::Delivery;
use super::backlogs::{self, LagStart};
use super::encoded::EncodedMessage;
use super::session_reader::reads;
use crate::worker::connection::connections::Connections;

/// Unfinished broadcasts, and their bytes. Beyond either the oldest is finished in one turn, which slows the publishers down.
const OPEN_MAX: usize = 256;
const OPEN_BYTES_MAX: usize = 32 << 20;
/// Further messages to a session that cost as much as the first.
const MESSAGES_PER_VISIT: usize = 8;

/// Unfinished broadcasts, the oldest first.
#[derive(Debug, Default)]
pub(crate) struct Broadcasts(VecDeque<Broadcast>);

#[derive(Debug)]
struct Broadcast {
    number: u64,
    content: Rc<Content>,
    /// Slots that no step has reached.
    slots: SlotSet,
}

#[derive(Debug)]
enum Content {
    Message {
        record: Vec<u8>,
        expiry: Option<u32>,
        source: OwnedOrigin,
        audience: Audience,
    },
    /// The feed has skipped the offsets from here on: the sessions that follow it read them from the log.
    Gap(LogPosition),
}

#[derive(Debug)]
enum OwnedOrigin {
    Qos0 { stamp: u64 },
    Log(LogPosition, Arc<Entry>),
}

impl Broadcasts {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The first offset of a partition that some session has neither got nor noted as its lag.
    pub(crate) fn first_open(&self, partition: u32) -> Option<u64> {
        self.after(0)
            .map(LagStart::position)
            .filter(|at| u32::from(at.partition) == partition)
            .map(|at| at.offset)
            .min()
    }

    /// The stored records and gaps that follow the broadcast with this number.
    pub(super) fn after(&self, number: u64) -> impl Iterator<Item = LagStart> {
        self.0.iter().filter(move |one| one.number > number).filter_map(|one| match *one.content {
            Content::Gap(at) => Some(LagStart::Gap(at)),
            Content::Message { source: OwnedOrigin::Log(at, _), .. } => Some(LagStart::Record(at)),
            Content::Message { .. } => None,
        })
    }

    fn is_over_limit(&self) -> bool {
        let bytes = |one: &Broadcast| match (&*one.content, &one.slots) {
            (Content::Message { record, .. }, SlotSet::Listed(slots)) => record.len() + size_of_val(&**slots),
            (Content::Message { record, .. }, SlotSet::Below(_)) => record.len(),
            _ => 0,
        };
        self.0.len() > OPEN_MAX || self.0.iter().skip(1).map(bytes).sum::<usize>() > OPEN_BYTES_MAX
    }
}

/// Begins to deliver a message to the sessions in these slots.
pub(super) fn add_message(
    conns: &mut Connections,
    delivery: &mut Delivery,
    message: Message<'_>,
    slots: SlotSet,
    audience: Audience,
) {
    let mut record = Vec::new();
    message.record.encode(&mut record);
    let source = match message.origin {
        Origin::Qos0 { stamp } => OwnedOrigin::Qos0 { stamp },
        Origin::Log(LogRecord { position, entry }) => OwnedOrigin::Log(position, Arc::clone(entry)),
    };

    add(conns, delivery, Content::Message { record, expiry: message.expiry, source, audience }, slots);
}

/// Begins to tell all sessions of a gap.
pub(super) fn add_gap(conns: &mut Connections, delivery: &mut Delivery, from: LogPosition) {
    add(conns, delivery, Content::Gap(from), SlotSet::Below(conns.slot_bound() as u32));
    if conns.slot_bound() <= conns.env.step {
        step(conns, delivery);
    }
}

fn add(conns: &mut Connections, delivery: &mut Delivery, content: Content, slots: SlotSet) {
    conns.index.newest.broadcast += 1;
    delivery.broadcasts.0.push_back(Broadcast {
        number: conns.index.newest.broadcast,
        content: Rc::new(content),
        slots,
    });
    while delivery.broadcasts.is_over_limit() {
        continue_oldest(conns, delivery, conns.env.step, 1);
    }
}

/// Gives the next sessions of the oldest broadcast all that they lack.
pub(crate) fn step(conns: &mut Connections, delivery: &mut Delivery) {
    // A look at a session that lacks nothing costs little.
    let (mut budget, open) = (conns.env.step * MESSAGES_PER_VISIT, delivery.broadcasts.0.len());
    while budget > 0 && !delivery.broadcasts.is_empty() {
        let count = conns.env.step.div_ceil(open.div_ceil(MESSAGES_PER_VISIT));
        budget =
            budget.saturating_sub(count + continue_oldest(conns, delivery, count, open) * MESSAGES_PER_VISIT);
    }
}

/// Gives up to `count` sessions the first `broadcasts`. Returns how many they lacked.
fn continue_oldest(
    conns: &mut Connections,
    delivery: &mut Delivery,
    count: usize,
    broadcasts: usize,
) -> usize {
    let Some(oldest) = delivery.broadcasts.0.front_mut() else { return 0 };
    let (slots, is_last) = match &mut oldest.slots {
        SlotSet::Listed(all) => (all.split_off(all.len().saturating_sub(count)), all.is_empty()),
        SlotSet::Below(end) => {
            let first = end.saturating_sub(count as u32);
            ((first..std::mem::replace(end, first)).collect(), first == 0)
        }
    };
    let lacked = deliver_pending_to_all(conns, delivery, &slots, broadcasts);
    delivery.broadcasts.0.pop_front_if(|_| is_last);
    lacked
}

/// Gives a session the broadcasts that it lacks.
#[inline]
pub(crate) fn deliver_pending(conns: &mut Connections, delivery: &mut Delivery, slot: u32) {
    let newest = conns.index.newest.broadcast;
    if !delivery.broadcasts.is_empty() && conns.at(slot).is_some_and(|conn| conn.followed.broadcast < newest)
    {
        deliver_pending_to_all(conns, delivery, &[slot], usize::MAX);
    }
}

fn deliver_pending_to_all(
    conns: &mut Connections,
    delivery: &mut Delivery,
    slots: &[u32],
    broadcasts: usize,
) -> usize {
    let mut lacked = 0;
    let followed =
        slots.iter().filter_map(|slot| Some(conns.at(*slot)?.followed.broadcast)).min().unwrap_or(u64::MAX);
    let open = &delivery.broadcasts.0;
    for at in open.partition_point(|one| one.number <= followed)..open.len().min(broadcasts) {
        let broadcast = &delivery.broadcasts.0[at];
        let lacks = |slot: &u32| {
            let conn = conns.at(*slot).filter(|conn| conn.followed.broadcast < broadcast.number);
            conn.map(|conn| conn.followed.broadcast = broadcast.number).is_some()
        };
        let slots: Vec<u32> = slots.iter().copied().filter(lacks).collect();
        lacked += slots.len();
        delivery.events.work += slots.len();
        let content = Rc::clone(&broadcast.content);
        give(conns, delivery, &content, &slots);
    }

    lacked
}

fn give(conns: &mut Connections, delivery: &mut Delivery, content: &Content, slots: &[u32]) {
    let (record, expiry, source, audience) = match content {
        Content::Gap(from) => return slots.iter().for_each(|slot| start_lag(conns, delivery, *slot, *from)),
        Content::Message { record, expiry, source, audience } => {
            (Record::decode(record).expect("it was encoded here").0, *expiry, source, *audience)
        }
    };
    let origin = match *source {
        OwnedOrigin::Qos0 { stamp } => Origin::Qos0 { stamp },
        OwnedOrigin::Log(position, ref entry) => Origin::Log(LogRecord { position, entry }),
    };
    let mut message = EncodedMessage::new(&record, expiry);
    for slot in slots {
        if (audience == Audience::All || audience == delivery.audience_of_session(conns, *slot))
            && let Some(receiver) = conns
                .session_at(*slot)
                .and_then(|session| receiver_of_record(session, *slot, &record, None, false))
        {
            delivery.deliver_to(conns, &receiver, &mut message, origin);
        }
    }
}

fn start_lag(
    conns: &mut Connections,
    delivery: &mut Delivery,
    slot: u32,
    LogPosition { partition, offset }: LogPosition,
) {
    let follows = conns.session_at(slot).is_some_and(|session| !session.outbound.is_lagging(partition));
    if follows && reads(conns, slot, Partition::new(partition)) {
        backlogs::start_lag(conns, delivery, slot, LagStart::Gap(LogPosition { partition, offset }));
        conns.schedule_catch_up(slot);
    }
}

/// The connection whose subscriptions, positions or output an event may use.
pub(crate) fn session_of(event: &Event) -> Option<ConnectionKey> {
    match event {
        Event::OpCommitted { connection, .. }
        | Event::BarrierPassed { connection, .. }
        | Event::BarrierDelayed { connection, .. }
        | Event::BarrierFailed { connection, .. }
        | Event::CloseConnection { connection, .. }
        | Event::ShareJoined { connection, .. }
        | Event::ChangeSubscription(connection, _) => Some(*connection),
        Event::Retained(page) => Some(page.connection),
        Event::Replay(page) => Some(page.connection),
        Event::Read(answer) => answer.connection,
        Event::Assign(assign) => Some(assign.connection),
        Event::AssignRun(run) => Some(run.connection),
        _ => None,
    }
}
