//! Encoding of an Application Message, in the log of a partition and between workers.
//!
//! A record, little endian:
//!
//! | bytes | field |
//! |---|---|
//! | 4 | length of what follows |
//! | 1 | flags: QoS in bits 0..=1, then retain, expiry, token, properties, order, extension |
//! | 2 | slot of the topic name |
//! | 8 | publisher: keyed hash of its client id |
//! | 4 | owner epoch of the publisher, low half |
//! | 4 | message expiry interval in seconds, if flagged |
//! | 24 | token: incarnation, token, lowest open token, if flagged |
//! | 8 | [`Order`], if flagged |
//! | 4 + n | [`Extension`], if flagged |
//! | 2 + n | topic name |
//! | 4 + n | properties to forward, as on the wire, if flagged |
//! | rest | payload |

mod sample;
mod generation;
mod excerpt;
mod packed;
mod entry;
mod will_note;
mod letter_note;
mod extension;
mod order;

#[cfg(test)]
mod tests;

use ascii::AsciiStr;
use holdfast_codec::Qos;

pub use entry::{EntryFlags, Records, append_dependencies, assemble, dependencies, records};
pub use excerpt::Excerpt;
pub use extension::{Extension, ExtensionFields};
pub use generation::Generation;
pub use letter_note::{LetterNote, LetterTime};
pub use order::{Awaits, Dependencies, Dependency, Order, Path, PathMasks, PathPoint, Via};
pub use packed::{ENTRY_BYTES_MAX, PackedRecords};
pub use will_note::{WillMark, WillNote, WillTag};

const RETAIN: u8 = 0b0000_0100;
const EXPIRY: u8 = 0b0000_1000;
const TOKEN: u8 = 0b0001_0000;
const PROPERTIES: u8 = 0b0010_0000;
const ORDER: u8 = 0b0100_0000;
const EXTENSION: u8 = 0b1000_0000;

/// The top bits of the incarnations of retries. The number of a partition follows, and no session group has such a number.
const RETRIES: u64 = 0x6;

/// Identifies a QoS 2 publish, a will or a retry, so that its partition stores it only once.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Token {
    /// Incarnation of the session or outbox that assigned the token. It is never used again.
    pub incarnation: u64,
    /// Rises by one with each new message of the incarnation.
    pub token: u64,
    /// All lower tokens are settled: the partition no longer stores them, and refuses them.
    pub lowest_open: u64,
}

impl Token {
    /// The token of the first retry of the dead letter at an offset. No letter below `lowest_open` can be retried any more.
    pub fn of_retry(partition: u16, offset: u64, lowest_open: u64) -> Self {
        Self { incarnation: (RETRIES << 12 | u64::from(partition)) << 48, token: offset, lowest_open }
    }

    fn is_of_retry(self) -> bool {
        self.incarnation >> 60 == RETRIES
    }

    /// The partition of the dead letter that it retries, or of the message that it republishes.
    pub fn source_partition(self) -> Option<u16> {
        let of_retry = self.is_of_retry().then_some((self.incarnation >> 48 & 0xfff) as u16);
        of_retry.or_else(|| Generation::source_partition(self))
    }

    /// Incarnation and token. They are the same in each repetition of a message.
    pub fn identity(self) -> (u64, u64) {
        (self.incarnation, self.token)
    }

    /// Whether the outbox of a session group assigned it. Such a message has no owner epoch that could be too low.
    pub fn of_outbox(self) -> bool {
        self.incarnation.trailing_zeros() >= 48
    }
}

/// An Application Message as in the log. Borrowed from an entry, or created for one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    /// QoS it was published with.
    pub qos: Qos,
    /// RETAIN flag it was published with.
    pub retain: bool,
    /// Hash slot of the topic name.
    pub slot: u16,
    /// Keyed hash of the publisher's client id: No Local, and fencing.
    pub publisher: u64,
    /// The publisher's owner epoch (low 32 bits).
    pub epoch: u32,
    /// Message Expiry Interval, seconds from the entry's stamp. MQTT 5.0, 3.3.2.3.3.
    pub expiry: Option<u32>,
    /// Present if the message must be stored only once.
    pub token: Option<Token>,
    /// Its place among the messages of its connection. From feature level 11 on.
    pub order: Order,
    /// Data for integrations. Only the topics that they read have it.
    pub extension: Extension<'a>,
    /// Topic Name.
    pub topic: &'a str,
    /// Properties to forward unaltered, as on the wire, in order.
    pub properties: &'a [u8],
    /// Payload.
    pub payload: &'a [u8],
}

impl<'a> Record<'a> {
    /// Whether it is the copy of a QoS 0 message. Only integrations read it: all others got the message itself.
    #[inline]
    pub fn is_copy(&self) -> bool {
        self.extension.is_copy()
    }

