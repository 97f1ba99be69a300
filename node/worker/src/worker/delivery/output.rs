//! Messages on their way into the output of a connection: at once, or from its queue when there is room.

use holdfast_codec::Qos;
use holdfast_node_base::message::Record;
use holdfast_node_base::metrics::Dropped;
use holdfast_node_channel::ConnectionKey;

use super::Delivery;
use super::encoded::{ClientForm, EncodedPublishes, PublishForm, encode_directly};
use super::large_outputs::{LARGE_BYTES, content_bytes};
use super::qos0_queues::QueuedMessage;
use crate::worker::connection::conn::{Conn, DirectReceiver, List, Phase};
use crate::worker::connection::connections::Connections;
use crate::worker::context::environment::Environment;
use crate::worker::matching::receiver::Receiver;
use crate::worker::reports::client_events::message_dropped;
use crate::worker::tail::origin::Message;

impl Delivery {
    /// Writes a QoS 0 message to a client that needs nothing of its session. Returns false if it needs that.
    #[inline]
    pub(super) fn write_direct(
        &mut self,
        conns: &mut Connections,
        receiver: &Receiver,
        message: Message<'_>,
    ) -> bool {
        let Message { record, expiry, .. } = message;
        let (Some(authorized), false, true) =
            (receiver.authorized, receiver.no_local, receiver.ids.is_empty())
        else {
            return false;
        };
        let Some((conn, client, env)) =
            conns.direct_receiver(receiver.slot).filter(|_| content_bytes(record) <= LARGE_BYTES)
        else {
            return false;
        };
        if conn.is_output_full(env.settings.out_bytes_max) {
            self.queues.push(conns, &mut self.encoded, receiver, message);
            return true;
        }
        let retain = receiver.retain_as_published && record.retain;
        let (qos, packet_id) = (Qos::AtMostOnce, None);
        let form = PublishForm { qos, retain, dup: false, expiry, ids: &[], packet_id, authorized };
        if append_direct((conn, client, env), &mut self.encoded, record, form) {
            conns.mark_output(receiver.slot);
        } else {
            message_dropped(conns, receiver.slot, Dropped::PacketTooLarge, record.topic);
        }
        true
    }

    /// Appends a PUBLISH to a connection's output. Returns false if it is larger than the client accepts.
    pub(super) fn write_publish(
        &mut self,
        conns: &mut Connections,
        slot: u32,
        record: &Record<'_>,
        form: PublishForm<'_>,
    ) -> bool {
        let fits = self.append_publish(conns, slot, record, form);
        if fits {
            count_sent(conns, slot);
        }
        fits
    }

    #[inline]
    fn append_publish(
        &mut self,
        conns: &mut Connections,
        slot: u32,
        record: &Record<'_>,
        form: PublishForm<'_>,
    ) -> bool {
        let Some(conn) = conns.at(slot) else { return true };
        let Phase::Open(session) = &mut conn.phase else { return true };
        let (version, packet_max) = (session.version, session.packet_max);
        let unmounted = session.client.mount_point().and_then(|prefix| record.topic.strip_prefix(prefix));
        let client =
            ClientForm { version, alias: session.alias_for(unmounted.unwrap_or(record.topic)), packet_max };
        let before = conn.output.len();
        let fits = match unmounted {
            Some(topic) => encode_directly(&mut conn.output, &Record { topic, ..*record }, form, client),
            None => self.encoded.write(&mut conn.output, record, form, client),
        };
        if !fits {
            message_dropped(conns, slot, Dropped::PacketTooLarge, record.topic);
            return false;
        }
        conn.delivered = conn.delivered.wrapping_add(1);
        let bytes = conn.output.len() - before;
        conns.env.counters.message_out(form.qos, bytes);
        if content_bytes(record) > LARGE_BYTES {
            self.large.count(conns, slot, 0);
        }
        conns.mark_output(slot);
        true
    }

    /// Queues a QoS 0 message. It counts for the rate limits now, unless it waits for a replay.
    pub(super) fn queue_qos0(&mut self, conns: &mut Connections, receiver: &Receiver, message: Message<'_>) {
        if self.queues.push(conns, &mut self.encoded, receiver, message)
            && conns.session_at(receiver.slot).is_some_and(|session| !session.is_held())
        {
            count_sent(conns, receiver.slot);
        }
    }

