//! Publishes from the client that are not acknowledged yet.
//!
//! Acknowledgements leave in the order in which the publishes came [MQTT-4.6.0-2], although partitions commit them in
//! any order. A QoS 2 message of a durable session waits until its intent is committed, and later publishes of the
//! client wait behind it. Each repeat of a PUBLISH or PUBREL gets an acknowledgement of its own.
//!
//! ```text
//! QoS 2:   PUBLISH -> Intending -> Stored -> (PUBREC) -> PUBREL -> (PUBCOMP), forgotten
//! ```

use std::collections::{BTreeSet, HashMap, VecDeque};

use holdfast_codec::ReasonCode;
use holdfast_node_base::message::{EntryFlags, Record, Token};
use holdfast_node_base::routing::Partition;
use holdfast_node_state::session::record::{Core, Intent};

use super::ack_queue::AckQueue;
use super::paths::ConnectionPaths;

/// Ten commit intervals of the default length: a client that is slower loses a tenth of its rate at most.
const URGENT_GAP_MS: u16 = 40;

/// Repeats of one connection that may wait for their acknowledgements. Its next PUBLISH or PUBREL is not read until fewer do.
const REPEATS_MAX: usize = 1_024;

/// Publishes that are not acknowledged.
#[derive(Debug, Default)]
pub struct Inbound {
    queue: AckQueue<Queued>,
    /// Number of the first in `queue`.
    base: u64,
    /// Most sessions never need it.
    qos2: Option<Box<Qos2Messages>>,
    /// `None`: no publish waits.
    deferred: Option<Box<Deferred>>,
    /// Number of retained QoS 0 publishes that are proposed and not settled. Only retained ones go through the log.
    pub logged_qos0: u32,
    /// Time of the last publish to the log: monotonic ms, wrapping.
    published_at: u16,
    /// Whether a retained message has come since all publishes were settled.
    has_retained: bool,
    /// The paths on which the connection has published.
    pub paths: ConnectionPaths,
    /// Whether a will may follow the publishes.
    pub has_will: bool,
}

/// Publishes that wait before they go to their partitions, and the commits that they wait for.
#[derive(Debug, Default)]
pub struct Deferred {
    /// Publishes that wait behind an intent.
    pub publishes: VecDeque<DeferredPublish>,
    /// Number of `publishes` that continue after the commit that is under way.
    pub committing: Option<usize>,
    /// Packet Identifiers of QoS 2 messages whose refusal is not committed yet. Later publishes of the client wait for
    /// it.
    pub refusals: Vec<u32>,
}

impl Deferred {
    const NOTHING: &Self = &Self { publishes: VecDeque::new(), committing: None, refusals: Vec::new() };

    #[inline]
    fn is_empty(&self) -> bool {
        self.publishes.is_empty() && self.committing.is_none() && self.refusals.is_empty()
    }
}

#[derive(Debug, Default)]
struct Qos2Messages {
    /// The last token that the session has given to a message. The first one is 1.
    last_token: u64,
    /// Between PUBLISH and PUBREL, by Packet Identifier.
    open: HashMap<u16, InboundQos2, foldhash::fast::RandomState>,
    /// The tokens of those that are not known to be stored.
    unstored: BTreeSet<u64>,
    /// The Packet Identifiers of the PUBRELs that are being committed, in order.
    committing_releases: VecDeque<u16>,
    /// Refused on an earlier connection of the session: Packet Identifier and hash.
    refused: Vec<(u16, u64)>,
    /// The PUBRECs of repeats, and the PUBCOMPs that must not pass them.
    extra_acks: VecDeque<ExtraAck>,
    /// The Packet Identifier of each PUBREL that came while an earlier one was being committed.
    repeated_releases: Vec<u16>,
    /// Packet Identifiers of either QoS that topic rules have refused, with the names of the rules, until they are acknowledged.
    rule_names: VecDeque<(u16, String)>,
    /// Whether the connection ends for a refused publish, as soon as the earlier ones are acknowledged.
    awaits_disconnect: bool,
    /// PUBRELs that have come so far, without repeats, and those of them that are finished.
    releases: RequestCounts,
}

