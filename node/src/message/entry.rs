//! Payload of an entry in the log of a partition.
//!
//! | bytes | field |
//! |---|---|
//! | 1 | [`EntryFlags`] |
//! | 4 + 4 n | ordinals of omitted records, if flagged |
//! | rest | the records, end to end |

use super::{Record, take_u32};

/// First byte of the payload. It shows whether the records have to be read when the entry is applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct EntryFlags(u8);

impl EntryFlags {
    /// A record is retained or has a token or a fence, so the records have to be read.
    pub const STATEFUL: Self = Self(1);
    /// Some records were omitted because their publisher had lost its session. A list of them precedes the records.
    pub const FENCED: Self = Self(2);

    /// The flags as a byte.
    pub fn get(self) -> u8 {
        self.0
    }

    /// The flags from a byte.
    pub fn from_byte(byte: u8) -> Self {
        Self(byte)
    }

    /// The union of both.
    pub fn or(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Whether the records have to be read when the entry is applied.
    pub fn stateful(self) -> bool {
        self.0 & 1 != 0
    }

    /// Whether a list of omitted records precedes the records.
    pub fn fenced(self) -> bool {
        self.0 & 2 != 0
    }
}

/// The records of an entry's payload, in offset order.
pub fn records(payload: &[u8]) -> Records<'_> {
    Records::bare(split(payload).1)
}

/// Ordinals of omitted records among the proposed ones, ascending. Their publishers had lost their sessions.
pub fn fenced_ordinals(payload: &[u8]) -> impl Iterator<Item = u32> + '_ {
    split(payload).0.iter().map(|ordinal| u32::from_le_bytes(*ordinal))
}

/// Builds the payload of an entry from its flags, the ordinals of omitted records, and the encoded records.
pub fn assemble(flags: EntryFlags, fenced: &[u32], records: &[u8]) -> Vec<u8> {
    let mut payload = Vec::with_capacity(5 + 4 * fenced.len() + records.len());
    if fenced.is_empty() {
        payload.push(flags.get());
    } else {
        payload.push(flags.or(EntryFlags::FENCED).get());
        let count = u32::try_from(fenced.len()).expect("an entry holds fewer than 2^32 records");
        payload.extend_from_slice(&count.to_le_bytes());
        payload.extend(fenced.iter().flat_map(|ordinal| ordinal.to_le_bytes()));
    }
    payload.extend_from_slice(records);
    payload
}

/// The ordinals of omitted records, and the records.
fn split(payload: &[u8]) -> (&[[u8; 4]], &[u8]) {
    let Some((flags, rest)) = payload.split_first() else { return (&[], &[]) };
    if !EntryFlags::from_byte(*flags).fenced() {
        return (&[], rest);
    }
    let (count, rest) = take_u32(rest).expect("a committed payload was assembled whole");
    let (ordinals, rest) =
        rest.split_at_checked(4 * count as usize).expect("a committed payload was assembled whole");
    (ordinals.as_chunks().0, rest)
}

/// Iterator over [`records`].
#[derive(Clone, Copy, Debug)]
pub struct Records<'a> {
    rest: &'a [u8],
    last_topic: &'a str,
}

impl<'a> Records<'a> {
    /// Iterates over records without flags before them.
    pub fn bare(bytes: &'a [u8]) -> Self {
        Self { rest: bytes, last_topic: "" }
    }

    /// Skips `count` records without decoding them.
    pub fn skip_records(&mut self, count: u64) {
        for _ in 0..count {
            let Some((len, rest)) = take_u32(self.rest) else { return };
            self.rest = rest.get(len as usize..).unwrap_or_default();
        }
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Record<'a>;

    #[inline]
    fn next(&mut self) -> Option<Record<'a>> {
        if self.rest.is_empty() {
            return None;
        }
        let (record, rest) =
            Record::decode_after(self.rest, self.last_topic).expect("a committed record was encoded whole");
        (self.rest, self.last_topic) = (rest, record.topic);
        Some(record)
    }
}
