//! PUBLISH packets of one message. The first receiver, which is often the only one, gets its packet without a copy.
//! For the others it is encoded once for each shape and copied; copies differ in the Packet Identifier alone.

use std::num::NonZeroU16;
use std::rc::Rc;

use holdfast_codec::{PacketId, PublishHead, Qos, Version, encode_publish, publish_len};
use holdfast_node_access::AuthorizedDelivery;
use holdfast_node_base::message::Record;
use holdfast_node_channel::byte_count::{ByteCount, Charge};

/// The shapes of one message that are encoded so far.
#[derive(Debug, Default)]
pub(crate) struct EncodedPublishes {
    bytes: Vec<u8>,
    shapes: [Option<Shape>; 12],
    /// Whether a receiver has got the message.
    is_written: bool,
    /// The copy for the receivers that queue it.
    shared: Option<Rc<SharedRecord>>,
}

/// A record that waits in the queues of some receivers.
#[derive(Debug)]
pub(crate) struct SharedRecord {
    bytes: Vec<u8>,
    _charge: Charge,
}

impl SharedRecord {
    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    pub(crate) fn decode(&self) -> Record<'_> {
        Record::decode(&self.bytes).expect("this worker encoded it").0
    }
}

#[derive(Clone, Copy, Debug)]
struct Shape {
    from: usize,
    to: usize,
    packet_id_at: usize,
}

/// The form of a PUBLISH as its message and the subscriptions of the receiver define it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PublishForm<'a> {
    pub(crate) qos: Qos,
    pub(crate) retain: bool,
    pub(crate) dup: bool,
    /// Seconds that are left of its Message Expiry Interval.
    pub(crate) expiry: Option<u32>,
    /// Subscription Identifiers.
    pub(crate) ids: &'a [u32],
    /// Packet Identifier, at QoS 1 and 2.
    pub(crate) packet_id: Option<PacketId>,
    /// Proof that the client may receive the message.
    #[expect(dead_code, reason = "without it no PUBLISH can be encoded")]
    pub(crate) authorized: AuthorizedDelivery,
}

/// Properties of the receiver's connection that change the encoded form.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientForm {
    pub(crate) version: Version,
    /// Topic alias, and whether the client knows it already.
    pub(crate) alias: Option<(NonZeroU16, bool)>,
    /// Largest packet that the client accepts, bytes.
    pub(crate) packet_max: u32,
}

impl EncodedPublishes {
    /// Forgets the last message.
    #[inline]
    pub(crate) fn clear(&mut self) {
        self.is_written = false;
        self.shared = None;
        if !self.bytes.is_empty() {
            self.bytes.clear();
            self.shapes = [None; 12];
        }
    }

    /// The message as queues keep it. It is copied and counted once.
    pub(crate) fn shared_record(&mut self, record: &Record<'_>, count: &ByteCount) -> Rc<SharedRecord> {
        Rc::clone(self.shared.get_or_insert_with(|| {
            let mut bytes = Vec::new();
            record.encode(&mut bytes);
            Rc::new(SharedRecord {
                _charge: count.charge(size_of::<SharedRecord>() + bytes.capacity()),
                bytes,
            })
        }))
    }

    /// Appends the PUBLISH to `out`. Returns false, and appends nothing, if the packet is larger than the client
    /// accepts [MQTT-3.1.2-24].
    #[inline(always)]
    pub(crate) fn write(
        &mut self,
        out: &mut Vec<u8>,
        record: &Record<'_>,
        form: PublishForm<'_>,
        client: ClientForm,
    ) -> bool {
        let is_first = !std::mem::replace(&mut self.is_written, true);
        if is_first || !form.ids.is_empty() || client.alias.is_some() || form.dup {
            encode_directly(out, record, form, client)
        } else {
            self.write_copy(out, record, form, client)
        }
    }

    /// As [`EncodedPublishes::write`], with a copy of the packet of the same shape, which is encoded once.
    #[inline]
    fn write_copy(
        &mut self,
        out: &mut Vec<u8>,
        record: &Record<'_>,
        form: PublishForm<'_>,
        client: ClientForm,
    ) -> bool {
        let at = usize::from(form.qos.get()) * 4
            + usize::from(form.retain) * 2
            + usize::from(client.version == Version::V5);
        let shape = match self.shapes[at] {
            Some(shape) => shape,
            None => {
                let from = self.bytes.len();
                let head = head(record, form);
                let layout = encode_publish(&mut self.bytes, client.version, head, record.payload);
                let packet_id_at = layout.packet_id_at;
                let shape = Shape { from, to: self.bytes.len(), packet_id_at };
                self.shapes[at] = Some(shape);
                shape
            }
        };
        if shape.to - shape.from > client.packet_max as usize {
            return false;
        }
        let start = out.len();
        out.extend_from_slice(&self.bytes[shape.from..shape.to]);
        if let Some(packet_id) = form.packet_id {
            let at = start + shape.packet_id_at;
            out[at..at + 2].copy_from_slice(&packet_id.get().to_be_bytes());
        }
        true
    }
}

#[inline(always)]
pub(crate) fn encode_directly(
    out: &mut Vec<u8>,
    record: &Record<'_>,
    form: PublishForm<'_>,
    client: ClientForm,
) -> bool {
    let mut head = head(record, form);
    if let Some((alias, known)) = client.alias {
        head.alias = Some(alias);
        if known {
            head.topic = "";
        }
    }
    if client.packet_max < u32::MAX
        && publish_len(client.version, &head, record.payload.len()) > client.packet_max as usize
    {
        return false;
    }
    encode_publish(out, client.version, head, record.payload);
    true
}

fn head<'a>(record: &Record<'a>, form: PublishForm<'a>) -> PublishHead<'a> {
    PublishHead {
        dup: form.dup,
        qos: form.qos,
        retain: form.retain,
        packet_id: form.packet_id,
        topic: record.topic,
        alias: None,
        expiry: form.expiry,
        subscription_ids: form.ids,
        forward: record.properties,
    }
}
