//! Passes packets between the local session of a bridge and one connection to its target.

use std::sync::Arc;
use std::time::Duration;

use holdfast_codec::{AckKind, Limits, Packet, PacketId, Qos, Side, Version, decode};
use holdfast_node_base::message::Record;
use holdfast_node_base::metrics::MessageResult;
use holdfast_node_channel::{Event, FeedEvent, FeedRequest, OpenedFeed};
use holdfast_node_ingress::new_record;
use holdfast_node_integration::bridge::settings::BridgeSettings;
use holdfast_node_integration::failure::Failure;
use holdfast_node_integration::refusal_letter::Refusal;
use tokio::task::JoinSet;

use super::connection::{TargetLimits, unexpected};
use super::decoder::{Decoded, Decoder};
use super::effects::{Effects, UnsentFlight};
use super::incoming::Incoming;
use super::outgoing::{Outgoing, Pause, UNWRITTEN_MAX};
use super::retained::RetainedExchange;
use super::retries::Retries;
use super::statistics::Statistics;
use super::subscriptions::TargetSubscriptions;
use crate::run::Run;

/// Bytes that wait for the worker, above which the target is not read.
const UNHANDLED_MAX: usize = 1 << 20;

/// Time for which finished messages are collected while many others wait. Each report may cost the worker a read.
const REPORT_INTERVAL: Duration = Duration::from_millis(20);

/// Time for which `out` goes on after the log has refused a message of the target. Its backlog may be what fills the disk.
const REFUSED_TIME_MAX: Duration = Duration::from_secs(10);
/// It ends earlier when `out` has had no message for so long.
const REFUSED_IDLE_MAX: Duration = Duration::from_secs(2);

/// What a connection takes over from earlier ones.
pub(super) struct History {
    pub(super) retries: Retries,
    pub(super) retained: RetainedExchange,
}

/// Both directions of one connection.
pub(super) struct Relay<'a> {
    run: &'a Arc<Run>,
    local: &'a OpenedFeed,
    decoder: Decoder,
    pub(super) outgoing: Outgoing<'a>,
    pub(super) incoming: Incoming<'a>,
    subscriptions: TargetSubscriptions<'a>,
    statistics: Statistics<'a>,
    /// Whether messages cross in both directions.
    pub(super) is_ready: bool,
    /// Whether `in` matches the state at the target. A SUBSCRIBE must not fetch the will of the last connection then.
    reads_own_state: bool,
    pub(super) effects: Effects,
    /// Dead letters on their way to the log.
    pub(super) dead_letters: JoinSet<UnsentFlight>,
    /// Whether the session group has committed an entry of this epoch since the CONNACK. No packet is passed before.
    is_confirmed: bool,
    /// Bytes that the worker has got and not handled.
    unhandled: usize,
    reported_at: Duration,
    answers: AnswerTimeout,
    /// Time at which the log has refused a message of the target.
    refused_at: Option<Duration>,
    /// The last time at which `out` had a message; `None`: the bridge has no such direction.
    busy_at: Option<Duration>,
}

/// Notices a target that answers pings and leaves another packet unanswered.
struct AnswerTimeout {
    timeout: Duration,
    /// The oldest unanswered packet at the last PINGRESP, and the time of the first PINGRESP at which it was that.
    oldest: Option<(u64, PacketId)>,
    since: Duration,
}

impl AnswerTimeout {
    fn check(&mut self, oldest: Option<(u64, PacketId)>, now: Duration) -> Result<(), Failure> {
        if oldest.is_none() || oldest != self.oldest {
            (self.oldest, self.since) = (oldest, now);
        }
        if now > self.since + self.timeout {
            return Err(Failure::unavailable(
                "timeout: the target has left a message or a SUBSCRIBE unanswered",
            ));
        }
        Ok(())
    }
}

impl<'a> Relay<'a> {
    /// Begins after the CONNACK, and asks for the commit that confirms this runner.
    pub(super) fn new(
        run: &'a Arc<Run>,
        settings: &'a BridgeSettings,
        local: &'a OpenedFeed,
        limits: TargetLimits,
        bridge_bit: bool,
        history: &'a mut History,
    ) -> Self {
        let History { retries, retained } = history;
        retained.begin(settings, limits.retain_available, run.now());
        if !limits.session_present {
            run.worker().send_one(Event::Feed(FeedRequest::ForgetIncoming(local.connection)));
        }
        Self {
            run,
            local,
            decoder: Decoder::new(settings.version, local.limits.packet_bytes_max),
            outgoing: Outgoing::new(&run.assignment, settings, local, limits, retries, retained),
            incoming: Incoming::new(&run.assignment, settings, local),
            subscriptions: TargetSubscriptions::new(settings, local, limits.session_present, bridge_bit),
            statistics: Statistics::new(&run.assignment, settings, limits),
            is_ready: false,
            reads_own_state: settings
                .incoming
                .iter()
                .any(|mapping| mapping.matches(&settings.options.notification_topic)),
            effects: Effects::default(),
            dead_letters: JoinSet::new(),
            is_confirmed: false,
            unhandled: 0,
            reported_at: Duration::ZERO,
            answers: AnswerTimeout { timeout: settings.timeout, oldest: None, since: Duration::ZERO },
            refused_at: None,
            busy_at: (!settings.outgoing.is_empty()).then(|| run.now()),
        }
    }

