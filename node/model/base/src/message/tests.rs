//! Records and payloads are decoded as they were encoded.

use super::*;

fn record<'a>() -> Record<'a> {
    Record { slot: 17, publisher: 0xdead_beef_0102_0304, epoch: 7, ..Record::sample("a/b", b"hello") }
}

#[test]
fn decode_of_encode_is_identity() {
    let token = Token { incarnation: 1, token: 9, lowest_open: 4 };
    let all = [
        record(),
        Record { retain: true, expiry: Some(60), ..record() },
        Record { qos: Qos::ExactlyOnce, token: Some(token), properties: &[1, 0], payload: b"", ..record() },
    ];
    let mut bytes = vec![EntryFlags::STATEFUL.get()];
    for one in &all {
        one.encode(&mut bytes);
    }
    assert_eq!(records(&bytes).collect::<Vec<_>>(), all);
    let mut skipped = records(&bytes);
    skipped.skip_records(2);
    assert_eq!(skipped.collect::<Vec<_>>(), all[2..]);
}

#[test]
fn any_cut_is_damage() {
    let mut bytes = Vec::new();
    Record { expiry: Some(1), properties: &[1, 1], ..record() }.encode(&mut bytes);
    for cut in 0..bytes.len() {
        assert_eq!(Record::decode(&bytes[..cut]), None, "cut at {cut}");
    }
}

#[test]
fn only_retained_and_tokens_need_a_walk_at_apply() {
    assert!(!record().entry_flags().stateful());
    assert!(Record { retain: true, ..record() }.entry_flags().stateful());
}

#[test]
fn a_record_of_the_first_release_is_read() {
    let bytes = b"\x1a\0\0\0\x05\x11\0\x04\x03\x02\x01\xef\xbe\xad\xde\x07\0\0\0\x03\0a/bhelloo".to_vec();
    let expected = Record { retain: true, payload: b"helloo", ..record() };
    let payload = [&[1][..], &bytes].concat();
    assert_eq!(records(&payload).collect::<Vec<_>>(), [expected]);
    let mut again = Vec::new();
    expected.encode(&mut again);
    assert_eq!(again, bytes, "and written as it was");
}

#[test]
fn every_combination_of_names_is_decoded() {
    for set in 0..16 {
        let name = |bit: u8, name| (set & bit != 0).then_some(name);
        let fields = ExtensionFields {
            owner: Some("ann"),
            client_id: name(1, "pump"),
            user: name(2, ""),
            common_name: name(4, "cn"),
            copy: set & 8 != 0,
        };
        let (mut block, mut bytes) = (Vec::new(), Vec::new());
        let original = Record { extension: fields.encode(&mut block), ..record() };
        original.encode(&mut bytes);
        let decoded = Record::decode(&bytes).unwrap().0;
        assert_eq!(decoded, original);
        let block = decoded.extension;
        let (client_id, user, common_name) = (block.client_id(), block.user(), block.common_name());
        assert_eq!(
            ExtensionFields {
                client_id,
                user,
                common_name,
                copy: decoded.is_copy(),
                owner: decoded.extension.owner()
            },
            fields
        );
    }
}

#[test]
fn a_topic_is_any_utf_8_and_is_not_taken_for_a_similar_last_one() {
    let last = "plant/1/temperature";
    for topic in [last, "plant/2/temperature", "plant/1/temp\u{e9}ature", "\u{1f321}"] {
        let mut bytes = Vec::new();
        Record { topic, payload: b"", ..record() }.encode(&mut bytes);
        assert_eq!(Record::decode_after(&bytes, last).unwrap().0.topic, topic);
        *bytes.last_mut().unwrap() = 0xff;
        assert_eq!(Record::decode_after(&bytes, last), None, "{topic}");
    }
}
