//! Credentials in memory. There may be millions, so each is one block of bytes: hashes as bytes, numbers as few bytes, and the texts
//! that most credentials share as one byte each.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::Bound;

use base64::Engine;
use base64::engine::general_purpose::{GeneralPurpose, STANDARD, STANDARD_NO_PAD};
use prost::encoding::{decode_varint, encode_varint};

use super::AccessRow;

/// Texts that most credentials contain, each stored as its place in this list. JSON has no bytes below U+0020.
const SHARED: [&str; 14] = [
    "",
    r#"{"password":"$6$"#,
    r#"{"password":"$7$101$"#,
    r#"{"password":"$argon2id$v=19$m=19456,t=2,p=1$"#,
    r#"","secret_changed":"#,
    r#"{"secret_changed":"#,
    r#","roles":[""#,
    r#""]}"#,
    r#","scram":[{"mechanism":"SCRAM-SHA-256","salt":""#,
    r#""},{"mechanism":"SCRAM-SHA-512","salt":""#,
    r#"","iterations":"#,
    r#","stored_key":""#,
    r#"","server_key":""#,
    "mosquitto:open",
];
/// A number follows as a Variable Byte Integer.
const NUMBER: u8 = 0x1c;
/// A length and as many bytes follow, which are base64 with or without padding in the text.
const PADDED: u8 = 0x1d;
const UNPADDED: u8 = 0x1e;
/// The whole document follows as it is.
const PLAIN: u8 = 0x1f;
/// Characters of base64 or digits from which it is worth while to pack them.
const PACKED_MIN: usize = 6;

/// Length of the name, name, version, versions since the row began, time of the change, and the packed document.
#[derive(Clone, Debug)]
struct PackedRow(Box<[u8]>);

/// Credentials in byte order of their names.
#[derive(Debug, Default)]
pub(super) struct PackedRows(BTreeSet<PackedRow>);

fn number(bytes: &mut &[u8]) -> u64 {
    decode_varint(bytes).expect("this module has written it")
}

impl PackedRow {
    fn new(name: &str, row: &AccessRow) -> Self {
        let mut bytes = Vec::with_capacity(name.len() + row.document.len());
        encode_varint(name.len() as u64, &mut bytes);
        bytes.extend_from_slice(name.as_bytes());
        encode_varint(row.version, &mut bytes);
        encode_varint(row.version - row.created, &mut bytes);
        encode_varint(row.changed, &mut bytes);
        pack(&row.document, &mut bytes);
        // A copy, because an allocation that shrinks by less than half keeps its size.
        Self(bytes.as_slice().into())
    }

    /// The name, and what follows it.
    fn split(&self) -> (&[u8], &[u8]) {
        let mut rest = &*self.0;
        let length = number(&mut rest);
        rest.split_at(usize::try_from(length).expect("a length in memory"))
    }

    fn name(&self) -> &str {
        std::str::from_utf8(self.split().0).expect("names are text")
    }

    fn row(&self) -> AccessRow {
        let mut rest = self.split().1;
        let version = number(&mut rest);
        let created = version - number(&mut rest);
        let changed = number(&mut rest);
        AccessRow { version, created, changed, document: unpack(rest).into() }
    }
}

impl Borrow<[u8]> for PackedRow {
    fn borrow(&self) -> &[u8] {
        self.split().0
    }
}

impl Ord for PackedRow {
    fn cmp(&self, other: &Self) -> Ordering {
        self.split().0.cmp(other.split().0)
    }
}

impl PartialOrd for PackedRow {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for PackedRow {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for PackedRow {}

impl PackedRows {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn get(&self, name: &str) -> Option<AccessRow> {
        self.0.get(name.as_bytes()).map(PackedRow::row)
    }

    pub(super) fn insert(&mut self, name: &str, row: &AccessRow) {
        self.0.replace(PackedRow::new(name, row));
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.0.remove(name.as_bytes());
    }

    pub(super) fn range<'a>(&'a self, from: Bound<&str>) -> impl Iterator<Item = (&'a str, AccessRow)> {
        let from = from.map(str::as_bytes);
        self.0.range::<[u8], _>((from, Bound::Unbounded)).map(|row| (row.name(), row.row()))
    }
}

fn is_base64(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '+' | '/')
}

fn pack(document: &str, out: &mut Vec<u8>) {
    if document.bytes().any(|byte| byte < 0x20) {
        out.push(PLAIN);
        return out.extend_from_slice(document.as_bytes());
    }
    let mut rest = document;
    while let Some(first) = rest.chars().next() {
        if let Some(at) = (1..SHARED.len()).find(|at| rest.starts_with(SHARED[*at])) {
            out.push(u8::try_from(at).expect("a short list"));
            rest = &rest[SHARED[at].len()..];
        } else if is_base64(first) {
            rest = pack_run(rest, out);
        } else {
            out.extend_from_slice(&rest.as_bytes()[..first.len_utf8()]);
            rest = &rest[first.len_utf8()..];
        }
    }
}

