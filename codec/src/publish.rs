//! PUBLISH. MQTT 5.0, 3.3. Decoding and encoding are optimized, because brokers spend most of their time there.

use std::num::NonZeroU16;

use ascii::AsciiStr;

use crate::id::PacketId;
use crate::kind::{PacketKind, Side};
use crate::limits::Limits;
use crate::property::{Property, PropertyBlock, RawProperties};
use crate::qos::Qos;
use crate::read::Reader;
use crate::topic;
use crate::version::Version;
use crate::violation::Violation;
use crate::write;

const RETAIN: u8 = 0b0001;
const DUP: u8 = 0b1000;

/// A PUBLISH packet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Publish<'a> {
    /// DUP flag: the packet may be a repetition [MQTT-3.3.1-1].
    pub dup: bool,
    /// QoS of the message.
    pub qos: Qos,
    /// RETAIN flag.
    pub retain: bool,
    /// Topic Name, valid. Empty if a Topic Alias replaces it in 5.0.
    pub topic: &'a str,
    /// Packet Identifier, present if the QoS is above 0 [MQTT-2.2.1-2].
    pub packet_id: Option<PacketId>,
    /// Properties. Empty before 5.0.
    pub properties: PublishProperties<'a>,
    /// Payload of the message.
    pub payload: &'a [u8],
}

/// Properties of PUBLISH. MQTT 5.0, 3.3.2.3.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PublishProperties<'a> {
    /// Topic Alias, a number that stands for the Topic Name on this connection.
    pub topic_alias: Option<NonZeroU16>,
    /// Message Expiry Interval in seconds.
    pub message_expiry: Option<u32>,
    /// Subscription Identifiers of the matching subscriptions, 1..=268_435_455. Only a Client receives them, so a
    /// Server never allocates here.
    pub subscription_ids: Vec<u32>,
    /// Properties that a Server forwards unchanged.
    pub forward: RawProperties<'a>,
}

impl<'a> Publish<'a> {
    #[inline]
    pub(crate) fn decode(flags: u8, mut reader: Reader<'a>) -> Result<Self, Violation> {
        let qos = Qos::from_u8(flags >> 1 & 0b11).ok_or(Violation::QosThree)?;
        let mut dup = flags & DUP != 0;
        if dup && qos == Qos::AtMostOnce {
            if reader.version > Version::V3 {
                return Err(Violation::DupOnQosZero);
            }
            // MQTT 3.1 gives DUP no meaning at QoS 0, but does not forbid it.
            dup = false;
        }
        let topic = reader.string_with_nul()?;
        if !topic.is_empty() || reader.version < Version::V5 {
            topic::check_name(topic, &reader.limits)?;
        }
        let packet_id = if qos == Qos::AtMostOnce { None } else { Some(reader.packet_id()?) };
        let properties = PublishProperties::decode(&mut reader)?;
        if topic.is_empty() && properties.topic_alias.is_none() {
            return Err(Violation::TopicMissing);
        }
        let retain = flags & RETAIN != 0;
        Ok(Self { dup, qos, retain, topic, packet_id, properties, payload: reader.rest })
    }

    /// Decodes a valid packet without DUP and without properties. `None`: [`Publish::decode`] decides.
    #[inline(always)]
    pub(crate) fn decode_plain(flags: u8, body: &'a [u8], version: Version, limits: &Limits) -> Option<Self> {
        let qos = Qos::from_u8(flags >> 1)?;
        let (length, rest) = body.split_first_chunk()?;
        let (topic, mut rest) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
        let mut packet_id = None;
        if qos > Qos::AtMostOnce {
            let (id, behind) = rest.split_first_chunk()?;
            (packet_id, rest) = (Some(PacketId::new(u16::from_be_bytes(*id))?), behind);
        }
        let payload = if version == Version::V5 { rest.strip_prefix(&[0])? } else { rest };
        // For a short name, the check for ASCII costs a fraction of that for UTF-8.
        let topic =
            AsciiStr::from_ascii(topic).map(AsciiStr::as_str).or_else(|_| str::from_utf8(topic)).ok()?;
        topic::check_name(topic, limits).ok()?;
        let (retain, properties) = (flags & RETAIN != 0, PublishProperties::default());
        Some(Self { dup: false, qos, retain, topic, packet_id, properties, payload })
    }

    /// Appends the packet.
    pub fn encode(&self, version: Version, out: &mut Vec<u8>) {
        encode_publish(out, version, self.head(), self.payload);
    }

    /// All fields except the payload, for [`encode_publish`].
    pub fn head(&self) -> PublishHead<'_> {
        PublishHead {
            dup: self.dup,
            qos: self.qos,
            retain: self.retain,
            packet_id: self.packet_id,
            topic: self.topic,
            alias: self.properties.topic_alias,
            expiry: self.properties.message_expiry,
            subscription_ids: &self.properties.subscription_ids,
            forward: &self.properties.forward,
        }
    }
}

impl<'a> PublishProperties<'a> {
    #[inline]
    fn decode(reader: &mut Reader<'a>) -> Result<Self, Violation> {
        if PropertyBlock::skip_empty(reader) {
            return Ok(Self::default());
        }
        Self::decode_block(reader)
    }

