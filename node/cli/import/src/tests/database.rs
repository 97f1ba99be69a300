//! mosquitto.db in raw bytes. The tests with real clients have files that mosquitto has written.

use super::*;
use crate::mosquitto::database::{Database, Progress};

/// A session with a subscription and a message, which is also retained. `session` follows the length of the client id.
fn file(version: u8, session: &[u8]) -> Vec<u8> {
    let number = &7_u64.to_le_bytes()[..];
    let chunks = [
        (1, [number, b"\x01\x08\0\0\0\0\0\0"].concat()),
        (
            2,
            [
                number,
                &[0; 8],
                b"\0\0\0\x02",
                b"\0\x01\0\x01\0\0\0\x03\x07\x5b",
                b"\x02\x01",
                b"pa/bon",
                b"\x02\x01\x01",
            ]
            .concat(),
        ),
        (6, [&[0; 8][..], b"\0\0\0\x3c\0\x09\0\x01", session].concat()),
        (3, [number, b"\0\x09\0\x01", b"\x02\x09\0\x01", b"c"].concat()),
        (5, b"\0\0\0\x05\0\x01\0\x03\x02\x08\0\0ca/#".to_vec()),
        (4, number.to_vec()),
    ];
    let chunks = chunks.map(|(kind, body)| [&[0, 0, 0, kind, 0, 0, 0, body.len() as u8][..], &body].concat());
    [&b"\0\xb5\0mosquitto db\0\0\0\0\0\0\0"[..], &[version], &chunks.concat()].concat()
}

#[test]
fn both_versions_are_read_with_the_padding_of_any_machine() {
    for (version, session, user) in [
        (5, &b"c"[..], None),
        (6, b"\x07\x5b\0\x03\0\0\0\0cann", Some("ann")),
        (6, b"\x07\x5b\0\x03cann", Some("ann")),
    ] {
        let database = Database::read(&file(version, session)[..]).unwrap();
        let (session, message) = (&database.sessions["c"], &database.messages[&database.retained[0]]);
        assert_eq!(
            (session.user.as_deref(), session.expiry, session.subscriptions["a/#"].options),
            (user, 60, 0x0a)
        );
        assert_eq!((session.outgoing[0].packet_id, session.outgoing[0].progress), (9, Progress::Released));
        assert_eq!(
            (&*message.topic, &*message.payload, &*message.properties),
            ("a/b", &b"on"[..], &[1, 1][..])
        );
    }
    assert!(Database::read(&file(4, b"c")[..]).unwrap_err().contains("version 4"));
}

#[test]
fn a_file_that_ends_within_a_record_is_refused() {
    let whole = file(5, b"c");
    assert_eq!((0..whole.len()).filter(|end| Database::read(&whole[..*end]).is_ok()).count(), 5);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 5_000, ..seeded() })]

    #[test]
    fn a_changed_file_is_read_or_its_damage_is_located(changes in prop::collection::vec((23..180_usize, any::<u8>()), 1..4)) {
        let mut bytes = file(5, b"c");
        changes.into_iter().for_each(|(at, byte)| bytes[at] = byte);
        prop_assert!(Database::read(&bytes[..]).err().is_none_or(|error| error.contains("damaged at byte")));
    }
}