impl Qos2Messages {
    fn insert(&mut self, packet_id: u16, message: InboundQos2) {
        if let Some(replaced) = self.open.insert(packet_id, message) {
            self.unstored.remove(&replaced.token);
        }
        if !message.stored {
            self.unstored.insert(message.token);
        }
    }

    fn remove(&mut self, packet_id: u16) {
        if let Some(message) = self.open.remove(&packet_id).filter(|message| !message.stored) {
            self.unstored.remove(&message.token);
        }
    }
}

/// The PUBLISH and PUBREL packets of a connection so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestCounts {
    /// Those that have waited for the log or for a session group, or still do.
    pub received: u64,
    /// Those of them that are answered.
    pub answered: u64,
}

/// An acknowledgement that belongs to no publish of the queue.
#[derive(Debug)]
struct ExtraAck {
    /// It follows the acknowledgements of the publishes below this number.
    follows: u64,
    ready: ReadyAck,
}

#[derive(Debug)]
struct Queued {
    packet_id: u16,
    ack: Ack,
    done: Option<ReasonCode>,
}

#[derive(Clone, Copy, Debug)]
struct InboundQos2 {
    hash: u64,
    token: u64,
    stored: bool,
    /// Whether it is proposed or waits to be, so that its PUBREC follows.
    proposed: bool,
    /// Number of earlier messages under way with this Packet Identifier. Their results come first.
    superseded: u32,
    /// Whether the PUBREL is being committed.
    releasing: bool,
}

impl InboundQos2 {
    fn new(hash: u64, token: u64) -> Self {
        Self { hash, token, stored: false, proposed: false, superseded: 0, releasing: false }
    }
}

/// The packet that acknowledges a publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ack {
    /// None: QoS 0 through the log.
    None,
    /// PUBACK.
    PubAck,
    /// PUBREC.
    PubRec,
    /// PUBCOMP.
    PubComp,
}

/// A publish that waits behind an intent.
#[derive(Debug)]
pub struct DeferredPublish {
    /// Partition of a logged message; `None`: it is routed as QoS 0.
    pub partition: Option<Partition>,
    /// The record.
    pub record: Vec<u8>,
    /// Flags of the record.
    pub flags: EntryFlags,
    /// Its acknowledgement.
    pub ack: Ack,
    /// Packet Identifier, 0 at QoS 0.
    pub packet_id: u16,
    /// Intent that must be committed first.
    pub intent: Option<Intent>,
    /// Its number in the order of acknowledgements. [`Inbound::defer`] sets it, except at QoS 0.
    pub number: Option<u64>,
}

impl DeferredPublish {
    /// A QoS 0 message without RETAIN.
    pub fn qos0(message: &Record<'_>) -> Self {
        let (mut record, flags) = (Vec::new(), EntryFlags::default());
        message.encode(&mut record);
        Self { partition: None, record, flags, ack: Ack::None, packet_id: 0, intent: None, number: None }
    }
}

/// Relation of a QoS 2 PUBLISH to earlier ones with its Packet Identifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Qos2Arrival {
    /// New, or to be proposed again, with this token.
    Propose(u64),
    /// A repeat of one that is stored.
    Stored,
    /// A repeat of one that is under way. It has the same result.
    UnderWay,
    /// A repeat of one that was refused while the client was not told. It is refused again: later publishes of the
    /// client may be stored already, and it must not come after them.
    Refused,
}

/// The acknowledgement of a settled publish, which may leave now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadyAck {
    /// The packet.
    pub ack: Ack,
    /// Packet Identifier.
    pub packet_id: u16,
    /// Result.
    pub reason: ReasonCode,
}

impl Inbound {
    /// The publishes that wait.
    #[inline]
    pub fn deferred(&self) -> &Deferred {
        self.deferred.as_deref().unwrap_or(Deferred::NOTHING)
    }

    /// The same, to change them.
    #[inline]
    pub fn deferred_mut(&mut self) -> &mut Deferred {
        self.deferred.get_or_insert_default()
    }

    /// Whether it has memory that stays until [`Inbound::free_memory`].
    #[inline]
    pub(super) fn has_spare_memory(&self) -> bool {
        self.queue.has_grown() || self.deferred.is_some()
    }