    /// Whether it repeats the retained value behind a late will. Those who collect messages have that value already.
    #[inline]
    pub fn is_repeat(&self) -> bool {
        matches!(WillNote::of(self), Some(WillNote::Repeat { .. }))
    }

    /// The publisher of its content. It differs from `publisher` only in a repeat.
    #[inline]
    pub fn author(&self) -> u64 {
        match WillNote::of(self) {
            Some(WillNote::Repeat { author: Some(author) }) => author,
            _ => self.publisher,
        }
    }

    /// Whether No Local keeps it from this publisher [MQTT-3.8.3-3]. Who does not get a will needs no repeat behind it.
    #[inline]
    pub fn is_local_to(&self, publisher: u64) -> bool {
        self.publisher == publisher || self.author() == publisher
    }

    /// Seconds that are left of its expiry, if it has one; `None`: it has expired [MQTT-3.3.2-5]. Times are group time, ms.
    #[inline]
    pub fn expiry_left(&self, stamp: u64, now: u64) -> Option<Option<u32>> {
        let Some(seconds) = self.expiry else { return Some(None) };
        let passed = now.saturating_sub(stamp) / 1_000;
        // Only 0.6.0 stores an interval of 0. It lasts for a second, or no connected subscriber would get the message.
        let is_alive = passed < u64::from(seconds.max(1));
        is_alive.then(|| Some(seconds - passed as u32))
    }

    /// Whether `$share/name/filter` gets it, if its topic matches.
    #[inline]
    pub fn is_for_share(&self, share: &str) -> bool {
        !self.is_copy() || self.extension.retried_share() == Some(share)
    }

    /// Whether it is a QoS 0 message with RETAIN. If it cannot be stored, it is still delivered, and the older retained
    /// message is deleted [MQTT-3.3.1-7 of 3.1.1].
    #[inline]
    pub fn is_retained_qos0(&self) -> bool {
        self.retain && self.qos == Qos::AtMostOnce
    }

    /// The record that deletes the retained message of its topic, and that no subscriber gets.
    pub fn silent_deletion(&self) -> Self {
        Self {
            retain: true,
            order: Order::default(),
            expiry: None,
            extension: Extension::SILENT,
            properties: &[],
            payload: &[],
            ..*self
        }
    }

    /// The source of the record, if it is a dead letter. The mark of a retry has the same topic, and is none.
    #[inline]
    pub fn dead_letter_source(&self) -> Option<&str> {
        crate::topic::dead_letter_source(self.topic).filter(|_| !self.is_copy())
    }

    /// Whether it is a dead letter that any client can cause.
    pub fn is_bounded_letter(&self) -> bool {
        matches!(LetterNote::of(self), Some(LetterNote::Bounded { .. }))
    }

    /// The place in time that it takes as a retained value, if a retry has published it.
    #[inline]
    pub fn retried_at(&self) -> Option<LetterTime> {
        if let LetterNote::Retry(time) = LetterNote::of(self)? { Some(time) } else { None }
    }

    /// Flags that an entry with this record needs.
    pub fn entry_flags(&self) -> EntryFlags {
        let may_be_late = self.retain
            && (matches!(WillNote::of(self), Some(WillNote::Due(_))) || self.retried_at().is_some());
        let mut flags = if may_be_late { EntryFlags::MARKED_WILLS } else { EntryFlags::default() };
        // Dead letters are retried in any order, so their tokens stay for long.
        if self.token.is_some_and(Token::is_of_retry) {
            flags = flags.or(EntryFlags::TOKEN_ROWS);
        }
        let stateful = self.retain
            || self.token.is_some()
            || self.extension.delay_header().is_some()
            || self.dead_letter_source().is_some();
        if stateful { flags.or(EntryFlags::STATEFUL) } else { flags }
    }

