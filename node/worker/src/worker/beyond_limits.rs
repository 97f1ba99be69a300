//! A PUBLISH of MQTT 3.x that is valid, and exceeds a limit of this node. Its sender would repeat it after each disconnect, so it is
//! answered like any other refused message. The payload of one that is too large is discarded as it comes.

use holdfast_codec::{Limits, Packet, PacketKind, Side, Version, Violation, decode, decode_fixed_header};
use holdfast_node_channel::ConnectionKey;

use super::Worker;
use super::publish::back_pressure::{Allowance, NextPublish};
use super::publish::retained_limits;
use super::reports::refusals;

impl Worker {
    /// Returns the bytes of `rest` that are used, which is 0 while the packet waits. `None`: the violation closes the connection.
    #[cold]
    pub(super) fn refuse_beyond_limits(
        &mut self,
        key: ConnectionKey,
        rest: &[u8],
        violation: Violation,
    ) -> Option<usize> {
        let version = self
            .conns
            .session(key)
            .map(|session| session.version)
            .filter(|version| *version < Version::V5)?;
        let header = decode_fixed_header(rest, &Limits::WIDEST).ok()??;
        if header.kind != PacketKind::Publish || header.flags & 0b110 == 0 {
            return None;
        }
        let mut head = Vec::new();
        let bytes = match violation {
            Violation::TopicTooLong | Violation::TopicTooDeep => rest,
            Violation::PacketTooLarge { .. } => {
                let body = &rest[header.header_bytes..];
                let Some(topic_bytes) = body.first_chunk().copied().map(u16::from_be_bytes) else {
                    return Some(0);
                };
                let head_bytes = usize::from(topic_bytes) + 4;
                if topic_bytes > self.conns.env.settings.limits.topic_bytes_max
                    || head_bytes > header.body_bytes
                {
                    return None;
                }
                let Some(fields) = body.get(..head_bytes) else { return Some(0) };
                head.push(rest[0]);
                // A Remaining Length has the form of this integer.
                prost::encode_length_delimiter(head_bytes, &mut head).ok()?;
                head.extend_from_slice(fields);
                &head
            }
            _ => return None,
        };
        let (Packet::Publish(publish), taken) =
            decode(bytes, version, Side::Server, &Limits::WIDEST).ok()??
        else {
            return None;
        };
        if !self.admit(
            NextPublish { key, publish: &publish, bytes: taken, input: &bytes[..taken] },
            &mut Allowance::default(),
        ) {
            return Some(0);
        }
        refusals::violation(&mut self.conns, key, violation, rest);
        if let Some(limiter) = &mut self.conns.open_session(key).client.limiter {
            limiter.received(rest[0], header.packet_bytes());
        }
        let used = header.packet_bytes().min(rest.len());
        self.conns.get(key)?.to_discard = (header.packet_bytes() - used) as u32;
        if let Err(close) = self.publisher.refuse_beyond_limits(&mut self.conns, key, &publish, violation) {
            self.close_reported(key, close);
        } else if retained_limits::concern(&publish) {
            retained_limits::finish(&mut self.conns, key);
        }
        Some(used)
    }
}
