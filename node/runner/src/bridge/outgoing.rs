//! Messages to the target of a bridge, over one connection. Each is a flight of the local session and keeps its Packet
//! Identifier. The session commits a QoS 2 flight before it comes here, and its release before the PUBREL does.

use std::collections::{HashMap, HashSet, VecDeque};
use std::time::Duration;

use foldhash::fast::RandomState;
use holdfast_codec::{
    Ack, AckKind, PacketId, PublishHead, Qos, ReasonCode, Version, encode_ack, encode_publish, publish_len,
};
use holdfast_node_access::{Action, SecurityContext};
use holdfast_node_base::logged_message::LoggedMessage;
use holdfast_node_base::message::Record;
use holdfast_node_channel::{FeedMessage, OpenedFeed};
use holdfast_node_integration::assignment::Assignment;
use holdfast_node_integration::bridge::mapping::{Mapper, Unmapped, plain_head};
use holdfast_node_integration::bridge::options::{BridgeOptions, Notifications};
use holdfast_node_integration::bridge::settings::BridgeSettings;
use holdfast_node_integration::dead_letter::{DeadLetter, is_own, original};
use holdfast_node_integration::failure::{Failure, FailureKind};
use holdfast_node_integration::logged::ConditionFailure;
use holdfast_node_integration::row::MessagePosition;
use holdfast_node_integration::settings::DeadLetterAction;

use super::connection::{TargetLimits, message_refused};
use super::effects::{Effects, UnsentFlight};
use super::local_state::{CONNECTED, is_own_state};
use super::retained::RetainedExchange;
use super::retries::Retries;
use crate::feed::check_condition;

/// Bytes that wait for the socket, above which no further message is encoded.
pub(super) const UNWRITTEN_MAX: usize = 128 * 1024;

/// A message that the target has not acknowledged.
#[derive(Debug)]
struct Unacknowledged {
    /// Place in the order of arrival.
    number: u64,
    packet_id: PacketId,
    /// Position of the flight. A dead letter that is sent again has another one than its message.
    position: MessagePosition,
    message: LoggedMessage,
    /// QoS of the flight; once it is sent, that of the PUBLISH.
    qos: Qos,
    /// An earlier connection may have sent it.
    is_repeat: bool,
    expires_at: Option<Duration>,
    /// The target has refused it before.
    was_refused: bool,
    /// It comes from the retained messages.
    is_retained: bool,
}

/// A Packet Identifier that counts for the Receive Maximum of the target.
#[derive(Debug)]
enum Sent {
    Published(Unacknowledged),
    /// PUBREC has come, and the session commits the release.
    Releasing,
    /// PUBREL was sent.
    Released,
    /// The state of the bridge, which is no flight of the session.
    State,
}

/// Reason why no message is sent.
#[derive(Debug)]
pub(super) enum Pause {
    /// The target has refused a message, which is sent again at this time.
    Until(Duration, Failure),
    /// The message at this position is a dead letter, and the settings say `stop`.
    Held(MessagePosition, Failure),
}

/// The direction `out`.
pub(super) struct Outgoing<'a> {
    assignment: &'a Assignment,
    version: Version,
    options: &'a BridgeOptions,
    pub(super) retained: &'a mut RetainedExchange,
    /// Whether the target has still to learn that the bridge is connected.
    owes_state: bool,
    limits: TargetLimits,
    mapper: Mapper<'a>,
    rights: Option<SecurityContext>,
    retries: &'a mut Retries,
    /// In the order of their ranks and numbers.
    queue: VecDeque<Unacknowledged>,
    sent: HashMap<PacketId, Sent, RandomState>,
    /// Identifiers of QoS 2 that an earlier connection may have sent, and this one has not taken up yet.
    resumed: HashSet<u16, RandomState>,
    received: u64,
    /// Whether the queue is in its order.
    is_sorted: bool,
    /// The last message must be acknowledged before another one is sent.
    is_probing: bool,
    pub(super) pause: Option<Pause>,
}

impl<'a> Outgoing<'a> {
    pub(super) fn new(
        assignment: &'a Assignment,
        settings: &'a BridgeSettings,
        local: &OpenedFeed,
        limits: TargetLimits,
        retries: &'a mut Retries,
        retained: &'a mut RetainedExchange,
    ) -> Self {
        Self {
            assignment,
            version: settings.version,
            options: &settings.options,
            retained,
            owes_state: settings.options.notifications == Notifications::Both,
            limits,
            mapper: Mapper::new(settings, &assignment.cluster),
            rights: assignment.role.as_ref().map(|role| role.context()),
            retries,
            queue: VecDeque::new(),
            sent: HashMap::default(),
            resumed: local.resumed_qos2.iter().copied().collect(),
            received: 0,
            is_sorted: true,
            is_probing: false,
            pause: None,
        }
    }

