//! Questions of the history to one partition. A replica answers them, on this node or another one.
//!
//! Between nodes a question is its [`Question::KIND`] followed by JSON, and an answer is JSON.

use std::ops::Range;

use bytes::Bytes;
use holdfast_log::ReadError;
use holdfast_node_base::logged_message::{HistoryPosition, LoggedMessage};
use holdfast_node_base::message::{Record, records};
use holdfast_node_base::routing::Partition;
use holdfast_node_base::topic::dead_letter_source;
use holdfast_node_channel::Fetch;
use holdfast_node_channel::history::HistoryFilter;
use holdfast_node_channel::reception::Reception;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::advance::check_advance;
use crate::partition_reader::{PartitionAnswer, PartitionQuestion, PartitionReader};

/// Bytes of the log that one question reads, at most.
pub(crate) const READ_BYTES_MAX: u64 = 256 * 1024;
/// Bytes after which the search for the last message to a topic ends.
const LAST_BYTES: u64 = 4 << 20;
/// Offsets that are looked at first in the search for the last message to a topic. Each further look is at four times as many.
const LAST_OFFSETS: u64 = 16;

/// A question to one partition.
pub(crate) trait Question: Serialize + DeserializeOwned {
    /// Identifies the type between nodes.
    const KIND: u8;
    type Answer: Serialize + DeserializeOwned;

    /// The replica must have all committed records below this offset.
    fn required_end(&self) -> u64 {
        0
    }

    /// The offset from which on it also asks for the records in bundles. `None`: it asks only for those in the log.
    fn bundles_from(&self) -> Option<u64> {
        None
    }

    /// Answers from the replica of this node. A cut of the log may hide records from it; see [`answer_locally`].
    ///
    /// # Errors
    /// As [`PartitionReader::read`].
    fn answer(&self, partition: Partition, reader: &mut PartitionReader) -> Result<Self::Answer, ReadError>;
}

/// Answers a question from the replica of this node.
///
/// # Errors
/// As [`PartitionReader::between_cuts`].
pub(crate) fn answer_locally<Q: Question>(
    question: &Q,
    partition: Partition,
    reader: &mut PartitionReader,
) -> Result<Q::Answer, ReadError> {
    match question.bundles_from() {
        Some(from) => reader.between_cuts(partition, from, |reader| question.answer(partition, reader)),
        None => question.answer(partition, reader),
    }
}

/// Encodes a question for another node.
pub(crate) fn encode<Q: Question>(question: &Q) -> Bytes {
    let mut bytes = vec![Q::KIND];
    serde_json::to_writer(&mut bytes, question).expect("plain fields");
    bytes.into()
}

/// Answers the question of another node. `None`: it is not understood, or this replica cannot answer.
pub(crate) fn answer_encoded(
    bytes: &[u8],
    partition: Partition,
    reader: &mut PartitionReader,
) -> Option<Bytes> {
    fn run<Q: Question>(json: &[u8], partition: Partition, reader: &mut PartitionReader) -> Option<Bytes> {
        let answer = answer_locally(&serde_json::from_slice::<Q>(json).ok()?, partition, reader).ok()?;
        serde_json::to_vec(&answer).ok().filter(|_| reader.is_complete(partition)).map(Bytes::from)
    }
    let (kind, json) = bytes.split_first().filter(|_| reader.is_complete(partition))?;
    match *kind {
        FindStart::KIND => run::<FindStart>(json, partition, reader),
        ReadMessages::KIND => run::<ReadMessages>(json, partition, reader),
        MessageAt::KIND => run::<MessageAt>(json, partition, reader),
        FirstAfter::KIND => run::<FirstAfter>(json, partition, reader),
        LastMessage::KIND => run::<LastMessage>(json, partition, reader),
        FindOldest::KIND => run::<FindOldest>(json, partition, reader),
        OffsetsAt::KIND => run::<OffsetsAt>(json, partition, reader),
        FindMatches::KIND => run::<FindMatches>(json, partition, reader),
        FindRetries::KIND => run::<FindRetries>(json, partition, reader),
        _ => None,
    }
}

/// Asks where a page begins: at `next`, or without it close to `time`.
#[derive(Serialize, Deserialize)]
pub(crate) struct FindStart {
    pub(crate) next: Option<u64>,
    pub(crate) time: u64,
    /// Whether the page may begin before the log.
    #[serde(default)]
    pub(crate) reads_bundles: bool,
}

/// The beginning of a page in one partition.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Start {
    /// First offset to read.
    pub(crate) next: u64,
    /// No message from there on is older than this time.
    pub(crate) time: u64,
    /// The next offset that will be stored.
    pub(crate) end: u64,
    /// As [`PartitionReader::cut_at`].
    pub(crate) cut_at: Option<u64>,
}

impl Question for FindStart {
    const KIND: u8 = 1;
    type Answer = Start;

