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
    pub heard_at: u64,
    /// The last renewal of the lease of its node, if that has died. Otherwise `u64::MAX`.
    pub lost_at: u64,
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
    Repeat {
        /// The publisher of the value, from feature level 19 on. The record has that of the will, whose order it follows.
        author: Option<u64>,
    },
}

impl WillNote {
    /// The block with `names` and this note. It replaces the content of `buffer`.
    pub fn encode<'a>(self, names: Extension<'_>, buffer: &'a mut Vec<u8>) -> Extension<'a> {
        buffer.clear();
        buffer.extend_from_slice(if names.0.is_empty() { &[0] } else { names.0 });
        match self {
            Self::Due(mark) => {
                buffer.extend_from_slice(&mark.tag.0);
                buffer.extend_from_slice(&mark.lost_at.to_le_bytes());
                buffer.extend_from_slice(&mark.heard_at.to_le_bytes());
            }
            Self::Will => buffer.push(WILL),
            Self::Birth(WillTag(tag)) => buffer.extend_from_slice(&tag),
            Self::Repeat { author } => {
                buffer.push(REPEAT);
                buffer.extend(author.into_iter().flat_map(u64::to_le_bytes));
            }
        }
        Extension(buffer)
    }

    /// The note of a record.
    #[inline]
    pub fn of(record: &Record<'_>) -> Option<Self> {
        match *record.extension.split_names()?.1 {
            [WILL] => Some(Self::Will),
            [REPEAT] => Some(Self::Repeat { author: None }),
            [REPEAT, ref author @ ..] if author.len() == size_of::<u64>() => {
                Some(Self::Repeat { author: author.first_chunk().copied().map(u64::from_le_bytes) })
            }
            [first, second] => Some(Self::Birth(WillTag([first, second]))),
            [first, second, ref times @ ..] if record.retain && times.len() == 2 * size_of::<u64>() => {
                let lost_at = u64::from_le_bytes(*times.first_chunk()?);
                let heard_at = u64::from_le_bytes(*times.last_chunk()?);
                Some(Self::Due(WillMark { tag: WillTag([first, second]), heard_at, lost_at }))
            }
            _ => None,
        }
    }
}
