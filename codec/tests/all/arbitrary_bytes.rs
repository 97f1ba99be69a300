//! Arbitrary bytes never make the decoder panic, and accepted ones round-trip.

use holdfast_codec::{Limits, Side, Version, connect_version, decode};
use proptest::prelude::*;

use crate::packets::any_packet;

/// Decodes `bytes` with every version and side. Each decoded packet must survive its own encoding.
fn check_decode(bytes: &[u8]) {
    let limits = Limits::WIDEST;
    let _ = connect_version(bytes, &limits);
    for version in [Version::V3, Version::V4, Version::V5] {
        for side in [Side::Server, Side::Client] {
            match decode(bytes, version, side, &limits) {
                Ok(Some((packet, used))) => {
                    assert!(used <= bytes.len() && used >= 2);
                    let mut out = Vec::new();
                    packet.encode(version, &mut out);
                    let again = decode(&out, version, side, &limits).expect("valid").expect("whole");
                    assert_eq!(again, (packet, out.len()));
                }
                Ok(None) => {}
                Err(violation) => {
                    assert!(!violation.statement().is_empty() && violation.reason().is_error());
                    assert!(!violation.to_string().is_empty());
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 4_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn random_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..64)) {
        check_decode(&bytes);
    }

    #[test]
    fn random_bodies_after_a_valid_header_do_not_panic(
        first in any::<u8>(),
        body in prop::collection::vec(prop_oneof![0_u8..4, any::<u8>()], 0..100),
    ) {
        let len = u8::try_from(body.len()).expect("short");
        check_decode(&[&[first, len], &body[..]].concat());
    }

    #[test]
    fn mutated_packets_do_not_panic(
        (packet, version, _) in any_packet(),
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
        cut in any::<prop::sample::Index>(),
    ) {
        let mut bytes = Vec::new();
        packet.encode(version, &mut bytes);
        for (at, value) in changes {
            let at = at.index(bytes.len());
            bytes[at] = value;
        }
        check_decode(&bytes);
        check_decode(&bytes[..cut.index(bytes.len())]);
    }
}