    fn answer(&self, partition: Partition, reader: &mut PartitionReader) -> Result<Start, ReadError> {
        let in_log = reader.start(partition, self.next, self.time)?;
        let time = reader.time_before(partition, in_log);
        // The bounds come last, so that a cut in between cannot make the page begin behind the bundles.
        let (first, end) = reader.bounds(partition);
        let begins_in_bundles = self.reads_bundles && in_log <= first;
        let (next, time) = if begins_in_bundles { (self.next.unwrap_or(0), 0) } else { (in_log, time) };
        Ok(Start { next, time, end, cut_at: reader.cut_at(partition) })
    }
}

/// Asks for messages. The fields are those of [`PartitionQuestion`].
#[derive(Serialize, Deserialize)]
pub(crate) struct ReadMessages {
    pub(crate) from: u64,
    pub(crate) below: u64,
    pub(crate) after: HistoryPosition,
    pub(crate) filter: HistoryFilter,
    pub(crate) messages_max: usize,
    pub(crate) bytes_max: u64,
}

impl ReadMessages {
    /// Asks for all messages of a Topic Filter at some offsets.
    fn of_topics(topics: &str, offsets: Range<u64>) -> Self {
        let (filter, after) = (HistoryFilter::topics(topics), HistoryPosition::default());
        let (from, below) = (offsets.start, offsets.end);
        Self { from, below, after, filter, messages_max: usize::MAX, bytes_max: READ_BYTES_MAX }
    }
}

impl Question for ReadMessages {
    const KIND: u8 = 2;
    type Answer = PartitionAnswer;

    fn required_end(&self) -> u64 {
        // A replica that lags may have a dead letter, and lack the mark of its retry.
        if dead_letter_source(&self.filter.topics).is_some() {
            self.below
        } else {
            self.from.saturating_add(1)
        }
    }

    fn bundles_from(&self) -> Option<u64> {
        self.filter.reads_bundles.then_some(self.from)
    }

    fn answer(&self, partition: Partition, reader: &mut PartitionReader) -> Result<Self::Answer, ReadError> {
        let Self { from, below, after, ref filter, messages_max, bytes_max } = *self;
        let bytes_max = bytes_max.min(READ_BYTES_MAX);
        reader.read(&PartitionQuestion { partition, from, below, after, filter, messages_max, bytes_max })
    }
}

/// Asks for the message at an offset.
#[derive(Serialize, Deserialize)]
pub(crate) struct MessageAt(pub(crate) u64);

impl Question for MessageAt {
    const KIND: u8 = 3;
    type Answer = Option<LoggedMessage>;

    fn required_end(&self) -> u64 {
        self.0.saturating_add(1)
    }

    fn bundles_from(&self) -> Option<u64> {
        Some(self.0)
    }

    fn answer(&self, partition: Partition, reader: &mut PartitionReader) -> Result<Self::Answer, ReadError> {
        reader.message(partition, self.0)
    }
}

/// Asks for the first offset after a position.
#[derive(Serialize, Deserialize)]
pub(crate) struct FirstAfter(pub(crate) HistoryPosition);

impl Question for FirstAfter {
    const KIND: u8 = 4;
    type Answer = u64;

    fn answer(&self, partition: Partition, reader: &mut PartitionReader) -> Result<u64, ReadError> {
        reader.first_after(partition, self.0)
    }
}

/// Asks for the last message to a topic up to a time, if a bounded search finds it, and whether all were looked at.
#[derive(Serialize, Deserialize)]
pub(crate) struct LastMessage {
    pub(crate) topic: String,
    pub(crate) until: u64,
}

impl Question for LastMessage {
    const KIND: u8 = 5;
    type Answer = (Option<LoggedMessage>, bool);

    fn required_end(&self) -> u64 {
        // A replica that is behind would name an older message, or none.
        Fetch::LEADERS_END
    }

    fn bundles_from(&self) -> Option<u64> {
        Some(0)
    }

    fn answer(&self, partition: Partition, reader: &mut PartitionReader) -> Result<Self::Answer, ReadError> {
        let (first, _) = reader.bounds(partition);
        let mut below = reader.offset_after(partition, self.until);
        let (mut count, mut read) = (LAST_OFFSETS, 0);
        while below > first && read < LAST_BYTES {
            let from = below.saturating_sub(count).max(first);
            let (mut found, mut next) = (None, from);
            while next < below {
                let answer = ReadMessages::of_topics(&self.topic, next..below).answer(partition, reader)?;
                found = answer.messages.into_iter().rfind(|message| message.stamp <= self.until).or(found);
                read += answer.bytes;
                check_advance(partition, next, answer.next)?;
                next = answer.next;
            }
            if found.is_some() {
                return Ok((found, true));
            }
            // Looks that grew until they passed the gap of a recovery would take in the whole log before it.
            below = reader.before_skipped(partition, from);
            count *= 4;
        }
        if below > first {
            return Ok((None, false));
        }
        reader.bundles(partition)?.last_message(&self.topic, self.until, LAST_BYTES)
    }
}