    /// Decodes a property block that is not empty.
    fn decode_block(reader: &mut Reader<'a>) -> Result<Self, Violation> {
        let mut properties = Self::default();
        let from_client = reader.side == Side::Server;
        let mut block = PropertyBlock::open(reader)?;
        while let Some(property) = block.next()? {
            match property {
                Property::TopicAlias(alias) => properties.topic_alias = Some(alias),
                Property::MessageExpiryInterval(seconds) => properties.message_expiry = Some(seconds),
                Property::SubscriptionIdentifier(_) if from_client => {
                    return Err(Violation::SubscriptionIdFromClient);
                }
                Property::SubscriptionIdentifier(id) => properties.subscription_ids.push(id),
                Property::PayloadFormatIndicator(_)
                | Property::ContentType(_)
                | Property::ResponseTopic(_)
                | Property::CorrelationData(_)
                | Property::UserProperty(..) => block.keep(),
                other => return Err(block.not_allowed(other)),
            }
        }
        properties.forward = block.kept();
        Ok(properties)
    }
}

/// All fields of a PUBLISH except the payload, for [`encode_publish`]. The last four are not sent before 5.0.
#[derive(Debug, Clone, Copy)]
pub struct PublishHead<'a> {
    /// DUP flag.
    pub dup: bool,
    /// QoS of the message.
    pub qos: Qos,
    /// RETAIN flag.
    pub retain: bool,
    /// Packet Identifier. With `None` at a QoS above 0, two zero bytes are written, to be replaced later.
    pub packet_id: Option<PacketId>,
    /// Topic Name. Empty if the Topic Alias replaces it.
    pub topic: &'a str,
    /// The Topic Alias.
    pub alias: Option<NonZeroU16>,
    /// Message Expiry Interval in seconds.
    pub expiry: Option<u32>,
    /// Subscription Identifiers of the matching subscriptions.
    pub subscription_ids: &'a [u32],
    /// Encoded properties that are forwarded unchanged.
    pub forward: &'a [u8],
}

/// Offsets in a packet that [`encode_publish`] appended, in bytes from its first byte.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PublishLayout {
    /// Packet Identifier, two bytes in big-endian order. At QoS 0 there is none, and this offset has no meaning.
    pub packet_id_at: usize,
    /// First byte of the payload.
    pub payload_at: usize,
    /// Size of the packet in bytes.
    pub packet_bytes: usize,
}

/// Size of the properties in bytes, without their length field.
fn properties_len(version: Version, head: &PublishHead<'_>) -> usize {
    if version < Version::V5 {
        return 0;
    }
    let ids: usize = head.subscription_ids.iter().map(|&id| 1 + write::varint_len(id as usize)).sum();
    let alias = if head.alias.is_some() { 3 } else { 0 };
    let expiry = if head.expiry.is_some() { 5 } else { 0 };
    head.forward.len() + alias + expiry + ids
}

/// Remaining Length in bytes.
fn body_len(version: Version, head: &PublishHead<'_>, payload_len: usize) -> usize {
    let id = if head.qos == Qos::AtMostOnce { 0 } else { 2 };
    let properties = properties_len(version, head);
    let prefix = if version < Version::V5 { 0 } else { write::varint_len(properties) };
    2 + head.topic.len() + id + prefix + properties + payload_len
}

/// Size in bytes of the packet that [`encode_publish`] would append.
pub fn publish_len(version: Version, head: &PublishHead<'_>, payload_len: usize) -> usize {
    let body = body_len(version, head, payload_len);
    1 + write::varint_len(body) + body
}

/// Appends a PUBLISH packet.
///
/// # Panics
/// If the topic is longer than 65_535 bytes, or the packet exceeds the maximum size of the protocol.
#[inline]
pub fn encode_publish(
    out: &mut Vec<u8>,
    version: Version,
    head: PublishHead<'_>,
    payload: &[u8],
) -> PublishLayout {
    let start = out.len();
    let body = body_len(version, &head, payload.len());
    out.reserve(5 + body);
    let packet_id_at = encode_head(out, version, &head, body) - start;
    if version == Version::V5 {
        out.extend_from_slice(head.forward);
    }
    let payload_at = out.len() - start;
    out.extend_from_slice(payload);
    PublishLayout { packet_id_at, payload_at, packet_bytes: out.len() - start }
}

impl PublishHead<'_> {
    /// Appends the beginning of what [`encode_publish`] would. [`PublishHead::forward`] has to follow in MQTT 5.0, and then the payload.
    pub fn encode_start(&self, out: &mut Vec<u8>, version: Version, payload_len: usize) {
        encode_head(out, version, self, body_len(version, self, payload_len));
    }
}

/// Appends all before the forwarded properties. Returns the index of the Packet Identifier in `out`.
#[inline(always)]
fn encode_head(out: &mut Vec<u8>, version: Version, head: &PublishHead<'_>, body: usize) -> usize {
    let dup = if head.dup { DUP } else { 0 };
    out.push(PacketKind::Publish.first_byte() | dup | head.qos.get() << 1 | u8::from(head.retain));
    write::varint(out, body);
    write::string(out, head.topic);
    let packet_id_at = out.len();
    if head.qos != Qos::AtMostOnce {
        write::u16(out, head.packet_id.map_or(0, PacketId::get));
    }
    if version == Version::V5 {
        encode_properties(out, head);
    }
    packet_id_at
}

fn encode_properties(out: &mut Vec<u8>, head: &PublishHead<'_>) {
    write::varint(out, properties_len(Version::V5, head));
    if let Some(seconds) = head.expiry {
        Property::MessageExpiryInterval(seconds).encode(out);
    }
    if let Some(alias) = head.alias {
        Property::TopicAlias(alias).encode(out);
    }
    for &id in head.subscription_ids {
        Property::SubscriptionIdentifier(id).encode(out);
    }
}
