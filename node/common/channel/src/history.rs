//! Questions about the messages that the log keeps: which ones, from where on, and how much may be read for an answer.
//!
//! Messages of several partitions are in the order of their times. A [`HistoryPosition`] is a place in this order, and
//! the same on every node.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use bytes::Bytes;
use holdfast_codec::{Property, RawProperties};
use holdfast_log::ReadError;
use holdfast_node_access::{SecurityContext, authorize};
use holdfast_node_base::logged_message::{HistoryPosition, LoggedMessage, NoPosition};
use holdfast_node_base::message::Record;
use holdfast_node_base::routing::Partition;
use holdfast_node_base::topic::matches_filter;
use regex::bytes::Regex;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

use crate::reception::Reception;
use crate::topic_rates::{TopicBatch, TopicsAnswer, TopicsQuestion};

/// User Property of a replayed message: its position, from which a client can go on.
pub const POSITION: &str = "holdfast-position";

/// The encoded properties of a message that a client publishes, without a [`POSITION`] that it may have invented.
#[inline]
pub fn without_position(properties: &[u8]) -> Cow<'_, [u8]> {
    let name = POSITION.as_bytes();
    if !properties.windows(name.len()).any(|part| part == name) {
        return Cow::Borrowed(properties);
    }
    let (mut kept, mut rest) = (Vec::new(), properties);
    while let Some(length) = property_length(rest) {
        let (property, behind) = rest.split_at(length);
        if property[0] != USER_PROPERTY
            || property.get(3..3 + name.len()) != Some(name)
            || usize::from(u16::from_be_bytes([property[1], property[2]])) != name.len()
        {
            kept.extend_from_slice(property);
        }
        rest = behind;
    }
    Cow::Owned(kept)
}

/// Identifiers of the forwarded properties that are not a text or bytes with their length. MQTT 5.0, 2.2.2.2.
const PAYLOAD_FORMAT: u8 = 0x01;
const USER_PROPERTY: u8 = 0x26;

/// Length of the first property; `None` at the end.
fn property_length(bytes: &[u8]) -> Option<usize> {
    let field =
        |at: usize| Some(at + 2 + usize::from(u16::from_be_bytes(bytes.get(at..at + 2)?.try_into().ok()?)));
    let end = match *bytes.first()? {
        PAYLOAD_FORMAT => 2,
        USER_PROPERTY => field(field(1)?)?,
        _ => field(1)?,
    };
    Some(end).filter(|end| *end <= bytes.len())
}

/// Where a page of history begins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HistoryCursor {
    /// Only messages after this position, which is the same for all pages of a list.
    pub after: HistoryPosition,
    /// Next offset to read in each partition. Empty, for the first page: the offsets are found by the time of `after`.
    pub next: Vec<u64>,
}

impl From<HistoryPosition> for HistoryCursor {
    fn from(after: HistoryPosition) -> Self {
        Self { after, next: Vec::new() }
    }
}

impl fmt::Display for HistoryCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.after)?;
        self.next.iter().try_for_each(|next| write!(f, " {next}"))
    }
}

impl FromStr for HistoryCursor {
    type Err = NoPosition;

    fn from_str(text: &str) -> Result<Self, NoPosition> {
        let mut words = text.split(' ');
        let after = words.next().ok_or(NoPosition)?.parse()?;
        let next = words.map(str::parse).collect::<Result<_, _>>().map_err(|_| NoPosition)?;
        Ok(Self { after, next })
    }
}

/// Selects messages.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HistoryFilter {
    /// Topic Filter.
    pub topics: String,
    /// Only payloads in which this matches.
    #[serde(with = "pattern_text")]
    pub contains: Option<Regex>,
    /// Only messages of this publisher, by its hash.
    pub publisher: Option<u64>,
    /// Only messages that this reader may receive. It is not sent to other nodes.
    #[serde(skip)]
    pub reader: Option<Arc<SecurityContext>>,
    /// Selects every record instead, also those that `#` does not match: topics with `$`, and QoS 0 copies.
    pub selects_all: bool,
    /// Leaves out the dead letters that were retried, if `topics` selects those of one integration or Share Name.
    #[serde(default)]
    pub skips_retried: bool,
    /// Also selects the dead letters of that source which log cleaning has kept.
    #[serde(default)]
    pub reads_bundles: bool,
    /// Also selects the records that only this receiver reads.
    #[serde(flatten)]
    pub reception: Reception,
}

impl HistoryFilter {
    /// Every record of the log.
    pub fn all() -> Self {
        Self { selects_all: true, ..Self::topics("#") }
    }