    /// Number of messages that wait for their PUBLISH.
    pub(super) fn queued(&self) -> usize {
        self.queue.len()
    }

    /// Whether no message waits for an answer of the target.
    pub(super) fn is_idle(&self) -> bool {
        self.sent.is_empty()
    }

    /// Whether the target knows a message by this identifier.
    pub(super) fn uses(&self, packet_id: PacketId) -> bool {
        self.sent.contains_key(&packet_id)
    }

    /// Queues a flight of the session.
    pub(super) fn push(&mut self, flight: FeedMessage, now: Duration, effects: &mut Effects) {
        let FeedMessage { packet_id, expiry, mut message, exactly_once, is_repeat, is_retained, is_missed } =
            flight;
        let position = MessagePosition { partition: message.partition.get().into(), offset: message.offset };
        let record = message.record();
        let is_present_state = !is_missed && !is_retained && record.payload == CONNECTED;
        if is_own_state(self.options, &record) && !is_present_state {
            return effects.finished.push(packet_id);
        }
        // No Local does not apply to retained messages. A target that has lost its data needs those that came from it.
        let is_resent = is_retained && self.options.resends_retained;
        let mut is_allowed = is_resent || !record.is_local_to(self.assignment.publisher);
        let is_dropped = self.is_dropped(&record, is_missed, is_retained);
        if let Some(first) = original(&record) {
            is_allowed = is_own(&message, &self.assignment.created_at)
                && self.rights.as_ref().is_none_or(|own| own.decide(Action::Subscribe, first.record().topic));
            message = first;
        }
        if !is_allowed {
            effects.skipped += 1;
            return effects.finished.push(packet_id);
        }
        self.received += 1;
        self.is_sorted &= !self.retries.has_suspects();
        let one = Unacknowledged {
            number: self.received,
            packet_id: PacketId::new(packet_id).expect("a flight has one"),
            position,
            message,
            qos: if exactly_once { Qos::ExactlyOnce } else { Qos::AtLeastOnce },
            is_repeat,
            expires_at: expiry.map(|seconds| now + Duration::from_secs(seconds.into())),
            was_refused: false,
            is_retained,
        };
        if is_dropped {
            effects.skipped += 1;
            self.retries.forget(position);
            return effects.end_flight(self.unsent(&one));
        }
        self.queue.push_back(one);
    }

    /// Whether a message is skipped because it has missed its connection. It also notes the changes of retained values.
    fn is_dropped(&mut self, record: &Record<'_>, is_missed: bool, is_retained: bool) -> bool {
        let options = self.options;
        let may_drop = is_missed && (options.drops_backlog || options.drops_qos0_backlog);
        let is_change = options.resends_retained && record.retain && !is_retained;
        if !may_drop && !is_change {
            return false;
        }
        // A dead letter that is sent again has no mapping yet, and is never dropped.
        let Ok(head) = self.mapper.outgoing(record) else { return false };
        let is_dropped = may_drop && (options.drops_backlog || head.qos == Qos::AtMostOnce);
        if !is_change {
            return is_dropped;
        }
        let topic = self.retained.pair(record.topic, head.topic);
        let is_lost_deletion = is_dropped && record.payload.is_empty();
        self.retained.local_change(topic, !is_lost_deletion);
        // Behind a long backlog the target's value may have come first. The replay would not have this one then.
        is_lost_deletion || is_dropped && !self.retained.is_fetched(topic)
    }

    /// Tells the target that the bridge is connected, once.
    pub(super) fn send_state(&mut self, effects: &mut Effects) {
        if !self.owes_state || self.sent.len() >= self.limits.inflight_max {
            return;
        }
        // Flights count upwards, so the identifier before the oldest one is needed last.
        let oldest = self.queue.front().map_or(0, |one| one.packet_id.get());
        let mut earlier = (1..=u16::MAX).filter_map(|distance| PacketId::new(oldest.wrapping_sub(distance)));
        let Some(packet_id) = earlier.find(|id| !self.uses(*id)) else { return };
        let qos = self.limits.limit_qos(Qos::AtLeastOnce);
        let head = PublishHead {
            packet_id: Some(packet_id),
            retain: self.limits.retain_available,
            ..plain_head(&self.options.notification_topic, qos)
        };
        encode_publish(&mut effects.to_target, self.version, head, CONNECTED);
        self.sent.extend((qos > Qos::AtMostOnce).then_some((packet_id, Sent::State)));
        self.owes_state = false;
    }

    /// Stops waiting for the acknowledgement of the state. A target that ignores its topic must not hold up messages.
    pub(super) fn forget_state(&mut self) {
        self.sent.retain(|_, sent| !matches!(sent, Sent::State));
    }

