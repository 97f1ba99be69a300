//! PUBLISH packets of one message. For a wide fan-out it is encoded once for each shape and copied; copies differ in the
//! Packet Identifier alone.

use std::num::NonZeroU16;
use std::rc::Rc;
use std::sync::Arc;

use holdfast_codec::{PacketId, PublishHead, Qos, Version, encode_publish, publish_len};
use holdfast_node_access::AuthorizedDelivery;
use holdfast_node_base::message::Record;
use holdfast_node_channel::byte_count::{ByteCount, Charge};
use holdfast_node_channel::shared_payloads::SharedPayload;
use prefetch_index::prefetch_index;

use crate::worker::connection::open::Output;

/// Packets of a message that are encoded straight into their outputs. So few do not repay the allocation of a shape.
const UNCACHED_PACKETS: usize = 4;
const CACHE_LINE_BYTES: usize = 64;

/// A message on its way to sessions, with the encodings that they share.
#[derive(Debug)]
pub(super) struct EncodedMessage<'a> {
    record: &'a Record<'a>,
    /// Seconds that are left of its Message Expiry Interval.
    expiry: Option<u32>,
    /// Packets that were encoded without a shape.
    packets: usize,
    shared: Option<Box<SharedEncodings>>,
}

#[derive(Debug, Default)]
struct SharedEncodings {
    shapes: Vec<Shape>,
    /// The copy for the receivers that queue it.
    record: Option<Rc<SharedRecord>>,
    content: SharedContent,
}

/// What is known of the content of a message that is not copied for each receiver.
#[derive(Debug, Default)]
pub(super) struct SharedContent {
    pub(super) hash: Option<u64>,
    pub(super) payload: Option<Arc<SharedPayload>>,
}

/// A record that waits in the queues of some receivers.
#[derive(Debug)]
pub(super) struct SharedRecord {
    bytes: Vec<u8>,
    _charge: Charge,
}

impl SharedRecord {
    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn decode(&self) -> Record<'_> {
        Record::decode(&self.bytes).expect("this worker encoded it").0
    }
}

/// A whole packet.
#[derive(Debug)]
struct Shape {
    key: ShapeKey,
    bytes: Vec<u8>,
    packet_id_at: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ShapeKey {
    qos: Qos,
    retain: bool,
    version: Version,
}

/// The form of a PUBLISH as its message and the subscriptions of the receiver define it.
#[derive(Clone, Copy, Debug)]
pub(super) struct PublishForm<'a> {
    pub(super) qos: Qos,
    pub(super) retain: bool,
    pub(super) dup: bool,
    /// Subscription Identifiers.
    pub(super) ids: &'a [u32],
    /// Packet Identifier, at QoS 1 and 2.
    pub(super) packet_id: Option<PacketId>,
    /// Proof that the client may receive the message.
    #[expect(dead_code, reason = "without it no PUBLISH can be encoded")]
    pub(super) authorized: AuthorizedDelivery,
}

/// Properties of the receiver's connection that change the encoded form.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClientForm<'a> {
    pub(super) version: Version,
    /// The Topic Name, if the client gets another one than the record has: without its mount point, or none beside an alias.
    pub(super) topic: Option<&'a str>,
    pub(super) alias: Option<NonZeroU16>,
    /// Largest packet that the client accepts, bytes.
    pub(super) packet_max: u32,
}

impl<'a> EncodedMessage<'a> {
    #[inline]
    pub(super) fn new(record: &'a Record<'a>, expiry: Option<u32>) -> Self {
        Self { record, expiry, packets: 0, shared: None }
    }

    #[inline]
    pub(super) fn record(&self) -> &'a Record<'a> {
        self.record
    }

    pub(super) fn expiry(&self) -> Option<u32> {
        self.expiry
    }

    pub(super) fn content(&mut self) -> &mut SharedContent {
        &mut self.shared.get_or_insert_default().content
    }