    /// All messages that a Topic Filter matches.
    pub fn topics(filter: &str) -> Self {
        Self {
            topics: filter.to_owned(),
            contains: None,
            publisher: None,
            reader: None,
            selects_all: false,
            skips_retried: false,
            reads_bundles: false,
            reception: Reception::default(),
        }
    }

    /// Whether a record is of a kind that the filter can select.
    pub fn reads(&self, record: &Record<'_>) -> bool {
        self.reception.reads(record)
    }

    /// Whether the filter selects a message.
    pub fn selects(&self, record: &Record<'_>) -> bool {
        matches_filter(&self.topics, record.topic) && self.selects_content(record)
    }

    /// Whether it selects a message whose topic matches.
    pub fn selects_content(&self, record: &Record<'_>) -> bool {
        self.publisher.is_none_or(|publisher| publisher == record.author())
            && authorize(self.reader.as_deref(), record.topic).is_some()
            && self.contains.as_ref().is_none_or(|text| text.is_match(record.payload))
    }
}

/// A question for a page of messages in the order of their times.
#[derive(Clone, Debug)]
pub struct HistoryQuery {
    /// Selects the messages.
    pub filter: HistoryFilter,
    /// Where the page begins.
    pub from: HistoryCursor,
    /// Only messages up to this time.
    pub until: u64,
    /// Only messages below these offsets, one for each partition. Empty: all that exist now.
    pub below: Vec<u64>,
    /// Messages of the page, at most.
    pub messages_max: usize,
    /// Bytes of its messages after which a page ends.
    pub bytes_max: usize,
    /// Bytes of the log after which a page ends, however few messages it has.
    pub read_max: u64,
    /// Time after which a page ends that has read a megabyte or more.
    pub time_max: Duration,
}

/// A Topic Filter, and the offsets at which its messages are counted.
#[derive(Clone, Debug)]
pub struct MatchRange {
    /// Topic Filter.
    pub filter: String,
    /// Numbers of partitions with their offsets.
    pub offsets: Vec<(u16, Range<u64>)>,
    /// Which of its messages count.
    pub reception: Reception,
    /// For each partition: messages of QoS 0 below this offset are left out. Empty if none is.
    pub qos0_from: Vec<u64>,
}

/// Number of the messages that match some [`MatchRange`].
#[derive(Clone, Debug, Default)]
pub struct MatchCount {
    /// Messages that match any of them.
    pub total: u64,
    /// Messages of each Topic Filter.
    pub by_filter: BTreeMap<String, u64>,
    /// Whether the count has ended at its bound, so that there may be more.
    pub is_partial: bool,
    /// Group time of the oldest counted message, ms since 1970.
    pub oldest: Option<u64>,
    /// Partition and offset of each counted message, in order.
    pub positions: Vec<(u16, u64)>,
    /// What a partial count has not looked at.
    pub rest: Vec<MatchRange>,
}

/// A page of messages in the order of their times.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HistoryPage {
    /// The messages.
    pub messages: Vec<LoggedMessage>,
    /// Messages after the cursor that retention had removed, whether they match or not.
    pub removed: u64,
    /// Messages that no replica can read, whether they match or not.
    pub lost: u64,
    /// Where the next page begins; `None`: there are no more messages.
    pub next: Option<HistoryCursor>,
    /// All messages before this time were looked at, ms since 1970. `None`: all messages.
    pub looked_until: Option<u64>,
    /// The partitions of the filter have all messages since this time; `None`: they have all that were ever stored.
    pub complete_since: Option<u64>,
    /// Times of the last retries of dead letters among the messages, by partition and offset.
    pub retried: BTreeMap<(Partition, u64), u64>,
}

/// A reader that sees messages as they come.
#[derive(Debug)]
pub struct Watch {
    /// Selects the messages.
    pub filter: HistoryFilter,
    /// Receives the messages. It is closed when the reader has gone.
    pub feed: mpsc::Sender<WatchedMessage>,
    /// Number of messages that were left out. The reader sets it to 0.
    pub skipped: Arc<AtomicU64>,
    /// Is told when the first message can come. It is dropped if this node does not serve.
    pub started: Option<oneshot::Sender<()>>,
    /// With it the reader gets only the messages of one request, with their whole payloads. The others count as left out.
    pub correlation: Option<Correlation>,
}

/// Tells the messages of one request from others on the same topic. MQTT 5.0, 4.10.
#[derive(Clone, Debug)]
pub struct Correlation {
    /// Correlation Data of the request.
    pub data: Bytes,
    /// Whether a message without Correlation Data belongs to it too. MQTT 3 has no properties.
    pub is_optional: bool,
}

