//! What a record has to do with a dead letter. A note follows the names in the extension block. From feature level 19 on.

use super::{Extension, Record, u64_at};

/// The first byte of each kind. A [`super::WillNote`] of the same length has another one.
const BOUNDED: u8 = 4;
const RETRY: u8 = 5;

/// The place of a dead letter in time. It orders the retained values that retries publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LetterTime {
    /// Group time at which the letter was stored, ms.
    pub stamp: u64,
    /// Its offset, for letters of the same millisecond.
    pub offset: u64,
}

/// The note.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LetterNote<'a> {
    /// A dead letter that any client can cause. Such letters have a bounded room of their own.
    Bounded {
        /// The publisher of a refused message, in its stored form. Empty: no retry can publish the message.
        sender: &'a [u8],
    },
    /// A retained message that a retry publishes.
    Retry(LetterTime),
}

impl<'a> LetterNote<'a> {
    /// The block with `names` and this note. It replaces the content of `buffer`.
    pub fn encode<'b>(self, names: Extension<'_>, buffer: &'b mut Vec<u8>) -> Extension<'b> {
        buffer.clear();
        buffer.extend_from_slice(if names.0.is_empty() { &[0] } else { names.0 });
        match self {
            Self::Bounded { sender } => buffer.extend([BOUNDED].iter().chain(sender)),
            Self::Retry(LetterTime { stamp, offset }) => {
                buffer.push(RETRY);
                buffer.extend([stamp, offset].map(u64::to_le_bytes).as_flattened());
            }
        }
        Extension(buffer)
    }

    /// The note of a record.
    #[inline]
    pub fn of(record: &Record<'a>) -> Option<Self> {
        match record.extension.split_names()?.1 {
            [BOUNDED, sender @ ..] if record.dead_letter_source().is_some() => Some(Self::Bounded { sender }),
            [RETRY, time @ ..] if time.len() == size_of::<LetterTime>() => {
                Some(Self::Retry(LetterTime { stamp: u64_at(time, 0), offset: u64_at(time, 8) }))
            }
            _ => None,
        }
    }
}