    /// The message as queues keep it. It is copied and counted once.
    pub(super) fn shared_record(&mut self, count: &ByteCount) -> Rc<SharedRecord> {
        Rc::clone(self.shared.get_or_insert_default().record.get_or_insert_with(|| {
            let mut bytes = Vec::new();
            self.record.encode(&mut bytes);
            Rc::new(SharedRecord {
                _charge: count.charge(size_of::<SharedRecord>() + bytes.capacity()),
                bytes,
            })
        }))
    }

    /// Appends the PUBLISH to `out`. Returns false, and appends nothing, if the packet is larger than the client
    /// accepts [MQTT-3.1.2-24].
    #[inline(always)]
    pub(super) fn write(&mut self, out: &mut Vec<u8>, form: PublishForm<'_>, client: ClientForm<'_>) -> bool {
        let has_common_shape =
            form.ids.is_empty() && !form.dup && client.alias.is_none() && client.topic.is_none();
        if has_common_shape && self.packets >= UNCACHED_PACKETS {
            return self.write_copy(out, form, client);
        }
        self.packets += 1;
        let head = head(self.record, self.expiry, form, client);
        let fits = client.packet_max == u32::MAX
            || publish_len(client.version, &head, self.record.payload.len()) <= client.packet_max as usize;
        if fits {
            encode_publish(out, client.version, head, self.record.payload);
        }
        fits
    }

    /// As [`EncodedMessage::write`], but properties and payload stay where they are.
    #[cold]
    pub(super) fn write_shared(
        &self,
        output: &mut Output<'_>,
        payload: &Arc<SharedPayload>,
        form: PublishForm<'_>,
        client: ClientForm<'_>,
    ) -> bool {
        let head = head(self.record, self.expiry, form, client);
        let fits =
            publish_len(client.version, &head, self.record.payload.len()) <= client.packet_max as usize;
        if fits {
            head.encode_start(output.bytes, client.version, self.record.payload.len());
            let start = if client.version == Version::V5 { 0 } else { payload.payload_at() };
            output.memory.push(output.bytes.len(), Arc::clone(payload), start);
        }
        fits
    }

    /// As [`EncodedMessage::write`], with a copy of the packet of the same shape.
    #[inline(always)]
    fn write_copy(&mut self, out: &mut Vec<u8>, form: PublishForm<'_>, client: ClientForm<'_>) -> bool {
        let key = ShapeKey { qos: form.qos, retain: form.retain, version: client.version };
        let shapes = &mut self.shared.get_or_insert_default().shapes;
        let at = shapes.iter().position(|shape| shape.key == key).unwrap_or_else(|| {
            let mut bytes = Vec::new();
            let head = head(self.record, self.expiry, form, client);
            let layout = encode_publish(&mut bytes, client.version, head, self.record.payload);
            shapes.push(Shape { key, bytes, packet_id_at: layout.packet_id_at });
            shapes.len() - 1
        });
        let shape = &shapes[at];
        if shape.bytes.len() > client.packet_max as usize {
            return false;
        }
        let packet_id_at = out.len() + shape.packet_id_at;
        out.extend_from_slice(&shape.bytes);
        if let Some(packet_id) = form.packet_id {
            out[packet_id_at..][..2].copy_from_slice(&packet_id.get().to_be_bytes());
        }
        // The outputs of a wide fan-out do not stay in the processor's cache, and the next message goes here.
        prefetch_index(&**out, out.len() + CACHE_LINE_BYTES);
        prefetch_index(&**out, out.len() + 2 * CACHE_LINE_BYTES);
        true
    }
}

#[inline]
fn head<'a>(
    record: &Record<'a>,
    expiry: Option<u32>,
    form: PublishForm<'a>,
    client: ClientForm<'a>,
) -> PublishHead<'a> {
    PublishHead {
        dup: form.dup,
        qos: form.qos,
        retain: form.retain,
        packet_id: form.packet_id,
        topic: client.topic.unwrap_or(record.topic),
        alias: client.alias,
        expiry,
        subscription_ids: form.ids,
        forward: record.properties,
    }
}