    /// Frees the memory of publishes that are all acknowledged.
    pub(super) fn free_memory(&mut self) {
        self.queue.free_memory();
        self.deferred.take_if(|deferred| deferred.is_empty());
    }

    /// Notes a PUBLISH with RETAIN.
    pub fn note_retained(&mut self) {
        self.has_retained = true;
    }

    /// Whether a retained message may be on its way to the log.
    pub fn is_retaining(&self) -> bool {
        self.has_retained && !(self.queue.is_empty() && self.deferred().publishes.is_empty())
    }

    /// Notes a publish to the log at `now`, monotonic ms. Returns whether it follows the last one so soon that the client may be
    /// waiting for each acknowledgement.
    pub fn note_publish(&mut self, now: u64) -> bool {
        self.take_gap_ms(now) < URGENT_GAP_MS
    }

    /// The same for a deferred publish. A client that waits for each one of QoS 2 needs three commits for it.
    pub fn note_deferred_publish(&mut self, now: u64) -> bool {
        self.take_gap_ms(now) < 3 * URGENT_GAP_MS
    }

    fn take_gap_ms(&mut self, now: u64) -> u16 {
        (now as u16).wrapping_sub(std::mem::replace(&mut self.published_at, now as u16))
    }

    /// Continues from the record of a resumed session. `can_refuse`: the client can be told of refusals.
    pub fn resume(core: &Core, can_refuse: bool) -> Self {
        let mut inbound = Self::default();
        if core.next_token > 1 {
            inbound.qos2().last_token = core.next_token - 1;
        }
        let short = |packet_id| u16::try_from(packet_id).expect("a packet identifier");
        if can_refuse && !core.refused.is_empty() {
            inbound.qos2().refused =
                core.refused.iter().map(|old| (short(old.packet_id), old.hash)).collect();
        }
        for intent in &core.intents {
            let packet_id = short(intent.packet_id);
            // Only a reshape finds out whether its record was appended. Otherwise a repeat proposes the same token again.
            let open =
                InboundQos2 { stored: intent.is_stored, ..InboundQos2::new(intent.hash, intent.token) };
            inbound.qos2().insert(packet_id, open);
        }
        inbound
    }

    fn qos2(&mut self) -> &mut Qos2Messages {
        self.qos2.get_or_insert_default()
    }

    fn open(&self, packet_id: u16) -> Option<&InboundQos2> {
        self.qos2.as_ref()?.open.get(&packet_id)
    }

    /// Publishes that the client has outstanding, as Receive Maximum counts them. MQTT 5.0, 4.9.
    pub fn outstanding(&self) -> usize {
        let queued = self.queue.iter().filter(|queued| queued.ack == Ack::PubAck).count();
        queued + self.qos2.as_ref().map_or(0, |qos2| qos2.open.len())
    }

    /// Whether a publish that comes now waits behind an intent or a refusal.
    #[inline]
    pub fn must_defer(&self) -> bool {
        self.deferred.as_ref().is_some_and(|deferred| !deferred.is_empty())
    }

    /// Defers a publish. It keeps its place in the order of acknowledgements [MQTT-4.6.0-2], [MQTT-4.6.0-3].
    pub fn defer(&mut self, publish: DeferredPublish) {
        let number = (publish.ack != Ack::None).then(|| self.push(publish.packet_id, publish.ack));
        self.deferred_mut().publishes.push_back(DeferredPublish { number, ..publish });
    }

    /// Drops the deferred publishes of QoS 1 and 2, at the end of the connection. Returns them.
    pub fn keep_only_qos0(&mut self) -> Vec<DeferredPublish> {
        let mut dropped = Vec::new();
        for deferred in std::mem::take(&mut self.deferred_mut().publishes) {
            match deferred.number {
                Some(number) => {
                    self.settle(number, ReasonCode::UnspecifiedError);
                    dropped.push(deferred);
                }
                None => self.deferred_mut().publishes.push_back(deferred),
            }
        }
        let deferred = self.deferred_mut();
        deferred.refusals.clear();
        deferred.committing = deferred.committing.map(|_| 0);
        dropped
    }

