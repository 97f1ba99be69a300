//! Publishes to `$delayed/SECONDS/TOPIC`. Such a message takes the way of any other to the log, as a record that no subscriber gets.

use holdfast_codec::{Publish, ReasonCode};
use holdfast_node_access::RefusalCode;
use holdfast_node_access::logins::ProviderReason;
use holdfast_node_base::message::Record;
use holdfast_node_base::metrics::{Dropped, Limited};
use holdfast_node_base::routing::hash;
use holdfast_node_base::topic::delayed::DelayFault;
use holdfast_node_channel::ConnectionKey;
use holdfast_node_context::close::Close;
use holdfast_node_integration::refusal_letter::Refusal;
use holdfast_node_state::partition::delayed::DelayHeader;

use super::publisher::Publisher;
use super::qos2_inbound::is_repeat;
use super::refused::{Answer, answer, stored_sender};
use super::retained_limits;
use crate::worker::connection::connections::Connections;
use crate::worker::reports::refusals;

impl Publisher {
    /// Stores a message that has passed the checks of its target, unless a limit refuses it.
    #[cold]
    pub(super) fn publish_delayed(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        record: Record<'_>,
        publish: &Publish<'_>,
        seconds: u32,
    ) -> Result<(), Close> {
        // A deletion frees its place only when it is published.
        let retains = record.retain && !record.payload.is_empty();
        if retains && let Some(limit) = retained_limits::count(conns, key, &record, publish) {
            return self.refuse_limited(conns, key, publish, limit);
        }
        let quota_key = self.next_quota_key(conns);
        if let Some(limit) = count(conns, key, &record, publish, quota_key) {
            return self.refuse_limited(conns, key, publish, limit);
        }
        let sender = stored_sender(conns, key).to_bytes();
        let client = &conns.open_session(key).client;
        let quota_key = client.quotas().limits_delayed().then_some(quota_key);
        let counts_as_retained = retains && client.counts_retained();
        let owner = client.subject().filter(|_| quota_key.is_some() || counts_as_retained);
        let header =
            DelayHeader { seconds, retain: record.retain, owner, quota_key, counts_as_retained, sender };
        self.store(conns, key, header.waiting_record(record, &mut Vec::new()), publish)
    }

    /// Refuses a PUBLISH that cannot be delayed, and tells the operator why.
    #[cold]
    pub(super) fn refuse_delay(
        &mut self,
        conns: &mut Connections,
        key: ConnectionKey,
        publish: &Publish<'_>,
        message: Record<'_>,
        fault: DelayFault,
    ) -> Result<(), Close> {
        conns.env.counters.dropped(Dropped::ReservedTopic);
        let error = &fault.to_string();
        let reason =
            ProviderReason::failure("mqtt", RefusalCode::ReservedTopic.about("topic", publish.topic), error);
        let answer = answer(conns, key, publish, message.topic);
        if answer == Answer::Disconnected {
            return self.disconnect_3x(conns, key, publish.topic, reason, ReasonCode::NotAuthorized);
        }
        refusals::report(conns, key, None, vec![reason]);
        let Answer::Acknowledged(end) = answer else { return self.refuse_publish(conns, key, publish) };
        let refusal = Refusal { message, delay: None, error, is_whole: false };
        let is_oversized = message.payload.len() > conns.env.settings.message_limits().payload_bytes_max;
        self.acknowledge_refused(
            conns,
            key,
            publish,
            if is_oversized { refusal.without_content() } else { refusal },
            end,
        )
    }

    /// A number that stands for one message in the whole cluster.
    fn next_quota_key(&mut self, conns: &Connections) -> u64 {
        self.delayed_count += 1;
        let context = &conns.env.context;
        hash(
            [context.node, context.boot, context.worker.into(), self.delayed_count]
                .map(u64::to_le_bytes)
                .as_flattened(),
        )
    }
}

/// Counts a message for the quota of its user, after [`retained_limits::must_wait`]. Returns the limit that refuses it.
fn count(
    conns: &mut Connections,
    key: ConnectionKey,
    record: &Record<'_>,
    publish: &Publish<'_>,
    quota_key: u64,
) -> Option<Limited> {
    let now = conns.env.now.monotonic;
    let is_memory_low = conns.env.context.shared.memory.is_low();
    let session = conns.open_session(key);
    // The repeat of a QoS 2 message may be stored already.
    if is_repeat(session, record, publish) {
        return None;
    }
    if is_memory_low {
        return Some(Limited::Memory);
    }
    let quotas = session.client.quotas();
    let usage = session.client.retained_usage.as_ref().filter(|_| quotas.limits_delayed())?;
    let bytes = (record.topic.len() + record.properties.len() + record.payload.len()) as u64;
    (!retained_limits::lock(usage).try_delay(quota_key, bytes, &quotas, now)).then_some(Limited::Quota)
}
