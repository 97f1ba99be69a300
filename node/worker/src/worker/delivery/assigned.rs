//! Messages that a dispatcher assigned to sessions here. They are sent as there is room, once the entries that hold
//! them are here.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_codec::{Qos, SubscribeOptions};
use holdfast_log::Entry;
use holdfast_node_backlog::receiver::Receiver;
use holdfast_node_base::message::{Record, Records, records};
use holdfast_node_base::metrics::Dropped;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::{
    Assign, AssignedMessage, ConnectionKey, MessageOutcome, ReadAnswer, ReadRequest,
};
use holdfast_node_context::awaited::Awaited;
use holdfast_node_session::{Flight, Source};
use holdfast_node_tail::Tails;
use holdfast_node_tail::origin::{LogPosition, LogRecord, Origin};

use super::catch_up::{CatchUp, RecordPlace};
use super::encoded::EncodedMessage;
use super::sender::SendClass;
use super::session_reader::follows_unwritten;
use super::{Delivery, Offer};
use crate::worker::connection::connections::Connections;
use crate::worker::reports::client_events::count_drop;
use crate::worker::shared::{Finished, position_of_assigned};

/// Waiting messages of a session that keep their records in memory. Further ones are read again. A member gets so many at QoS 0,
/// or when its window for a shared subscription has outgrown that of its session.
const IN_MEMORY_MAX: usize = 256;
/// Messages of one partition that are read at once.
const READ_MAX: usize = 64;

/// Location of an assigned message.
enum Availability {
    /// In memory.
    Here,
    /// In the log, from which it still has to be read.
    OnDisk,
    /// Under way: it is being read, or its entry has not arrived here.
    Awaited,
}

impl CatchUp {
    /// A dispatcher assigns a message to a session here.
    pub(crate) fn receive_assignment(
        &mut self,
        conns: &mut Connections,
        delivery: &mut Delivery,
        mut assign: Box<Assign>,
    ) {
        let key = assign.connection;
        let now = conns.env.now.monotonic;
        if !delivery.members.accepts(&assign) {
            return;
        }
        let Some(session) = conns.session(key) else {
            return delivery.members.reject(&mut conns.env, &assign);
        };
        // Assigned again because it had not arrived. The end of one is recorded, and that of a second one is not.
        if delivery.members.received.is_repeat(key, session, &assign) {
            return;
        }
        if let AssignedMessage::Log { entry, .. } = &mut assign.body
            && session.outbound.waiting().assigned.len() >= IN_MEMORY_MAX
        {
            *entry = None;
        }
        delivery.members.trials.add(&assign, now);
        session.outbound.waiting_mut().assigned.push_back(assign);
        if session.outbound.waiting().assigned.len() == 1 {
            self.send_assigned(conns, delivery, key.slot);
        } else {
            conns.schedule_catch_up(key.slot);
        }
    }

    /// Entries have arrived: assigned messages that wait for them may be among them.
    pub(crate) fn entries_arrived(&mut self, conns: &mut Connections) {
        for slot in std::mem::take(&mut self.awaiting_entries) {
            conns.schedule_catch_up(slot);
        }
    }

