//! Decodes the bytes of a target. A PUBLISH that is too large or invalid does not end the connection, because the target
//! would send it again for ever. Its bytes are discarded as they come.

use holdfast_codec::{
    Ack, Limits, Packet, PacketId, PacketKind, Qos, ReasonCode, Side, Version, Violation, decode,
    decode_fixed_header,
};

/// Something that a target has sent.
#[derive(Debug, PartialEq)]
pub(super) enum Decoded<'a> {
    Packet(Packet<'a>),
    /// A PUBLISH that is discarded.
    Discarded(Qos, Option<PacketId>, Violation),
}

/// The decoder of one connection.
#[derive(Debug)]
pub(super) struct Decoder {
    version: Version,
    limits: Limits,
    /// Bytes of a discarded PUBLISH that are still to come.
    to_discard: usize,
}

impl Decoder {
    pub(super) fn new(version: Version, packet_bytes_max: u32) -> Self {
        Self { version, limits: Limits { packet_bytes_max, ..Limits::WIDEST }, to_discard: 0 }
    }

    /// Takes the next packet from the front of `rest`; `None`: it is not complete.
    ///
    /// # Errors
    /// The [`Violation`] of the target. The caller closes the connection.
    pub(super) fn next<'a>(&mut self, rest: &mut &'a [u8]) -> Result<Option<Decoded<'a>>, Violation> {
        let discarded = self.to_discard.min(rest.len());
        self.to_discard -= discarded;
        *rest = &rest[discarded..];
        let violation = match decode(rest, self.version, Side::Client, &self.limits) {
            Ok(None) => return Ok(None),
            Ok(Some((packet, len))) => {
                *rest = &rest[len..];
                return Ok(Some(Decoded::Packet(packet)));
            }
            Err(violation) => violation,
        };
        let Some(header) = decode_fixed_header(rest, &Limits::WIDEST)? else { return Ok(None) };
        let (len, packet) = (header.packet_bytes(), &rest[..header.packet_bytes().min(rest.len())]);
        // The Remaining Length ends with the first byte whose high bit is clear.
        let body = &packet[2 + packet[1..].iter().take_while(|byte| **byte >= 0x80).count()..];
        let number = |at: usize| body.get(at..)?.first_chunk().copied().map(u16::from_be_bytes);
        let decoded = match PacketKind::from_first_byte(packet[0]) {
            Some(PacketKind::Publish) => {
                let qos = Qos::from_u8(packet[0] >> 1 & 0b11).ok_or(violation)?;
                let packet_id = match number(0).and_then(|topic_len| number(2 + usize::from(topic_len))) {
                    _ if qos == Qos::AtMostOnce => None,
                    None if packet.len() < len => return Ok(None),
                    id => Some(id.and_then(PacketId::new).ok_or(violation)?),
                };
                Decoded::Discarded(qos, packet_id, violation)
            }
            // Mosquitto refuses a large message with 0x95, which the specification does not list for these packets.
            Some(kind @ (PacketKind::PubAck | PacketKind::PubRec)) if body.get(2) == Some(&0x95) => {
                let ack =
                    Ack::new(number(0).and_then(PacketId::new).ok_or(violation)?, ReasonCode::PacketTooLarge);
                Decoded::Packet(if kind == PacketKind::PubAck {
                    Packet::PubAck(ack)
                } else {
                    Packet::PubRec(ack)
                })
            }
            _ => return Err(violation),
        };
        self.to_discard = len;
        Ok(Some(decoded))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Decodes bytes that arrive in pieces of this size. Returns the identifiers of discarded messages, and 0 for a packet.
    fn decode_all(bytes: &[u8], piece: usize) -> Result<Vec<u16>, Violation> {
        let (mut decoder, mut input, mut found) = (Decoder::new(Version::V4, 16), Vec::new(), Vec::new());
        for piece in bytes.chunks(piece) {
            input.extend_from_slice(piece);
            let mut rest = &input[..];
            while let Some(decoded) = decoder.next(&mut rest)? {
                found.push(if let Decoded::Discarded(_, Some(id), _) = decoded { id.get() } else { 0 });
            }
            input = rest.to_vec();
        }
        Ok(found)
    }

    #[test]
    fn a_large_publish_is_discarded_however_it_arrives() {
        let bytes = [&[0x32, 0x85, 1, 0, 1, b'a', 0, 7][..], &[0xff; 128], &[0xd0, 0]].concat();
        (1..=bytes.len()).for_each(|piece| assert_eq!(decode_all(&bytes, piece), Ok(vec![7, 0])));
    }

    proptest! {
        #[test]
        fn no_bytes_cause_a_panic(first in 0x30_u8..0x60, rest in any::<Vec<u8>>(), piece in 1_usize..9) {
            let _ = decode_all(&[vec![first], rest].concat(), piece);
        }
    }
}