    /// Whether a QoS 0 publish without RETAIN has to wait behind an earlier one of QoS 0.
    #[inline]
    pub fn must_defer_qos0(&self) -> bool {
        self.logged_qos0 > 0
            || self.deferred().publishes.iter().rev().any(|deferred| deferred.ack == Ack::None)
    }

    /// Number of deferred publishes before the first QoS 0 message without RETAIN that follows an unsettled retained one.
    pub fn ready_deferred(&self) -> usize {
        let mut follows_logged = self.logged_qos0 > 0;
        let is_ready = |deferred: &&DeferredPublish| {
            let is_logged = deferred.partition.is_some();
            follows_logged |= is_logged && deferred.ack == Ack::None;
            is_logged || !follows_logged
        };
        self.deferred().publishes.iter().take_while(is_ready).count()
    }

    /// Number of publishes that were proposed, or are about to be, and are not settled. Deferred ones do not count.
    pub fn unsettled(&self) -> usize {
        let deferred = self.deferred().publishes.iter().filter(|deferred| deferred.number.is_some()).count();
        self.queue.iter().filter(|queued| queued.done.is_none()).count() - deferred
    }

    /// Number of publishes in the order of acknowledgements.
    pub fn unacknowledged(&self) -> usize {
        self.queue.len()
    }

    /// Whether a publish may be unsettled. This is cheaper than counting.
    #[inline]
    pub fn has_unacknowledged(&self) -> bool {
        !self.queue.is_empty()
    }

    /// While fewer are answered than were received at some moment, one of that time still waits.
    #[inline]
    pub fn request_counts(&self) -> RequestCounts {
        let releases = self.qos2.as_ref().map_or_else(RequestCounts::default, |qos2| qos2.releases);
        RequestCounts {
            received: self.base + self.queue.len() as u64 + releases.received,
            answered: self.base + releases.answered,
        }
    }

    /// Whether fewer than `maximum` are certainly outstanding. This is cheaper than counting.
    pub fn is_below(&self, maximum: usize) -> bool {
        self.queue.len() + self.qos2.as_ref().map_or(0, |qos2| qos2.open.len()) < maximum
    }

    /// Whether this is the identifier of a QoS 2 message, which is counted already. A repeat does not count again.
    pub fn is_counted(&self, packet_id: u16) -> bool {
        self.open(packet_id).is_some()
    }

    /// The hash of the open or refused QoS 2 message with this identifier.
    pub fn known_hash(&self, packet_id: u16) -> Option<u64> {
        let refused =
            || self.qos2.as_ref()?.refused.iter().find(|(of, _)| *of == packet_id).map(|(_, hash)| *hash);
        self.open(packet_id).map(|open| open.hash).or_else(refused)
    }

    /// A QoS 2 PUBLISH arrived. `hash` covers topic and payload.
    pub fn qos2_arrives(&mut self, packet_id: u16, hash: u64, dup: bool) -> Qos2Arrival {
        if let Some(at) = self.qos2().refused.iter().position(|(of, _)| *of == packet_id) {
            let (_, of) = self.qos2().refused.swap_remove(at);
            // Without DUP it is a new message under the identifier, which was free [MQTT-4.3.3-9].
            if dup && of == hash {
                return Qos2Arrival::Refused;
            }
        }
        match self.qos2().open.get_mut(&packet_id) {
            Some(once) if once.hash == hash && once.stored => Qos2Arrival::Stored,
            Some(once) if once.hash == hash && once.proposed => Qos2Arrival::UnderWay,
            Some(once) if once.hash == hash => {
                once.proposed = true;
                Qos2Arrival::Propose(once.token)
            }
            old => {
                let superseded = old.map_or(0, |old| old.superseded + u32::from(old.proposed));
                self.qos2().last_token += 1;
                let token = self.qos2().last_token;
                let once = InboundQos2 { proposed: true, superseded, ..InboundQos2::new(hash, token) };
                self.qos2().insert(packet_id, once);
                Qos2Arrival::Propose(token)
            }
        }
    }