/// Packs the digits or base64 at the front of `text`. Returns what follows.
fn pack_run<'a>(text: &'a str, out: &mut Vec<u8>) -> &'a str {
    let (run, rest) = text.split_at(text.len() - text.trim_start_matches(is_base64).len());
    if run.len() >= PACKED_MIN {
        if let Ok(number) = run.parse::<u64>()
            && number.to_string() == run
        {
            out.push(NUMBER);
            encode_varint(number, out);
            return rest;
        }
        let padding = rest.len() - rest.trim_start_matches('=').len();
        let (kind, engine): (u8, &GeneralPurpose) =
            if padding > 0 { (PADDED, &STANDARD) } else { (UNPADDED, &STANDARD_NO_PAD) };
        let (encoded, rest) = text.split_at(run.len() + padding);
        if let Ok(bytes) = engine.decode(encoded)
            && let Ok(length) = u8::try_from(bytes.len())
            && engine.encode(&bytes) == encoded
        {
            out.extend([kind, length]);
            out.extend_from_slice(&bytes);
            return rest;
        }
    }
    out.extend_from_slice(run.as_bytes());
    rest
}

fn unpack(packed: &[u8]) -> String {
    let mut text = Vec::with_capacity(2 * packed.len());
    let mut rest = packed;
    while let [first, more @ ..] = rest {
        rest = more;
        match *first {
            PLAIN => text.extend_from_slice(std::mem::take(&mut rest)),
            NUMBER => text.extend_from_slice(number(&mut rest).to_string().as_bytes()),
            kind @ (PADDED | UNPADDED) => {
                let (length, more) = rest.split_first().expect("a length");
                let (bytes, more) = more.split_at(usize::from(*length));
                let engine = if kind == PADDED { &STANDARD } else { &STANDARD_NO_PAD };
                text.extend_from_slice(engine.encode(bytes).as_bytes());
                rest = more;
            }
            byte => match SHARED.get(usize::from(byte)) {
                Some(shared) => text.extend_from_slice(shared.as_bytes()),
                None => text.push(byte),
            },
        }
    }
    String::from_utf8(text).expect("documents are text")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const GENERATED: &str = r#"{"password":"$6$FhtcpxNjGPYAg2fk$aHZw9B4g2nPeQGy4A4VaDn2dndbyjNCDCynIM/wQD83rOm1Jgh+S8tnBJeCCyIn9PMgMTlXFT1V10psZXCYOtQ==","secret_changed":1766412345678,"roles":["device"]}"#;
    const CHOSEN: &str = r#"{"password":"$argon2id$v=19$m=19456,t=2,p=1$oPt8Plf5PEP+1ImG$nf65EOgLrQMR/uIPnA4rEsF5h7TKyQwu9U1bMCHGi/4","secret_changed":17,"note":"x = 007"}"#;

    fn row(document: &str) -> AccessRow {
        AccessRow { version: 70_000, created: 69_999, changed: 1_766_412_345_699, document: document.into() }
    }

    #[test]
    fn a_credential_takes_little_memory_and_comes_back() {
        let mut rows = PackedRows::default();
        for (name, document) in [("user-123456\0", GENERATED), ("ann\0c", CHOSEN), ("bob\0", "{}")] {
            rows.insert(name, &row("replaced"));
            rows.insert(name, &row(document));
            assert_eq!(rows.get(name), Some(row(document)));
        }
        assert!(PackedRow::new("user-123456\0", &row(GENERATED)).0.len() <= 128);
        let names = |from| rows.range(from).map(|(name, _)| name.to_owned()).collect::<Vec<_>>();
        assert_eq!(names(Bound::Excluded("ann\0c")), ["bob\0", "user-123456\0"]);
        assert_eq!(names(Bound::Included("ann")).len(), 3);
        rows.remove("bob\0");
        assert_eq!((rows.len(), rows.get("bob\0")), (2, None));
    }

    proptest! {
        #[test]
        fn any_document_comes_back(
            parts in prop::collection::vec(prop_oneof![
                any::<String>(), "[A-Za-z0-9+/]{0,40}={0,3}", "[0-9]{1,22}", (0..SHARED.len()).prop_map(|at| SHARED[at].to_owned()),
            ], 0..8),
        ) {
            let document = parts.concat();
            let mut packed = Vec::new();
            pack(&document, &mut packed);
            prop_assert_eq!(unpack(&packed), document);
        }
    }
}
