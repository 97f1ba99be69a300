//! Decodes and encodes single packets without limits.
#![allow(dead_code, reason = "each test file takes what it needs")]

use holdfast_codec::{Limits, Packet, Side, Version, Violation, decode};

/// Decodes the packet that `bytes` consist of.
pub(crate) fn read(bytes: &[u8], version: Version, side: Side) -> Packet<'_> {
    let (packet, used) = decode(bytes, version, side, &Limits::WIDEST).expect("valid").expect("whole");
    assert_eq!(used, bytes.len());
    packet
}

/// Violation in `bytes`.
pub(crate) fn refused(bytes: &[u8], version: Version, side: Side) -> Violation {
    decode(bytes, version, side, &Limits::WIDEST).expect_err("must be refused")
}

/// Encodes `packet`.
pub(crate) fn written(packet: &Packet<'_>, version: Version) -> Vec<u8> {
    let mut out = Vec::new();
    packet.encode(version, &mut out);
    out
}