    /// Whether packets may be written to the target.
    pub(super) fn is_confirmed(&self) -> bool {
        self.is_confirmed
    }

    /// Whether the session has room for packets of the target.
    pub(super) fn has_room(&self) -> bool {
        self.is_confirmed && self.unhandled < UNHANDLED_MAX && !self.outgoing.retained.is_reading()
    }

    /// Whether the target reads its acknowledgements. Messages stop earlier, so only these can fill the buffer.
    pub(super) fn target_reads(&self) -> bool {
        self.effects.to_target.len() < 4 * UNWRITTEN_MAX + self.local.limits.packet_bytes_max as usize
    }

    /// Whether the connection can end without a repeated message.
    pub(super) fn is_idle(&self) -> bool {
        let is_answered =
            self.outgoing.is_idle() && self.incoming.is_idle() && self.subscriptions.requested.is_none();
        is_answered
            && self.dead_letters.is_empty()
            && self.unhandled == 0
            && self.effects.to_target.is_empty()
    }

    /// The time at which the connection has to end, so that the target sends a refused message again.
    pub(super) fn reconnect_at(&mut self, now: Duration) -> Option<Duration> {
        let is_busy = self.outgoing.queued() > 0 || !self.outgoing.is_idle() || !self.dead_letters.is_empty();
        if let Some(busy_at) = self.busy_at.as_mut().filter(|_| is_busy) {
            *busy_at = now;
        }
        self.incoming.refusal.as_ref()?;
        let refused_at = *self.refused_at.get_or_insert(now);
        let idle_at = self.busy_at.map_or(refused_at, |busy_at| busy_at + REFUSED_IDLE_MAX);
        Some(idle_at.min(refused_at + REFUSED_TIME_MAX))
    }

    /// Handles the complete packets of the target, and removes them from `input`.
    ///
    /// # Errors
    /// A [`Failure`] if the target disconnects or breaks the protocol.
    pub(super) fn receive_from_target(&mut self, input: &mut Vec<u8>, now: Duration) -> Result<(), Failure> {
        let invalid =
            |violation| Failure::unavailable(format!("the target has sent an invalid packet: {violation}"));
        let (mut rest, effects) = (&input[..], &mut self.effects);
        let retry_at = now + self.run.assignment.settings.schedule.delay_max;
        while let Some(decoded) = self.decoder.next(&mut rest).map_err(invalid)? {
            match decoded {
                Decoded::Discarded(qos, id, violation) => {
                    let message = Record { qos, ..new_record("", &[]) };
                    let refusal =
                        Refusal { message, delay: None, error: &violation.to_string(), is_whole: false };
                    self.incoming.refuse(id, refusal, effects)
                }
                Decoded::Packet(packet) => match &packet {
                    // The CONNECT has allowed no Topic Alias.
                    Packet::Publish(publish) if publish.properties.topic_alias.is_none() => {
                        self.incoming.publish(publish, self.outgoing.retained, now, effects)
                    }
                    Packet::PubRel(ack) => effects.ack_to_session(AckKind::PubRel, ack.packet_id),
                    Packet::PubAck(ack) => self.outgoing.acknowledge(Qos::AtLeastOnce, ack, now, effects),
                    Packet::PubRec(ack) => self.outgoing.acknowledge(Qos::ExactlyOnce, ack, now, effects),
                    Packet::PubComp(ack) => self.outgoing.complete(ack.packet_id, effects),
                    Packet::SubAck(ack) => {
                        self.subscriptions.answered(ack.packet_id, &ack.reasons, retry_at, effects)
                    }
                    Packet::UnsubAck(ack) => {
                        self.subscriptions.answered(ack.packet_id, &ack.reasons, retry_at, effects)
                    }
                    Packet::PingResp => {
                        self.outgoing.forget_state();
                        self.outgoing.retained.ping_answered();
                        let request = self.subscriptions.requested.map(|packet_id| (0, packet_id));
                        self.answers.check(request.or(self.outgoing.oldest_unanswered()), now)?;
                    }
                    other => return Err(unexpected(other)),
                },
            }
        }
        let used = input.len() - rest.len();
        input.drain(..used);
        Ok(())
    }