/// Asks how far back the log reaches.
#[derive(Serialize, Deserialize)]
pub(crate) struct FindOldest;

/// The beginning of a log.
#[derive(Serialize, Deserialize)]
pub(crate) struct Oldest {
    /// As [`PartitionReader::first_time`].
    pub(crate) time: Option<u64>,
    /// As [`PartitionReader::cut_at`].
    pub(crate) cut_at: Option<u64>,
}

impl Question for FindOldest {
    const KIND: u8 = 6;
    type Answer = Oldest;

    fn answer(&self, partition: Partition, reader: &mut PartitionReader) -> Result<Oldest, ReadError> {
        Ok(Oldest { time: reader.first_time(partition), cut_at: reader.cut_at(partition) })
    }
}

/// Asks for [`PartitionReader::offsets_at`].
#[derive(Serialize, Deserialize)]
pub(crate) struct OffsetsAt {
    pub(crate) times: Vec<u64>,
    pub(crate) step: u64,
    pub(crate) budget: u64,
}

impl Question for OffsetsAt {
    const KIND: u8 = 7;
    type Answer = Vec<u64>;

    fn answer(&self, partition: Partition, reader: &mut PartitionReader) -> Result<Vec<u64>, ReadError> {
        let mut budget = self.budget;
        Ok(reader.offsets_at(partition, &self.times, self.step, &mut budget))
    }
}

/// Asks which of some offsets have a message for a Topic Filter.
#[derive(Serialize, Deserialize)]
pub(crate) struct FindMatches {
    pub(crate) topics: String,
    pub(crate) offsets: Range<u64>,
    #[serde(flatten)]
    pub(crate) reception: Reception,
    /// Messages of QoS 0 below this offset are left out.
    #[serde(default)]
    pub(crate) qos0_from: u64,
}

impl FindMatches {
    fn includes(&self, offset: u64, stamp: u64, record: &Record<'_>) -> bool {
        self.offsets.contains(&offset) && self.reception.gets(record, stamp, offset < self.qos0_from)
    }
}

/// The result of one read for [`FindMatches`].
#[derive(Serialize, Deserialize)]
pub(crate) struct Matches {
    pub(crate) offsets: Vec<u64>,
    /// Offsets that were not looked at.
    pub(crate) rest: Range<u64>,
    /// Bytes that were read.
    pub(crate) bytes: u64,
}

impl Question for FindMatches {
    const KIND: u8 = 8;
    type Answer = Matches;

    fn required_end(&self) -> u64 {
        // An open range ends where the replica does.
        if self.offsets.end == u64::MAX { 0 } else { self.offsets.end }
    }

    fn bundles_from(&self) -> Option<u64> {
        Some(self.offsets.start)
    }

    fn answer(&self, partition: Partition, reader: &mut PartitionReader) -> Result<Matches, ReadError> {
        let bundles = reader.bundles(partition)?;
        if self.offsets.start < bundles.log_start() {
            let kept = bundles.search(self.offsets.start, std::slice::from_ref(&self.topics))?;
            let mut offsets = Vec::new();
            for entry in &kept.entries {
                let numbered = (entry.base.get()..).zip(records(&entry.payload));
                let included =
                    numbered.filter(|(offset, record)| self.includes(*offset, entry.stamp.get(), record));
                offsets.extend(included.map(|(offset, _)| offset));
            }
            return Ok(Matches { offsets, rest: kept.through..self.offsets.end, bytes: kept.bytes });
        }
        let (first, end) = reader.bounds(partition);
        let (from, below) = (self.offsets.start.max(first), self.offsets.end.min(end));
        let mut question = ReadMessages::of_topics(&self.topics, from..below);
        question.filter.reception = self.reception.clone();
        let answer = question.answer(partition, reader)?;
        let included = answer
            .messages
            .iter()
            .filter(|message| self.includes(message.offset, message.stamp, &message.record()));
        let offsets = included.map(|message| message.offset).collect();
        let bytes = if from < below { answer.bytes.max(1_024) } else { 0 };
        Ok(Matches { offsets, rest: answer.next..below, bytes })
    }
}

/// Asks for [`PartitionReader::sealed_retries`].
#[derive(Serialize, Deserialize)]
pub(crate) struct FindRetries {
    pub(crate) sealed: u16,
    pub(crate) offsets: Vec<u64>,
    /// The end of the partition that is asked. A replica that lags may lack a mark.
    pub(crate) below: u64,
}

impl Question for FindRetries {
    const KIND: u8 = 9;
    type Answer = Vec<(u64, u64)>;

    fn required_end(&self) -> u64 {
        self.below
    }

    fn answer(&self, partition: Partition, reader: &mut PartitionReader) -> Result<Self::Answer, ReadError> {
        reader.sealed_retries(partition, self.sealed, &self.offsets)
    }
}
