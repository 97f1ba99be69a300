//! Payload of an entry in the log of a partition.
//!
//! | bytes | field |
//! |---|---|
//! | 1 | [`EntryFlags`] |
//! | rest | the records, end to end |
//! | n + 4 | [`Dependencies`] and their length, if flagged |

use super::order::Dependencies;
use super::{Record, take_u32};

/// The flag of a payload that ends with dependencies.
pub(super) const DEPENDENCIES: u8 = 2;

/// First byte of the payload. It shows whether the records have to be read when the entry is applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct EntryFlags(u8);

impl EntryFlags {
    /// A record is retained, is delayed, is a dead letter or has a token, so the records have to be read.
    pub const STATEFUL: Self = Self(1);
    /// The entry may move older tokens to rows of their own. From feature level 17 on.
    pub const TOKEN_ROWS: Self = Self(4);
    // Entries of 0.6.0 may have the flag 8, which means nothing any more.
    /// A record has a [`super::WillMark`], or is the retry of a retained message. Only proposals have this flag.
    pub const MARKED_WILLS: Self = Self(16);
    /// Its dead letters are owed, and get rows. From feature level 18 on.
    pub const OWED_LETTERS: Self = Self(32);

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

    /// The flags of a payload.
    pub fn of(payload: &[u8]) -> Self {
        Self(payload.first().copied().unwrap_or_default())
    }

    /// The flags that both have.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    /// Whether it has all flags of `other`.
    pub fn contains(self, other: Self) -> bool {
        self.and(other) == other
    }

    /// Whether the records have to be read when the entry is applied.
    pub fn stateful(self) -> bool {
        self.0 & 1 != 0
    }

    /// Whether it has [`EntryFlags::TOKEN_ROWS`].
    pub fn allows_token_rows(self) -> bool {
        self.0 & Self::TOKEN_ROWS.0 != 0
    }
}

/// The records of an entry's payload, in offset order.
pub fn records(payload: &[u8]) -> Records<'_> {
    Records::bare(split(payload).unwrap_or_default().0)
}

/// The dependencies of an entry's payload.
pub fn dependencies(payload: &[u8]) -> Dependencies<'_> {
    split(payload).unwrap_or_default().1
}

/// Completes a payload that has all its records.
pub fn append_dependencies(payload: &mut Vec<u8>, Dependencies(bytes): Dependencies<'_>) {
    if !bytes.is_empty() {
        payload[0] |= DEPENDENCIES;
        payload.reserve_exact(bytes.len() + 4);
        payload.extend_from_slice(bytes);
        payload.extend_from_slice(&u32::try_from(bytes.len()).expect("few paths").to_le_bytes());
    }
}

/// The bytes of the records, and the dependencies. `None`: the payload is damaged.
pub(super) fn split(payload: &[u8]) -> Option<(&[u8], Dependencies<'_>)> {
    let (flags, rest) = payload.split_first()?;
    if flags & DEPENDENCIES == 0 {
        return Some((rest, Dependencies::default()));
    }
    let (rest, length) = rest.split_last_chunk()?;
    let (records, dependencies) =
        rest.split_at(rest.len().checked_sub(u32::from_le_bytes(*length) as usize)?);
    Some((records, Dependencies(dependencies)))
}

/// Builds the payload of an entry from its flags and the encoded records.
pub fn assemble(flags: EntryFlags, records: &[u8]) -> Vec<u8> {
    [&[flags.get()], records].concat()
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

    /// The bytes of the records that are left.
    pub fn rest(&self) -> &'a [u8] {
        self.rest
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