    /// Handles an event of the worker.
    pub(super) fn receive_from_session(&mut self, event: FeedEvent, now: Duration) {
        let effects = &mut self.effects;
        match event {
            FeedEvent::Opened(_) => {}
            FeedEvent::TargetRecorded => self.is_confirmed = true,
            FeedEvent::Handled(bytes) => self.unhandled -= bytes,
            FeedEvent::CaughtUp => self.outgoing.retained.backlog_ended(),
            FeedEvent::Statistics(values) => {
                // A target that does not read gets later values instead.
                if self.is_ready && !self.incoming.is_draining && effects.to_target.len() < 2 * UNWRITTEN_MAX
                {
                    self.statistics.send(&values, effects);
                }
            }
            FeedEvent::Messages(messages) => {
                self.outgoing.retained.backlog_advanced(now);
                // Messages that are skipped, or sent at QoS 0, never wait.
                self.busy_at = self.busy_at.map(|_| now);
                messages.into_iter().for_each(|one| self.outgoing.push(one, now, effects))
            }
            FeedEvent::Packets(bytes) => {
                let mut rest = &bytes[..];
                while let Ok(Some((packet, len))) = decode(rest, Version::V5, Side::Client, &Limits::WIDEST) {
                    rest = &rest[len..];
                    match packet {
                        Packet::PubAck(ack) => self.incoming.acknowledge(AckKind::PubAck, &ack, effects),
                        Packet::PubRec(ack) => self.incoming.acknowledge(AckKind::PubRec, &ack, effects),
                        Packet::PubComp(ack) => effects.ack_to_target(AckKind::PubComp, ack.packet_id),
                        Packet::PubRel(ack) => self.outgoing.release(ack.packet_id, effects),
                        _ => {}
                    }
                }
            }
        }
    }

    /// Sends the requests and messages that are due, and shows in the status why some wait. Returns the time of the next
    /// attempt.
    pub(super) fn send(&mut self, now: Duration) -> Option<Duration> {
        if let Some(until) = self.outgoing.retained.await_backlog(now) {
            return Some(until);
        }
        if self.reads_own_state {
            self.outgoing.send_state(&mut self.effects);
        }
        self.subscriptions.send(now, |id| self.outgoing.uses(id), &mut self.effects);
        // An answer to one of these messages must find the subscriptions in place.
        if !self.subscriptions.is_idle() {
            return None;
        }
        if let Some(until) = self.outgoing.retained.await_target(now) {
            return Some(until);
        }
        self.is_ready = true;
        self.outgoing.send(now, &mut self.effects);
        match (&self.outgoing.pause, &self.subscriptions.refusal) {
            (Some(Pause::Held(at, failure)), _) => {
                self.run.set_held(u16::try_from(at.partition).unwrap_or(u16::MAX), at.offset, failure);
            }
            (Some(Pause::Until(at, failure)), _) | (None, Some((failure, at))) => {
                self.run.set_waiting(failure, Some(*at));
                return Some(*at);
            }
            (None, None) => match &self.incoming.refusal {
                Some(failure) => self.run.set_waiting(failure, None),
                None => self.run.clear_waiting(),
            },
        }
        None
    }

    /// Sends a PINGREQ, which has the same bytes in all versions.
    pub(super) fn ping(&mut self) {
        Packet::PingReq.encode(Version::V5, &mut self.effects.to_target);
        self.outgoing.retained.ping_sent();
    }

    /// Passes the effects to the worker and to the status. Unless it `is_last`, finished messages may wait until the
    /// returned time.
    pub(super) fn report(&mut self, now: Duration, is_last: bool) -> Option<Duration> {
        let (run, effects, key) = (self.run, &mut self.effects, self.local.connection);
        let request = |request| run.worker().send_one(Event::Feed(request));
        if let Some(record) = self.subscriptions.take_record() {
            request(FeedRequest::RecordTarget(key, Box::new(record)));
        }
        if !effects.to_session.is_empty() {
            self.unhandled += effects.to_session.len();
            request(FeedRequest::Packets(key, std::mem::take(&mut effects.to_session)));
        }
        for (letter, flight) in effects.dead_letters.drain(..) {
            let run = Arc::clone(run);
            self.dead_letters.spawn(async move {
                run.dead_letter(letter).await;
                flight
            });
        }
        effects.failures.drain(..).for_each(|failure| run.record_failure(&failure));
        let counts = [
            (MessageResult::Delivered, &mut effects.delivered),
            (MessageResult::Skipped, &mut effects.skipped),
            (MessageResult::Expired, &mut effects.expired),
            (MessageResult::DeadLetter, &mut effects.refused),
        ];
        for (result, count) in counts.into_iter().filter(|(_, count)| **count > 0) {
            run.assignment.status.count(result, std::mem::take(count));
        }
        let due = (!effects.finished.is_empty()).then_some(self.reported_at + REPORT_INTERVAL)?;
        if !is_last && now < due && 4 * effects.finished.len() < self.outgoing.queued() {
            return Some(due);
        }
        self.reported_at = now;
        request(FeedRequest::Finish(key, std::mem::take(&mut effects.finished)));
        None
    }
}
