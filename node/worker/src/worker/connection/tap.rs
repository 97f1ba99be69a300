//! Copies the packets of one connection into a capture.
//!
//! Outgoing packets are decoded from the output buffer, so the paths that deliver messages know nothing of captures.

use std::net::SocketAddr;

use holdfast_codec::{Limits, Packet, Side, Version, Violation, decode};
use holdfast_node_channel::capture::{CaptureWriter, PacketDirection, PacketSummary, RecordedPacket};
use holdfast_node_channel::packet_summary::summarize;

use super::output_memory::OutputMemory;

/// Bytes of a payload that are kept.
const PAYLOAD_BYTES_MAX: usize = 256;

/// The tap of a connection. Its functions return `false` when the capture takes no more packets.
#[derive(Debug)]
pub(crate) struct Tap {
    pub(super) writer: CaptureWriter,
    pub(super) version: Version,
    pub(super) address: SocketAddr,
    /// Bytes at the front of the output that are recorded, or older than the capture. A packet begins behind them.
    pub(super) seen_bytes: usize,
}

impl Tap {
    /// Records the packets that were appended to the output since the last call.
    #[cold]
    pub(super) fn record_output(&mut self, output: &[u8], memory: &OutputMemory, time: u64) -> bool {
        let new = memory.joined(output, self.seen_bytes);
        let mut rest = &new[..];
        self.seen_bytes = output.len();
        loop {
            match decode(rest, self.version, Side::Client, &Limits::WIDEST) {
                Ok(None) => return true,
                Ok(Some((packet, bytes))) => {
                    if !self.record(PacketDirection::Out, &packet, bytes, time) {
                        return false;
                    }
                    rest = &rest[bytes..];
                }
                Err(violation) => return self.record_violation(PacketDirection::Out, violation, time),
            }
        }
    }

    pub(super) fn record(
        &self,
        direction: PacketDirection,
        packet: &Packet<'_>,
        bytes: usize,
        time: u64,
    ) -> bool {
        let payload = match packet {
            Packet::Publish(publish) => {
                Some(publish.payload[..publish.payload.len().min(PAYLOAD_BYTES_MAX)].to_vec())
            }
            _ => None,
        };
        let summary =
            PacketSummary { direction, bytes, address: self.address.to_string(), ..summarize(packet) };
        self.writer.add(RecordedPacket { time, summary, payload })
    }

    /// Records only the fault of malformed bytes: they may hold a password.
    pub(super) fn record_violation(
        &self,
        direction: PacketDirection,
        violation: Violation,
        time: u64,
    ) -> bool {
        let summary = PacketSummary {
            direction,
            address: self.address.to_string(),
            kind: "MALFORMED".to_owned(),
            detail: violation.to_string(),
            ..PacketSummary::default()
        };
        self.writer.add(RecordedPacket { time, summary, payload: None })
    }
}