impl Correlation {
    /// Whether a message belongs to the request. A retained one is a state, which a bridge may send again at any time.
    pub fn selects(&self, record: &Record<'_>) -> bool {
        let is_same = RawProperties::new(record.properties).iter().find_map(|property| match property {
            Property::CorrelationData(data) => Some(self.data == data),
            _ => None,
        });
        !record.retain && is_same.unwrap_or(self.is_optional)
    }
}

/// A message for a [`Watch`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchedMessage {
    /// Its place in the history; `None` for a message of QoS 0, which is not stored.
    pub position: Option<HistoryPosition>,
    /// Group time, ms since 1970.
    pub time: u64,
    /// Size of its payload.
    pub payload_bytes: usize,
    /// The encoded record with the beginning of the payload.
    pub record: Bytes,
}

/// Number of messages that were stored in each step of time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HistoryDensity {
    /// Start of the first step, ms since 1970.
    pub first: u64,
    /// Length of a step, ms.
    pub step: u64,
    /// The messages of each step, about. The last one has not ended.
    pub counts: Vec<u64>,
    /// As in [`HistoryPage`].
    pub complete_since: Option<u64>,
}

/// Reason why a question about the history has no answer. The caller may ask again.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// The replica of this node cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// No node with a complete replica answered in time.
    #[error("no replica of partition {0} responds")]
    NoReplica(Partition),
}

/// Receives an answer.
pub type HistoryReply<T> = Box<dyn FnOnce(Result<T, HistoryError>) + Send>;

/// A question about the history.
pub enum HistoryRequest {
    /// A page of messages.
    Page(Box<HistoryQuery>, HistoryReply<HistoryPage>),
    /// One message; `None` if the log does not have it.
    Message(Partition, u64, HistoryReply<Option<LoggedMessage>>),
    /// The last message to a topic that was stored up to a time.
    Last {
        /// Topic Name.
        topic: String,
        /// The time, ms since 1970.
        until: u64,
        /// Receives the answer: `None` if there is no such message, and whether all messages were looked at.
        reply: HistoryReply<(Option<LoggedMessage>, bool)>,
    },
    /// The first offset of each partition after a position.
    Offsets(HistoryPosition, HistoryReply<Vec<u64>>),
    /// What the clients of a worker have published in an interval.
    Counted(TopicBatch),
    /// Levels of the tree of topics, as this node has counted them.
    Topics(TopicsQuestion, HistoryReply<TopicsAnswer>),
    /// Messages of an interval that match each Topic Filter, as this node has counted them.
    Arriving(Vec<String>, HistoryReply<Vec<Option<u64>>>),
    /// Number of matching messages, by a bounded read.
    Count(Vec<MatchRange>, HistoryReply<MatchCount>),
    /// Messages in each step of this length in ms. `None`: the length follows from the age of the log.
    Density(Option<u64>, HistoryReply<HistoryDensity>),
}

/// A regular expression, as its text.
mod pattern_text {
    use regex::bytes::Regex;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(crate) fn serialize<S: Serializer>(pattern: &Option<Regex>, out: S) -> Result<S::Ok, S::Error> {
        pattern.as_ref().map(Regex::as_str).serialize(out)
    }

    pub(crate) fn deserialize<'a, D: Deserializer<'a>>(input: D) -> Result<Option<Regex>, D::Error> {
        Option::<String>::deserialize(input)?.map(|text| Regex::new(&text).map_err(Error::custom)).transpose()
    }
}

#[cfg(test)]
mod tests {
    use holdfast_node_base::logged_message::HistoryPosition;

    use super::*;

    #[test]
    fn a_position_that_a_publisher_has_invented_is_removed() {
        let mut properties = vec![PAYLOAD_FORMAT, 1, 0x03, 0, 1, b'x'];
        let rest = [USER_PROPERTY, 0, 1, b'a', 0, 2, b'b', b'c'];
        let position = [&[USER_PROPERTY, 0, 17][..], POSITION.as_bytes(), &[0, 1, b'7']].concat();
        let expected = [&properties[..], &rest].concat();
        properties.extend([&position[..], &rest, &position].concat());
        assert_eq!(*without_position(&properties), *expected);
        assert!(matches!(without_position(&expected), Cow::Borrowed(_)));
    }

    #[test]
    fn positions_are_ordered_by_time_and_their_texts_come_back() {
        let message = HistoryPosition { time: 5, partition: 2, offset: 7 };
        assert!(HistoryPosition::before(5) < message && message < HistoryPosition::before(6));
        assert_eq!(message.to_string().parse(), Ok(message));
        for next in [vec![], vec![1, 2, u64::MAX]] {
            let cursor = HistoryCursor { after: message, next };
            assert_eq!(cursor.to_string().parse(), Ok(cursor));
        }
    }
}