    /// The token a record carries to its partition.
    pub fn token(&self, incarnation: u64, token: u64) -> Token {
        // A stored message is settled, and its partition takes its token for a repeat. If it counted until its PUBREL, a client
        // that never sends one would make the partitions keep all later tokens.
        let lowest_open = self.qos2.as_ref().and_then(|qos2| qos2.unstored.first().copied()).unwrap_or(token);
        Token { incarnation, token, lowest_open }
    }

    /// Adds a publish to the order of acknowledgements. Returns its number there.
    pub fn push(&mut self, packet_id: u16, ack: Ack) -> u64 {
        self.logged_qos0 += u32::from(ack == Ack::None);
        self.queue.push_back(Queued { packet_id, ack, done: None });
        self.base + self.queue.len() as u64 - 1
    }

    /// Adds the PUBREC of a repeat to the order of acknowledgements [MQTT-4.3.3-10]. The message itself is earlier in that order,
    /// so its result is known when the PUBREC leaves.
    pub fn push_repeat(&mut self, packet_id: u16) {
        let follows = self.base + self.queue.len() as u64;
        let ready = ReadyAck { ack: Ack::PubRec, packet_id, reason: ReasonCode::Success };
        self.qos2().extra_acks.push_back(ExtraAck { follows, ready });
    }

    /// Keeps a PUBCOMP behind the PUBRECs of repeats, if any wait. Returns whether it has.
    ///
    /// After a PUBCOMP the client may use the identifier again, and would take a late PUBREC for that of its new message.
    pub fn hold_pubcomp(&mut self, packet_id: u16, reason: ReasonCode) -> bool {
        let extra_acks = &mut self.qos2().extra_acks;
        let Some(follows) = extra_acks.back().map(|last| last.follows) else { return false };
        extra_acks.push_back(ExtraAck { follows, ready: ReadyAck { ack: Ack::PubComp, packet_id, reason } });
        true
    }

    /// Whether so many repeats wait for their acknowledgements that no further one may be read.
    #[inline]
    pub fn has_too_many_repeats(&self) -> bool {
        let waiting = |qos2: &Qos2Messages| qos2.extra_acks.len() + qos2.repeated_releases.len();
        self.qos2.as_deref().is_some_and(|qos2| waiting(qos2) >= REPEATS_MAX)
    }

    /// Stops taking publishes, because the client is about to be disconnected and will send them again.
    pub fn await_disconnect(&mut self) {
        self.qos2().awaits_disconnect = true;
    }

    /// Whether no further PUBLISH or PUBREL may be read now.
    #[inline]
    pub fn is_paused(&self) -> bool {
        self.qos2.as_deref().is_some_and(|qos2| qos2.awaits_disconnect) || self.has_too_many_repeats()
    }

    /// A publish is settled. Returns the Packet Identifier of a refused QoS 2 message, whose intent is to be deleted.
    pub fn settle(&mut self, number: u64, reason: ReasonCode) -> Option<u16> {
        let at = usize::try_from(number - self.base).expect("a queue fits memory");
        let queued = self.queue.get_mut(at).expect("only a queued publish is settled");
        queued.done = Some(reason);
        match queued.ack {
            Ack::PubRec => {
                let packet_id = queued.packet_id;
                if reason.is_error() {
                    self.refuse_repeats(number, packet_id, reason);
                }
                return self.settle_qos2(packet_id, reason);
            }
            Ack::None => self.logged_qos0 -= 1,
            Ack::PubAck | Ack::PubComp => {}
        }
        None
    }

    /// Gives the repeats of a refused message its reason, so that none of them says that it is stored.
    fn refuse_repeats(&mut self, number: u64, packet_id: u16, reason: ReasonCode) {
        let Some(qos2) = &mut self.qos2 else { return };
        let is_later_repeat = |extra: &ExtraAck| {
            extra.follows > number && extra.ready.ack == Ack::PubRec && extra.ready.packet_id == packet_id
        };
        if !qos2.extra_acks.iter().any(is_later_repeat) {
            return;
        }
        // The repeats behind the next message with this identifier belong to that message.
        let next_message = (self.base..).zip(self.queue.iter()).find(|(other, queued)| {
            *other > number && queued.ack == Ack::PubRec && queued.packet_id == packet_id
        });
        let end = next_message.map_or(u64::MAX, |(other, _)| other);
        for extra in qos2.extra_acks.iter_mut().filter(|extra| is_later_repeat(extra) && extra.follows <= end)
        {
            extra.ready.reason = reason;
        }
    }