    /// Sends messages as far as the target has room [MQTT-3.3.4-7].
    pub(super) fn send(&mut self, now: Duration, effects: &mut Effects) {
        self.send_state(effects);
        self.pause.take_if(|pause| matches!(pause, Pause::Until(at, _) if *at <= now));
        while self.pause.is_none() && effects.to_target.len() < UNWRITTEN_MAX {
            if !std::mem::replace(&mut self.is_sorted, true) {
                let place =
                    |one: &Unacknowledged| (self.retries.rank(one.message.record().topic), one.number);
                self.queue.make_contiguous().sort_by_cached_key(place);
            }
            let Some(next) = self.queue.front() else { return };
            let is_doubtful = next.was_refused || self.retries.is_suspect(next.position);
            let is_probe = is_doubtful || next.is_repeat && self.retries.isolated > 0;
            let room = if is_probe || self.is_probing { 1 } else { self.limits.inflight_max };
            if self.sent.len() >= room || matches!(self.sent.get(&next.packet_id), Some(Sent::State)) {
                return;
            }
            self.is_probing = is_probe;
            self.retries.isolated = self.retries.isolated.saturating_sub(1);
            let next = self.queue.pop_front().expect("just seen");
            self.publish(next, now, effects);
        }
    }

    fn publish(&mut self, one: Unacknowledged, now: Duration, effects: &mut Effects) {
        if one.expires_at.is_some_and(|at| at <= now) {
            effects.expired += 1;
            self.retries.forget(one.position);
            return effects.end_flight(self.unsent(&one));
        }
        if let Some((failure, attempts)) = self.retries.given_up(one.position) {
            return self.dead_letter(one, failure, attempts, effects);
        }
        let (record, flight) = (one.message.record(), self.unsent(&one));
        match check_condition(self.assignment, &one.message) {
            Ok(true) => {}
            Err(ConditionFailure { failure, is_dead_letter: true }) => {
                return self.dead_letter(one, failure, 0, effects);
            }
            unmet => {
                effects.failures.extend(unmet.err().map(|error| error.failure));
                effects.skipped += 1;
                return effects.end_flight(flight);
            }
        }
        let mut head = match self.mapper.outgoing(&record) {
            Ok(head) => head,
            Err(why @ Unmapped::InvalidTopic) => {
                return self.dead_letter(
                    one,
                    Failure::refused(format!("cannot send a message: {why}")),
                    0,
                    effects,
                );
            }
            Err(Unmapped::NoFilter | Unmapped::Loop) => {
                self.assignment.status.pass_over(&one.message);
                effects.skipped += 1;
                return effects.end_flight(flight);
            }
        };
        if one.is_retained && self.retained.is_fetched(self.retained.pair(record.topic, head.topic)) {
            return effects.end_flight(flight);
        }
        // An exchange at QoS 2 that may have begun is completed, also if `qos_max` is lower now.
        let qos = if flight.needs_release { one.qos } else { self.limits.limit_qos(head.qos.min(one.qos)) };
        (head.qos, head.packet_id) = (qos, Some(one.packet_id));
        head.dup = one.is_repeat && self.limits.session_present && qos > Qos::AtMostOnce;
        head.retain &= self.limits.retain_available;
        head.expiry =
            one.expires_at.and_then(|at| u32::try_from((at - now).as_millis().div_ceil(1_000)).ok());
        if publish_len(self.version, &head, record.payload.len()) > self.limits.packet_max {
            return self.dead_letter(one, message_refused(ReasonCode::PacketTooLarge), 0, effects);
        }
        if head.retain && qos == Qos::AtMostOnce {
            let topic = self.retained.pair(record.topic, head.topic);
            self.retained.sent_unacknowledged(topic, record.payload.is_empty());
        }
        encode_publish(&mut effects.to_target, self.version, head, record.payload);
        self.resumed.remove(&one.packet_id.get());
        if qos == Qos::AtMostOnce {
            effects.delivered += 1;
            effects.finished.push(one.packet_id.get());
        } else {
            self.sent.insert(one.packet_id, Sent::Published(Unacknowledged { qos, ..one }));
        }
    }

    fn unsent(&self, one: &Unacknowledged) -> UnsentFlight {
        let is_qos2 = self.limits.limit_qos(one.qos) == Qos::ExactlyOnce;
        UnsentFlight { packet_id: one.packet_id, needs_release: is_qos2 && one.is_repeat }
    }

