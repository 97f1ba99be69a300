//! Decodes packets of any type.

use crate::ack::{Ack, AckKind};
use crate::auth::Auth;
use crate::connack::ConnAck;
use crate::connect::Connect;
use crate::disconnect::Disconnect;
use crate::fixed_header::{FixedHeader, decode_fixed_header};
use crate::id::PacketId;
use crate::kind::{PacketKind, Side};
use crate::limits::Limits;
use crate::packet::Packet;
use crate::publish::Publish;
use crate::read::Reader;
use crate::reason::ReasonCode;
use crate::suback::SubAck;
use crate::subscribe::Subscribe;
use crate::unsuback::UnsubAck;
use crate::unsubscribe::Unsubscribe;
use crate::version::Version;
use crate::violation::Violation;

/// Decodes the first packet of `bytes`. Returns the packet, which borrows from `bytes`, and its size in bytes.
/// `Ok(None)` if the packet is not complete yet.
///
/// `version` is the one of the CONNECT. For the CONNECT itself any version will do. `side` is the role of the
/// caller.
///
/// # Errors
/// [`Violation`] if the packet is invalid. Faults of the fixed header are detected before the rest has arrived.
/// The caller must close the connection.
#[inline(always)]
pub fn decode<'a>(
    bytes: &'a [u8],
    version: Version,
    side: Side,
    limits: &Limits,
) -> Result<Option<(Packet<'a>, usize)>, Violation> {
    match decode_plain(bytes, version, limits) {
        Some(decoded) => Ok(Some(decoded)),
        None => decode_any(bytes, version, side, limits),
    }
}

/// Decodes a valid PUBLISH or PUBACK without properties. Nearly all packets are such, and without the other cases the caller
/// gets their fields without a copy. `None`: [`decode_any`] decides.
#[inline(always)]
fn decode_plain<'a>(bytes: &'a [u8], version: Version, limits: &Limits) -> Option<(Packet<'a>, usize)> {
    let header = decode_fixed_header(bytes, limits).ok()?.filter(FixedHeader::is_minimal)?;
    let used = header.packet_bytes();
    match (header.kind, header.flags, bytes.get(header.header_bytes..used)?) {
        (PacketKind::Publish, flags, body) => {
            Some((Packet::Publish(Publish::decode_plain(flags, body, version, limits)?), used))
        }
        (PacketKind::PubAck, 0, &[high, low]) => {
            let packet_id = PacketId::new(u16::from_be_bytes([high, low]))?;
            Some((Packet::PubAck(Ack::new(packet_id, ReasonCode::Success)), used))
        }
        _ => None,
    }
}

fn decode_any<'a>(
    bytes: &'a [u8],
    version: Version,
    side: Side,
    limits: &Limits,
) -> Result<Option<(Packet<'a>, usize)>, Violation> {
    let Some(header) = decode_fixed_header(bytes, limits)? else { return Ok(None) };
    header.check(version, side)?;
    let used = header.packet_bytes();
    let Some(body) = bytes.get(header.header_bytes..used) else { return Ok(None) };
    let reader = Reader { rest: body, version, side, limits: *limits };
    Ok(Some((decode_body(header, reader)?, used)))
}

#[inline]
fn decode_body(header: FixedHeader, reader: Reader<'_>) -> Result<Packet<'_>, Violation> {
    Ok(match header.kind {
        PacketKind::Publish => Packet::Publish(Publish::decode(header.flags, reader)?),
        PacketKind::PubAck => Packet::PubAck(Ack::decode(AckKind::PubAck, reader)?),
        PacketKind::PubRec => Packet::PubRec(Ack::decode(AckKind::PubRec, reader)?),
        PacketKind::PubRel => Packet::PubRel(Ack::decode(AckKind::PubRel, reader)?),
        PacketKind::PubComp => Packet::PubComp(Ack::decode(AckKind::PubComp, reader)?),
        PacketKind::PingReq => {
            reader.expect_end()?;
            Packet::PingReq
        }
        PacketKind::PingResp => {
            reader.expect_end()?;
            Packet::PingResp
        }
        PacketKind::Connect => {
            let connect = Connect::decode(reader)?;
            if connect.version == Version::V5 && !header.is_minimal() {
                return Err(Violation::IntegerNotMinimal);
            }
            Packet::Connect(Box::new(connect))
        }
        PacketKind::ConnAck => Packet::ConnAck(Box::new(ConnAck::decode(reader)?)),
        PacketKind::Subscribe => Packet::Subscribe(Box::new(Subscribe::decode(reader)?)),
        PacketKind::SubAck => Packet::SubAck(Box::new(SubAck::decode(reader)?)),
        PacketKind::Unsubscribe => Packet::Unsubscribe(Box::new(Unsubscribe::decode(reader)?)),
        PacketKind::UnsubAck => Packet::UnsubAck(Box::new(UnsubAck::decode(reader)?)),
        PacketKind::Disconnect => Packet::Disconnect(Box::new(Disconnect::decode(reader)?)),
        PacketKind::Auth => Packet::Auth(Box::new(Auth::decode(reader)?)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_decoders_agree_on_plain_packets_with_any_changed_byte() {
        let samples: [&[u8]; 4] = [
            b"\x40\x02\0\x01",
            b"\x30\x05\0\x01a\0x",
            b"\x32\x11\0\x0bkelp/forest\0\x01\0x",
            b"\x30\x84\0\0\x01a\0",
        ];
        let (limits, mut accepted) = (Limits { topic_levels_max: 2, ..Limits::default() }, 0);
        for (sample, version) in samples
            .into_iter()
            .flat_map(|one| [Version::V3, Version::V4, Version::V5].map(|version| (one, version)))
        {
            for (at, byte) in (0..sample.len()).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
                let mut bytes = sample.to_vec();
                bytes[at] = byte;
                accepted += usize::from(decode_plain(&bytes, version, &limits).is_some());
                for side in [Side::Server, Side::Client] {
                    assert_eq!(
                        decode(&bytes, version, side, &limits),
                        decode_any(&bytes, version, side, &limits),
                        "{bytes:?}"
                    );
                }
            }
        }
        assert!(accepted > 5_000, "{accepted}");
    }
}
