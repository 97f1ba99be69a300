//! What a record has to do with a retained will. See docs/internals/sessions.md, "Late wills".
//!
//! A note follows the names in the extension block, and its length tells its kind. From feature level 18 on.

use super::{Extension, Record};

/// The note of a will that was published.
const WILL: u8 = 2;
/// The note of a repeated value.
const REPEAT: u8 = 3;

/// A short hash of the topic and payload of a will. A device that returns has the same one again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WillTag(pub [u8; 2]);

/// What a partition needs to tell whether a retained will is late. Times are group time in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WillMark {
    /// The tag of the will.
    pub tag: WillTag,
    /// Its connection was last heard at this time or later.
    pub heard_from: u64,
    /// Its connection was not heard after this time.
    pub heard_until: u64,
}

/// The part of a record in the decision about late wills.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WillNote {
    /// A retained will that is proposed. The leader of the partition replaces this note, so no log has it.
    Due(WillMark),
    /// A retained will. It makes no other will late.
    Will,
    /// A retained message of a connection that has this retained will on the topic.
    Birth(WillTag),
    /// The retained value of the topic, behind a late will. Only MQTT subscribers get it.
    Repeat,
}

impl WillNote {
    /// The block with `names` and this note. It replaces the content of `buffer`.
    pub fn encode<'a>(self, names: Extension<'_>, buffer: &'a mut Vec<u8>) -> Extension<'a> {
        buffer.clear();
        buffer.extend_from_slice(if names.0.is_empty() { &[0] } else { names.0 });
        match self {
            Self::Due(mark) => {
                buffer.extend_from_slice(&mark.tag.0);
                buffer.extend_from_slice(&mark.heard_until.to_le_bytes());
                buffer.extend_from_slice(&mark.heard_from.to_le_bytes());
            }
            Self::Will => buffer.push(WILL),
            Self::Birth(WillTag(tag)) => buffer.extend_from_slice(&tag),
            Self::Repeat => buffer.push(REPEAT),
        }
        Extension(buffer)
    }

    /// The note of a record.
    #[inline]
    pub fn of(record: &Record<'_>) -> Option<Self> {
        match *record.extension.split_names()?.1 {
            [WILL] => Some(Self::Will),
            [REPEAT] => Some(Self::Repeat),
            [first, second] => Some(Self::Birth(WillTag([first, second]))),
            [first, second, ref times @ ..] => {
                let heard_until = u64::from_le_bytes(*times.first_chunk()?);
                let heard_from = u64::from_le_bytes(*times.last_chunk()?);
                Some(Self::Due(WillMark { tag: WillTag([first, second]), heard_from, heard_until }))
            }
            _ => None,
        }
    }
}
