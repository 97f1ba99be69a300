//! Tokens of republished messages. They follow from the position of the source message, so every runner makes the same ones.
//!
//! | bits of the incarnation | field |
//! |---|---|
//! | 63 | set; sessions and outboxes have the small number of their group here |
//! | 12..=62 | the [`Generation`] |
//! | 0..=11 | partition of the source message |

use super::Token;

const MARK: u64 = 1 << 63;
/// There are no more partitions than hash slots.
const PARTITION_MASK: u64 = 0xfff;
/// Low bits of a token that number the outputs of one source message.
const OUTPUT_BITS: u32 = 10;

/// One pass of a republish integration over the log. A seek begins another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Generation(u64);

impl Generation {
    /// The highest number of an output of one message.
    pub const LAST_OUTPUT: u16 = (1 << OUTPUT_BITS) - 1;

    /// The generation for a hash of the integration and of the epoch of its first runner.
    pub fn from_hash(hash: u64) -> Self {
        Self((hash | MARK) & !PARTITION_MASK)
    }

    /// The generation of an incarnation or of [`Generation::get`]. `None`: the number belongs to something else.
    pub fn of(number: u64) -> Option<Self> {
        (number & MARK != 0).then(|| Self::from_hash(number))
    }

    /// Its number, as the session stores it.
    pub fn get(self) -> u64 {
        self.0
    }

    /// The partition of the message whose output has this token. `None`: the token belongs to something else.
    pub fn source_partition(token: Token) -> Option<u16> {
        Self::of(token.incarnation).map(|_| (token.incarnation & PARTITION_MASK) as u16)
    }

    /// All incarnations that its tokens can have.
    pub fn incarnations(self) -> impl Iterator<Item = u64> {
        self.0..=self.0 | PARTITION_MASK
    }

    /// The token of an output of the message at `offset` of `partition`.
    ///
    /// It settles all lower tokens, so the caller must propose the outputs for one partition in order and without a gap.
    pub fn token(self, partition: u16, offset: u64, output: u16) -> Token {
        assert!(output <= Self::LAST_OUTPUT, "the elements of a list are bounded");
        let token = offset << OUTPUT_BITS | u64::from(output);
        Token { incarnation: self.0 | u64::from(partition), token, lowest_open: token + 1 }
    }
}