    /// Sends assigned messages as far as there is room and they are here; in order within each partition, and with a key
    /// across them. Returns false if there is no room.
    pub(super) fn send_assigned(
        &mut self,
        conns: &mut Connections,
        delivery: &mut Delivery,
        slot: u32,
    ) -> bool {
        let mut blocked: Vec<u16> = Vec::new();
        let mut missing: BTreeMap<u16, Vec<u64>> = BTreeMap::new();
        let mut at = 0;
        let mut room = true;
        // Whether an earlier message of a subscription with a key is not here.
        let mut is_key_blocked = false;
        delivery.members.end_trials(conns, slot);
        while room {
            let Some(session) = conns.session_at(slot) else { break };
            let outbound = &session.outbound;
            if outbound
                .waiting()
                .assigned
                .get(at)
                .is_some_and(|assign| delivery.members.trials.holds_back(assign, outbound))
            {
                at += 1;
                continue;
            }
            let Some(waiting) = session.outbound.waiting_if_any() else { break };
            let Some(mut assign) = waiting.assigned.remove(at) else { break };
            let position = position_of_assigned(&assign);
            let available = match position {
                Some(position) if blocked.contains(&position.partition) => {
                    let has_room = missing.get(&position.partition).is_some_and(|read| read.len() < READ_MAX);
                    let is_here = matches!(assign.body, AssignedMessage::Log { entry: Some(_), .. });
                    if has_room && !is_here { Availability::OnDisk } else { Availability::Awaited }
                }
                Some(position) => {
                    let is_local =
                        conns.env.context.shared.is_local(Partition::new(position.partition).group());
                    find_entry(&delivery.tails, position, is_local, &mut assign.body)
                }
                None => Availability::Here,
            };
            if let Availability::Here = available {
                if !(assign.is_keyed && is_key_blocked) {
                    room = send_assignment(conns, delivery, slot, &assign, &mut self.last_assigned)
                        == Offer::Done;
                    if room {
                        continue;
                    }
                }
            } else {
                is_key_blocked |= assign.is_keyed;
                let LogPosition { partition, offset } = position.expect("QoS 0 messages are here");
                blocked.push(partition);
                if let Availability::OnDisk = available {
                    missing.entry(partition).or_default().push(offset);
                }
            }
            if let Some(session) = conns.session_at(slot) {
                session.outbound.waiting_mut().assigned.insert(at, assign);
                at += 1;
            }
        }
        if !blocked.is_empty() && !self.awaiting_entries.contains(&slot) {
            self.awaiting_entries.push(slot);
        }
        for (partition, offsets) in missing {
            request_assigned(conns, slot, partition, offsets);
        }
        room
    }
}

/// Looks for the entry of an assigned message in memory. Only the entries of a local partition come by themselves.
fn find_entry(
    tails: &Tails,
    position: LogPosition,
    is_local: bool,
    body: &mut AssignedMessage,
) -> Availability {
    let AssignedMessage::Log { entry, reading, .. } = body else { return Availability::Here };
    let LogPosition { partition, offset } = position;
    if entry.is_none() {
        *entry = tails.entry(partition, offset).map(Arc::clone);
    }
    if entry.is_some() {
        Availability::Here
    } else if *reading || is_local && offset >= tails.next(partition) {
        Availability::Awaited
    } else {
        *reading = true;
        Availability::OnDisk
    }
}

fn request_assigned(conns: &mut Connections, slot: u32, partition: u16, mut offsets: Vec<u64>) {
    offsets.sort_unstable();
    let connection = conns.key_at(slot);
    let env = &mut conns.env;
    env.out.reads.push(ReadRequest {
        worker: env.context.worker,
        connection: Some(connection),
        tag: Awaited::Assigned.tag(),
        partition: Partition::new(partition),
        from: 0,
        filters: Arc::from([]),
        offsets,
    });
}

/// Entries with assigned messages came from the log.
pub(crate) fn assigned_read(
    conns: &mut Connections,
    delivery: &mut Delivery,
    key: ConnectionKey,
    answer: &ReadAnswer,
) {
    let partition = answer.partition;
    let Some(mut open) = conns.open_at(key.slot) else { return };
    let mut lost = Vec::new();
    open.session.outbound.waiting_mut().assigned.retain_mut(|assign| {
        let AssignedMessage::Log { partition: of, offset, entry, reading } = &mut assign.body else {
            return true;
        };
        if *of != partition || entry.is_some() {
            return true;
        }
        *reading = false;
        let holds = |entry: &&Arc<Entry>| entry.base.get() <= *offset && *offset < entry.end().get();
        *entry = answer.entries.iter().find(holds).map(Arc::clone);
        let gone = answer.missing.contains(offset);
        if gone {
            let position = LogPosition::new(partition.get(), *offset);
            lost.push(Finished::discarded(&assign.share, position));
        }
        !gone
    });
    for finished in lost {
        open.env.count_claimed_gap(partition.get(), finished.position.offset..finished.position.offset + 1);
        delivery.members.finished(&mut open, finished);
    }
    conns.schedule_catch_up(key.slot);
}

