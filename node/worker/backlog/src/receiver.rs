//! Who gets a message: the matching subscriptions of a session as one receiver, or a shared subscription.

use std::rc::Rc;
use std::sync::Arc;

use holdfast_codec::Qos;
use holdfast_node_access::AuthorizedDelivery;
use holdfast_node_base::message::Record;
use holdfast_node_session::{Session, Subscription};
use holdfast_node_tail::origin::LogPosition;
use smallvec::SmallVec;

/// The receivers of a message.
pub struct Matches {
    /// Sessions, shared subscriptions and watchers.
    pub receivers: Rc<[Target]>,
    /// The sessions of a broadcast. `receivers` has no session then.
    pub broadcast: Option<SlotSet>,
    /// The version of the subscriptions and rights for which they hold.
    pub version: u64,
}

/// Slots among which some sessions are.
#[derive(Clone, Debug)]
pub enum SlotSet {
    /// These slots.
    Listed(Vec<u32>),
    /// All slots below this one.
    Below(u32),
}

/// One receiver of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// A session.
    Session(Receiver),
    /// A shared subscription that this worker dispatches, by its index.
    Share(u32),
    /// A reader of the admin API, by its index.
    Watcher(u32),
}

impl Target {
    /// The slot of the connection, if it is a session.
    #[inline]
    pub fn slot(&self) -> Option<u32> {
        if let Self::Session(receiver) = self { Some(receiver.slot) } else { None }
    }

    /// The index of the shared subscription, if it is one.
    #[inline]
    pub fn share(&self) -> Option<u32> {
        if let Self::Share(at) = self { Some(*at) } else { None }
    }
}

/// A session, with the options of all its subscriptions that match a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receiver {
    /// Slot of the connection.
    pub slot: u32,
    /// Largest QoS of the subscriptions.
    pub qos: Qos,
    /// Whether one of them has No Local. The client's own messages then have another receiver: [`receiver_of_record`].
    pub no_local: bool,
    /// Whether one of them has Retain As Published.
    pub retain_as_published: bool,
    /// Their Subscription Identifiers [MQTT-3.3.4-3].
    pub ids: SmallVec<u32, 2>,
    /// Whether they differ in their identifiers, or only some have one. The session then gets [`copies_of_record`].
    pub has_copies: bool,
    /// The shared subscription that assigned the message, for a member's session.
    pub share: Option<Arc<str>>,
    /// Proof that the client may receive the message.
    pub authorized: AuthorizedDelivery,
}

impl Receiver {
    /// One subscription of the session in `slot`.
    #[inline]
    pub fn of(slot: u32, subscription: &Subscription, authorized: AuthorizedDelivery) -> Self {
        let options = subscription.options;
        Self {
            slot,
            qos: options.qos,
            no_local: options.no_local,
            retain_as_published: options.retain_as_published,
            ids: subscription.id.map_or_else(Default::default, |id| std::iter::once(id).collect()),
            has_copies: false,
            share: None,
            authorized,
        }
    }

    /// Whether a live message reaches the session only through subscriptions that wait for their start.
    #[inline]
    pub fn is_unstarted(&self, session: &Session, topic: &str) -> bool {
        self.share.is_none() && session.matches_only_unstarted(topic)
    }

    /// Adds another subscription of the session that matches.
    pub fn merge(&mut self, subscription: &Subscription) {
        let options = subscription.options;
        self.qos = self.qos.max(options.qos);
        self.no_local |= options.no_local;
        self.retain_as_published |= options.retain_as_published;
        if self.has_copies || self.ids.first() != subscription.id.as_ref() {
            self.has_copies = true;
            self.ids.extend(subscription.id);
        }
    }
}

/// A session as the receiver of one record, by its own filters, their starts and No Local. `None`: no subscription gets it, or
/// the client may not read the topic. Without a `position` the starts do not count. `ignore_filters` is a planted fault.
#[inline(always)]
pub fn receiver_of_record(
    session: &Session,
    slot: u32,
    record: &Record<'_>,
    position: Option<LogPosition>,
    ignore_filters: bool,
) -> Option<Receiver> {
    let gets_record = |subscription: &&Subscription| gets_record(session, subscription, record, position);
    if ignore_filters {
        return merge_all(session, slot, record.topic, session.plain_subscriptions().filter(gets_record));
    }
    merge_all(session, slot, record.topic, session.subscriptions.matching(record.topic).filter(gets_record))
}

/// As [`receiver_of_record`], but one receiver for each Subscription Identifier, and one for the subscriptions without.
pub fn copies_of_record(
    session: &Session,
    slot: u32,
    record: &Record<'_>,
    position: Option<LogPosition>,
) -> Vec<Receiver> {
    let mut matching = Vec::from_iter(session.subscriptions.matching(record.topic));
    matching.retain(|subscription| gets_record(session, subscription, record, position));
    matching.sort_by_key(|subscription| subscription.id);
    let by_id = matching.chunk_by(|one, next| one.id == next.id);
    by_id.filter_map(|same| merge_all(session, slot, record.topic, same.iter().copied())).collect()
}

/// Whether a subscription that matches a record gets it, by its start and No Local.
#[inline(always)]
fn gets_record(
    session: &Session,
    subscription: &Subscription,
    record: &Record<'_>,
    position: Option<LogPosition>,
) -> bool {
    let has_started = position.is_none_or(|position| {
        // It has no start in a sealed partition that it has drained, or that is older than it.
        subscription.starts.as_ref().is_some_and(|starts| {
            starts.get(position.partition.into()).map_or(starts.is_empty(), |start| position.offset >= start)
        })
    });
    // [MQTT-3.8.3-3]
    let is_excluded = subscription.options.no_local && record.is_local_to(session.publisher);
    has_started && !is_excluded
}

/// A session as the receiver of a retained message, to which neither starts nor No Local apply.
pub fn receiver_of_retained(session: &Session, slot: u32, topic: &str) -> Option<Receiver> {
    merge_all(session, slot, topic, session.subscriptions.matching(topic))
}

#[inline(always)]
fn merge_all<'a>(
    session: &Session,
    slot: u32,
    topic: &str,
    mut matching: impl Iterator<Item = &'a Subscription>,
) -> Option<Receiver> {
    let first = matching.next()?;
    let authorized = session.client.authorize(topic)?;
    // Mostly one matches. This return builds its receiver where the caller keeps it, which saves a copy.
    let Some(second) = matching.next() else { return Some(Receiver::of(slot, first, authorized)) };
    let mut receiver = Receiver::of(slot, first, authorized);
    std::iter::once(second).chain(matching).for_each(|further| receiver.merge(further));
    Some(receiver)
}