    fn settle_qos2(&mut self, packet_id: u16, reason: ReasonCode) -> Option<u16> {
        let once = self.qos2().open.get_mut(&packet_id)?;
        if once.superseded > 0 {
            once.superseded -= 1;
        } else if reason.is_error() {
            self.qos2().remove(packet_id);
            return Some(packet_id);
        } else {
            once.stored = true;
            once.proposed = false;
            let token = once.token;
            self.qos2().unstored.remove(&token);
        }
        None
    }

    /// The next acknowledgement that may leave.
    pub fn next_ack(&mut self) -> Option<ReadyAck> {
        loop {
            if let Some(qos2) = &mut self.qos2
                && let Some(extra) = qos2.extra_acks.pop_front_if(|extra| extra.follows <= self.base)
            {
                return Some(extra.ready);
            }
            let queued = self.queue.pop_front_if(|queued| queued.done.is_some())?;
            let reason = queued.done.expect("just seen");
            self.base += 1;
            self.has_retained = self.is_retaining();
            if queued.ack != Ack::None {
                return Some(ReadyAck { ack: queued.ack, packet_id: queued.packet_id, reason });
            }
        }
    }

    /// Keeps the name of the topic rule that refuses the next publish, for its acknowledgement.
    pub fn keep_rule_name(&mut self, packet_id: u16, rule: String) {
        self.qos2().rule_names.push_back((packet_id, rule));
    }

    /// The name that was kept for an acknowledgement.
    pub fn take_rule_name(&mut self, packet_id: u16) -> Option<String> {
        self.qos2.as_mut()?.rule_names.pop_front_if(|(of, _)| *of == packet_id).map(|(_, rule)| rule)
    }

    /// A PUBREL arrived. Returns whether the identifier is known and is not being released already.
    pub fn release(&mut self, packet_id: u16) -> bool {
        match self.qos2().open.get_mut(&packet_id) {
            Some(once) if !once.releasing => {
                once.releasing = true;
                self.qos2().releases.received += 1;
                true
            }
            _ => false,
        }
    }

    /// Forgets all QoS 2 messages of a resumed session, before its first PUBLISH. Returns their Packet Identifiers.
    pub fn forget_qos2(&mut self) -> Vec<u32> {
        let Some(qos2) = &mut self.qos2 else { return Vec::new() };
        qos2.unstored.clear();
        qos2.open.drain().map(|(packet_id, _)| u32::from(packet_id)).collect()
    }

    /// Notes a PUBREL that is sent to be committed.
    pub fn push_committing_release(&mut self, packet_id: u16) {
        self.qos2().committing_releases.push_back(packet_id);
    }

    /// The Packet Identifier of the oldest such PUBREL, whose commit has come.
    pub fn pop_committing_release(&mut self) -> Option<u16> {
        self.qos2.as_mut()?.committing_releases.pop_front()
    }

    /// Whether a PUBREL of this identifier is being committed.
    pub fn is_releasing(&self, packet_id: u16) -> bool {
        self.open(packet_id).is_some_and(|once| once.releasing)
    }

    /// Notes a PUBREL that has come while an earlier one with its identifier is being committed.
    pub fn repeat_release(&mut self, packet_id: u16) {
        self.qos2().repeated_releases.push(packet_id);
    }

    /// Forgets the repeats of a PUBREL, and returns their number.
    pub fn take_repeated_releases(&mut self, packet_id: u16) -> usize {
        self.qos2().repeated_releases.extract_if(.., |repeated| *repeated == packet_id).count()
    }

    /// The PUBREL is committed, or needs no commit: the identifier is forgotten.
    pub fn released(&mut self, packet_id: u16) {
        self.qos2().remove(packet_id);
        self.qos2().releases.answered += 1;
    }
}