/// The records of an entry from an offset on. The search begins at the `last` place if it can, and leaves the new one there.
fn records_at<'a>(entry: &'a Arc<Entry>, offset: u64, last: &mut Option<RecordPlace>) -> Records<'a> {
    let all = records(&entry.payload).rest();
    last.take_if(|last| !Arc::ptr_eq(&last.entry, entry) || last.offset > offset);
    let place = last.get_or_insert_with(|| RecordPlace {
        entry: Arc::clone(entry),
        offset: entry.base.get(),
        rest_bytes: all.len(),
    });
    let mut walk = Records::bare(&all[all.len() - place.rest_bytes..]);
    walk.skip_records(offset - place.offset);
    place.offset = offset;
    place.rest_bytes = walk.rest().len();
    walk
}

fn send_assignment(
    conns: &mut Connections,
    delivery: &mut Delivery,
    slot: u32,
    assign: &Assign,
    last: &mut Option<RecordPlace>,
) -> Offer {
    let Ok(options) = SubscribeOptions::from_u8(u8::try_from(assign.options).unwrap_or(0)) else {
        return Offer::Done;
    };
    let (mut found, origin) = match &assign.body {
        AssignedMessage::Log { partition, offset, entry: Some(entry), .. } => {
            let walk = records_at(entry, *offset, last);
            let position = LogPosition::new(partition.get(), *offset);
            (walk, Origin::Log(LogRecord { position, entry }))
        }
        AssignedMessage::Log { entry: None, .. } => return Offer::Done,
        AssignedMessage::Qos0 { record, stamp } => (Records::bare(record), Origin::Qos0 { stamp: *stamp }),
    };
    let Some(record) = found.next() else { return Offer::Done };
    let Some(mut sender) = delivery.sender(conns, slot) else { return Offer::Done };
    let session = &*sender.open.session;
    let outcome = if let Some(authorized) = session.client.authorize(record.topic) {
        let receiver = Receiver {
            slot,
            qos: options.qos,
            no_local: false,
            retain_as_published: options.retain_as_published,
            ids: (assign.id > 0).then_some(assign.id).into_iter().collect(),
            has_copies: false,
            share: Some(Arc::clone(&assign.share)),
            authorized,
        };
        if assign.is_keyed && follows_unwritten(session, &receiver, &record) {
            return Offer::Full;
        }
        if let Some(mut message) = sender.unexpired(&record, origin.stamp()) {
            if let Origin::Log(from) = origin
                && options.qos.min(record.qos) == Qos::AtLeastOnce
                && let Some(offer) = resend_withdrawn(conns, delivery, assign, &record, from)
            {
                return offer;
            }
            return delivery.offer(conns, &receiver, &mut message, origin);
        }
        MessageOutcome::Discarded
    } else if session.may_read_share(&assign.share) {
        // `a/#` also matches `a`, which a mount point or a pattern may exclude.
        count_drop(&mut sender.open, Dropped::NotAuthorized, record.topic);
        MessageOutcome::DENIED
    } else {
        sender.members.give_back_assignment(&mut sender.open, assign);
        return Offer::Done;
    };
    // Unfinished, a dropped message would fill the window of the member.
    if let Some(position) = origin.position() {
        let finished = Finished { outcome, ..Finished::discarded(&assign.share, position) };
        sender.members.finished(&mut sender.open, finished);
    }
    Offer::Done
}

/// Sends a message under the Packet Identifier that it had in the last connection of the session. `None`: it had none, or that is in use.
fn resend_withdrawn(
    conns: &mut Connections,
    delivery: &mut Delivery,
    assign: &Assign,
    record: &Record<'_>,
    from: LogRecord<'_>,
) -> Option<Offer> {
    let key = assign.connection;
    let packet_id = delivery.members.withdrawn_id(key, &assign.share, from.position)?;
    let mut sender = delivery.sender_of(conns, key)?;
    let outbound = &mut sender.open.session.outbound;
    if outbound.by_id(packet_id).is_some() {
        return None;
    }
    let message = &mut EncodedMessage::new(record, None);
    if outbound.has_unwritten_flight()
        || sender.room(SendClass::Lossless, Qos::AtLeastOnce, message, Some(&from.entry.payload)).is_err()
    {
        return Some(Offer::Full);
    }
    let flight = delivery.members.take_withdrawn(key, packet_id)?;
    delivery
        .sender_of(conns, key)?
        .resume_flight(Flight { source: Some(Source::Entry(Arc::clone(from.entry))), ..flight });
    Some(Offer::Done)
}