    /// Handles a PUBACK (`qos` 1) or a PUBREC (`qos` 2). A target may repeat one of an earlier connection.
    pub(super) fn acknowledge(&mut self, qos: Qos, ack: &Ack<'_>, now: Duration, effects: &mut Effects) {
        let one = match self.sent.remove(&ack.packet_id) {
            Some(Sent::Published(one)) if one.qos == qos => one,
            // A bridge works without the permission for its state, as that of mosquitto does.
            Some(Sent::State) => return,
            None if qos == Qos::ExactlyOnce => return self.release_unknown(ack, effects),
            other => return self.sent.extend(other.map(|other| (ack.packet_id, other))),
        };
        if ack.reason.is_error() {
            // The exchange has ended, so the next attempt is a new message [MQTT-4.4.0-2].
            return self.refused(
                Unacknowledged { is_repeat: false, ..one },
                message_refused(ack.reason),
                now,
                effects,
            );
        }

        self.retries.delivered(one.position);
        effects.delivered += 1;
        if qos == Qos::ExactlyOnce {
            self.sent.insert(one.packet_id, Sent::Releasing);
            effects.ack_to_session(AckKind::PubRec, one.packet_id);
        } else {
            effects.finished.push(one.packet_id.get());
        }
    }

    /// Answers the PUBREC of a message that this connection has not sent. The target keeps its identifier until the PUBREL
    /// [MQTT-4.3.3-4], and would take the next message with it for a duplicate.
    fn release_unknown(&self, ack: &Ack<'_>, effects: &mut Effects) {
        // A resumed message is still to be sent again. After a PUBREL the target would deliver it twice.
        if !ack.reason.is_error() && !self.resumed.contains(&ack.packet_id.get()) {
            let reason = ReasonCode::PacketIdentifierNotFound;
            encode_ack(&mut effects.to_target, self.version, AckKind::PubRel, ack.packet_id, reason);
        }
    }

    /// The session has committed the release of a QoS 2 message.
    pub(super) fn release(&mut self, packet_id: PacketId, effects: &mut Effects) {
        self.resumed.remove(&packet_id.get());
        if !self.limits.session_present && !self.uses(packet_id) {
            // The session at the target is new, and has never had this identifier.
            return effects.finished.push(packet_id.get());
        }
        self.sent.insert(packet_id, Sent::Released);
        effects.ack_to_target(AckKind::PubRel, packet_id);
    }

    /// Handles a PUBCOMP.
    pub(super) fn complete(&mut self, packet_id: PacketId, effects: &mut Effects) {
        if let Some(Sent::Released) = self.sent.get(&packet_id) {
            self.sent.remove(&packet_id);
            effects.finished.push(packet_id.get());
        }
    }

    fn refused(&mut self, one: Unacknowledged, failure: Failure, now: Duration, effects: &mut Effects) {
        match failure.kind {
            FailureKind::Refused => return self.dead_letter(one, failure, 1, effects),
            FailureKind::Unclear => {
                self.retries.failed(one.position, one.message.record().topic, &failure, now)
            }
            FailureKind::Unavailable | FailureKind::Misconfigured => {}
        }
        if let Some((failure, attempts)) = self.retries.given_up(one.position) {
            return self.dead_letter(one, failure, attempts, effects);
        }
        effects.failures.push(failure.clone());
        self.queue.push_front(Unacknowledged { was_refused: true, ..one });
        self.is_sorted = false;
        if self.pause.is_none() {
            self.pause = Some(Pause::Until(self.retries.next_attempt(now), failure));
        }
    }

    fn dead_letter(&mut self, one: Unacknowledged, failure: Failure, attempts: u32, effects: &mut Effects) {
        effects.failures.push(failure.clone());
        if self.assignment.settings.schedule.dead_letter != DeadLetterAction::Stop {
            self.retries.forget(one.position);
            let flight = self.unsent(&one);
            effects.dead_letters.push((DeadLetter { message: one.message, failure, attempts }, flight));
        } else if !matches!(self.pause, Some(Pause::Held(..))) {
            self.pause = Some(Pause::Held(one.position, failure));
        }
    }

    /// The identifier of the oldest PUBLISH or of a PUBREL that waits for its answer, and the number of the message.
    pub(super) fn oldest_unanswered(&self) -> Option<(u64, PacketId)> {
        let numbered = self.sent.iter().filter_map(|(packet_id, sent)| match sent {
            Sent::Published(one) => Some((one.number, *packet_id)),
            Sent::Released => Some((u64::MAX, *packet_id)),
            Sent::Releasing | Sent::State => None,
        });
        numbered.min()
    }

    /// The target has closed the connection or left a packet unanswered. Before 5.0 it has no other way to refuse a message.
    pub(super) fn connection_failed(&mut self, failure: &Failure, now: Duration) {
        let published = self
            .sent
            .values()
            .filter_map(|sent| if let Sent::Published(one) = sent { Some(one) } else { None });
        let published: Vec<&Unacknowledged> = published.collect();
        self.retries.isolated = published.iter().filter(|one| one.is_repeat).count();
        if let [only] = published[..] {
            self.retries.failed(only.position, only.message.record().topic, failure, now);
        }
    }
}