    /// A socket has accepted output.
    pub(crate) fn output_written(&mut self, conns: &mut Connections, slot: u32) {
        let Some(listed) = conns.at(slot).map(|conn| conn.listed) else { return };
        if listed.has(List::LargeOutput) {
            self.large.written(conns, slot);
            self.resume_large(conns);
        }
        if listed.has(List::Queued) {
            self.queues.ready.push(slot);
        }
        conns.schedule_catch_up(slot);
    }

    fn resume_large(&mut self, conns: &mut Connections) {
        while let Some(slot) = self.large.take_admitted(conns) {
            self.queues.ready.push(slot);
            conns.schedule_catch_up(slot);
        }
    }

    /// Lets the slowest readers give way. Returns those that have to be closed for that.
    pub(crate) fn check_budgets(&mut self, conns: &mut Connections) -> Vec<ConnectionKey> {
        self.encoded.clear();
        self.queues.drop_old(conns);
        self.resume_large(conns);
        self.large.stalled(conns)
    }

    pub(crate) fn has_ready_queues(&self) -> bool {
        !self.queues.ready.is_empty()
    }

    /// End of turn: moves queued messages into the outputs that have room.
    pub(crate) fn send_queued(&mut self, conns: &mut Connections) {
        let bytes_max = conns.env.settings.out_bytes_max;
        for slot in std::mem::take(&mut self.queues.ready) {
            while conns.at(slot).is_some_and(|conn| conn.unwritten() < bytes_max)
                && self
                    .queues
                    .first_due(conns, slot)
                    .is_some_and(|first| self.large.admit(conns, slot, content_bytes(&first.record.decode())))
                && let Some(message) = self.queues.pop(conns, slot)
            {
                self.write_queued(conns, slot, &message);
                // It may have been dropped after all.
                if message.record.len() > LARGE_BYTES {
                    self.large.release_if_small(conns, slot);
                }
                // A replay may be next.
                conns.schedule_catch_up(slot);
            }
        }
    }

    fn write_queued(&mut self, conns: &mut Connections, slot: u32, message: &QueuedMessage) {
        let record = message.record.decode();
        let Some(authorized) =
            conns.session_at(slot).and_then(|session| session.client.authorize(record.topic))
        else {
            return;
        };
        let waited = u32::try_from((conns.env.now.monotonic - message.queued_at) / 1_000).unwrap_or(u32::MAX);
        let expiry = message.expiry.map(|seconds| seconds.saturating_sub(waited));
        if waited > 0 && expiry == Some(0) {
            return message_dropped(conns, slot, Dropped::Expired, record.topic);
        }
        if message.is_held {
            let now = conns.env.now.monotonic;
            if !conns.total_allows_message()
                || conns.session_at(slot).is_none_or(|session| !session.client.may_send(now))
            {
                return message_dropped(conns, slot, Dropped::Limited, record.topic);
            }
            count_sent(conns, slot);
        }
        if let Some(session) = conns.session_at(slot).filter(|session| session.outbound.is_overtaken) {
            session.outbound.replace_retained(record.topic, u64::MAX);
        }
        let form = PublishForm {
            qos: Qos::AtMostOnce,
            retain: message.retain,
            dup: false,
            expiry,
            ids: &message.ids,
            packet_id: None,
            authorized,
        };
        self.encoded.clear();
        self.append_publish(conns, slot, &record, form);
    }
}

/// Appends a PUBLISH for a [`Connections::direct_receiver`], and counts it. Returns false if it is larger than the client accepts.
#[inline(always)]
pub(super) fn append_direct(
    (conn, client, env): (&mut Conn, DirectReceiver, &mut Environment),
    encoded: &mut EncodedPublishes,
    record: &Record<'_>,
    form: PublishForm<'_>,
) -> bool {
    let client = ClientForm { version: client.version, alias: None, packet_max: client.packet_max };
    let before = conn.output.len();
    let fits = encoded.write(&mut conn.output, record, form, client);
    if fits {
        env.counters.message_out(form.qos, conn.output.len() - before);
        conn.delivered = conn.delivered.wrapping_add(1);
    }
    fits
}

/// Counts a message for the rate limits of its receiver and of the cluster.
#[inline]
fn count_sent(conns: &mut Connections, slot: u32) {
    if let Some(session) = conns.session_at(slot) {
        session.client.message_sent();
        conns.message_sent(slot);
    }
}