    /// Appends the record to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.reserve(32 + self.topic.len() + self.properties.len() + self.payload.len());
        let flags = (self.qos as u8)
            | if self.retain { RETAIN } else { 0 }
            | if self.expiry.is_some() { EXPIRY } else { 0 }
            | if self.token.is_some() { TOKEN } else { 0 }
            | if self.order.is_numbered() { ORDER } else { 0 }
            | if self.properties.is_empty() { 0 } else { PROPERTIES }
            | if self.extension.0.is_empty() { 0 } else { EXTENSION };
        let mut head = [0u8; 19];
        head[4] = flags;
        head[5..7].copy_from_slice(&self.slot.to_le_bytes());
        head[7..15].copy_from_slice(&self.publisher.to_le_bytes());
        head[15..19].copy_from_slice(&self.epoch.to_le_bytes());
        out.extend_from_slice(&head);
        if let Some(expiry) = self.expiry {
            out.extend_from_slice(&expiry.to_le_bytes());
        }
        if let Some(token) = self.token {
            out.extend_from_slice(&token.incarnation.to_le_bytes());
            out.extend_from_slice(&token.token.to_le_bytes());
            out.extend_from_slice(&token.lowest_open.to_le_bytes());
        }
        if self.order.is_numbered() {
            out.extend_from_slice(&self.order.0.to_le_bytes());
        }
        if !self.extension.0.is_empty() {
            let len = u32::try_from(self.extension.0.len()).expect("a block has three names");
            out.extend_from_slice(&len.to_le_bytes());
            out.extend_from_slice(self.extension.0);
        }
        let topic_len = u16::try_from(self.topic.len()).expect("a topic name is at most 65535 bytes");
        out.extend_from_slice(&topic_len.to_le_bytes());
        out.extend_from_slice(self.topic.as_bytes());
        if !self.properties.is_empty() {
            let len = u32::try_from(self.properties.len()).expect("properties fit a packet");
            out.extend_from_slice(&len.to_le_bytes());
            out.extend_from_slice(self.properties);
        }
        out.extend_from_slice(self.payload);
        let len = u32::try_from(out.len() - start - 4).expect("a record fits a packet");
        out[start..start + 4].copy_from_slice(&len.to_le_bytes());
    }

    /// Decodes the record at the start of `bytes`. Returns it and the remaining bytes; `None`: it is damaged.
    #[inline]
    pub fn decode(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        Self::decode_after(bytes, "")
    }

    /// As [`Record::decode`]. Records often repeat the topic of the one before, which is known to be UTF-8.
    #[inline(always)]
    pub fn decode_after(bytes: &'a [u8], last_topic: &'a str) -> Option<(Self, &'a [u8])> {
        let (len, bytes) = take_u32(bytes)?;
        if bytes.len() < len as usize {
            return None;
        }
        let (body, rest) = bytes.split_at(len as usize);
        Some((Self::decode_body(body, last_topic)?, rest))
    }

    #[inline(always)]
    fn decode_body(body: &'a [u8], last_topic: &'a str) -> Option<Self> {
        let (head, mut body) = body.split_first_chunk::<15>()?;
        let flags = head[0];
        let expiry = if flags & EXPIRY != 0 {
            let (expiry, rest) = take_u32(body)?;
            body = rest;
            Some(expiry)
        } else {
            None
        };
        let token = if flags & TOKEN != 0 {
            let (raw, rest) = body.split_first_chunk::<24>()?;
            body = rest;
            Some(Token { incarnation: u64_at(raw, 0), token: u64_at(raw, 8), lowest_open: u64_at(raw, 16) })
        } else {
            None
        };
        let order = if flags & ORDER != 0 {
            let (raw, rest) = body.split_first_chunk()?;
            body = rest;
            Order(u64::from_le_bytes(*raw))
        } else {
            Order::default()
        };
        let extension = if flags & EXTENSION != 0 {
            let (len, rest) = take_u32(body)?;
            let (block, rest) = rest.split_at_checked(len as usize)?;
            body = rest;
            Extension(block)
        } else {
            Extension::default()
        };
        let (topic_len, body) = take_u16(body)?;
        let topic_len = usize::from(topic_len);
        let topic = topic_text(body.get(..topic_len)?, last_topic)?;
        let mut body = body.get(topic_len..)?;
        let properties = if flags & PROPERTIES != 0 {
            let (len, rest) = take_u32(body)?;
            body = rest.get(len as usize..)?;
            rest.get(..len as usize)?
        } else {
            &[]
        };
        Some(Self {
            qos: Qos::from_u8(flags & 0b11)?,
            retain: flags & RETAIN != 0,
            slot: u16::from_le_bytes([head[1], head[2]]),
            publisher: u64_at(head, 3),
            epoch: u32::from_le_bytes([head[11], head[12], head[13], head[14]]),
            expiry,
            token,
            order,
            extension,
            topic,
            properties,
            payload: body,
        })
    }
}

/// Lower half of an owner epoch, as in records.
pub fn low_epoch(epoch: u64) -> u32 {
    u32::try_from(epoch & 0xffff_ffff).expect("masked")
}

/// The topic of a record as text. For a short one, the check for ASCII costs a fraction of that for UTF-8.
#[inline(always)]
fn topic_text<'a>(topic: &'a [u8], last_topic: &'a str) -> Option<&'a str> {
    // Topics of one length mostly differ at their end.
    if topic.last() == last_topic.as_bytes().last() && topic == last_topic.as_bytes() {
        return Some(last_topic);
    }
    AsciiStr::from_ascii(topic).map_or_else(|_| std::str::from_utf8(topic).ok(), |text| Some(text.as_str()))
}

#[inline]
fn take_u16(bytes: &[u8]) -> Option<(u16, &[u8])> {
    let (raw, rest) = bytes.split_first_chunk::<2>()?;
    Some((u16::from_le_bytes(*raw), rest))
}

#[inline]
fn take_u32(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (raw, rest) = bytes.split_first_chunk::<4>()?;
    Some((u32::from_le_bytes(*raw), rest))
}

#[inline]
fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}
