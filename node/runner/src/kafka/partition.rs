//! The idempotent producer of one Kafka partition (KIP-98). It has no I/O.
//!
//! One record batch is open at a time. It is repeated unchanged until the leader takes or refuses it. Each partition has a
//! producer id of its own, so an error of one repeats no record of another.

use bytes::Bytes;
use holdfast_node_integration::batch::MessageId;
use holdfast_node_integration::failure::{Failure, FailureKind};
use holdfast_node_integration::kafka::record_batch::{Compression, ProducerSequence, RecordBatchBuilder};
use holdfast_node_integration::kafka::records::RenderedRecord;
use kafka_protocol::ResponseError;

use super::errors::{check_code, ends_producer_id};

/// Size of the records of a batch, at most. It is below Kafka's default of `message.max.bytes`.
const BATCH_BYTES_MAX: usize = 990_000;
/// Bytes before the key of a record, at most.
const RECORD_HEAD_BYTES: usize = 16;

/// What the batches of a producer have that is not idempotent.
const NO_SEQUENCE: ProducerSequence = ProducerSequence { producer_id: -1, producer_epoch: -1, first: -1 };

/// A batch that the partition may or may not have.
struct OpenBatch {
    bytes: Bytes,
    ids: Vec<MessageId>,
    is_repeated: bool,
}

/// The producer of one partition.
#[derive(Default)]
pub(super) struct PartitionProducer {
    /// That of the open batch, or else of the next. `None`: it needs a producer id.
    sequence: Option<ProducerSequence>,
    open: Option<OpenBatch>,
}

impl PartitionProducer {
    pub(super) fn needs_producer_id(&self) -> bool {
        self.sequence.is_none()
    }

    pub(super) fn has_open_batch(&self) -> bool {
        self.open.is_some()
    }

    pub(super) fn set_producer_id(&mut self, producer_id: i64, producer_epoch: i16) {
        self.sequence = Some(ProducerSequence { producer_id, producer_epoch, first: 0 });
    }

    pub(super) fn do_without_producer_id(&mut self) {
        self.sequence = Some(NO_SEQUENCE);
    }

    /// Whether the open batch, or else the first of `records`, has at most so many bytes.
    pub(super) fn fits(&self, records: &[&RenderedRecord], room: usize) -> bool {
        match &self.open {
            Some(open) => open.bytes.len() <= room,
            None => records.first().is_some_and(|first| RECORD_HEAD_BYTES + first.content.len() <= room),
        }
    }

    /// The batch to send: the open one, or else a new one with the first of `records`, whose contents are in `contents`.
    pub(super) fn next_batch(
        &mut self,
        records: &[&RenderedRecord],
        contents: &[u8],
        compression: Compression,
        room: usize,
    ) -> Result<Bytes, Failure> {
        if let Some(open) = &mut self.open {
            open.is_repeated = true;
            return Ok(open.bytes.clone());
        }
        let sequence = self.sequence.ok_or_else(|| Failure::unavailable("the producer has no id"))?;
        let mut size = 0;
        let fitting = records.iter().take_while(|record| {
            size += RECORD_HEAD_BYTES + record.content.len();
            size <= BATCH_BYTES_MAX.min(room)
        });
        let records = &records[..fitting.count().max(1)];
        let mut builder = RecordBatchBuilder::with_capacity(size);
        for record in records {
            builder.push(record.timestamp, &contents[record.content.clone()]);
        }
        let bytes = builder.finish(compression, sequence);
        let bytes = bytes.map_err(|error| Failure::unavailable(format!("cannot compress: {error}")))?;
        let ids = records.iter().map(|record| record.id).collect();
        self.open = Some(OpenBatch { bytes: bytes.clone(), ids, is_repeated: false });
        Ok(bytes)
    }

    /// Takes the leader's error code for the open batch. Returns the messages that the partition has stored.
    pub(super) fn answered(&mut self, code: i16, topic: &str) -> Result<Vec<MessageId>, Failure> {
        let (Some(open), Some(sequence)) = (self.open.take(), &mut self.sequence) else {
            return Ok(Vec::new());
        };
        let is_duplicate = code == ResponseError::DuplicateSequenceNumber.code();
        let Some(failure) =
            check_code(code, format_args!("the topic {topic}")).err().filter(|_| !is_duplicate)
        else {
            // Sequence numbers begin again at 0 after the largest.
            if *sequence != NO_SEQUENCE {
                sequence.first = sequence.first.wrapping_add(open.ids.len() as i32) & i32::MAX;
            }
            return Ok(open.ids);
        };
        let blames_records = matches!(failure.kind, FailureKind::Refused | FailureKind::Unclear);
        if ends_producer_id(code) {
            self.sequence = None;
        } else if !blames_records {
            // Kafka checks the right first, so it does not have the batch. Its messages may become dead letters.
            let is_forbidden = code == ResponseError::TopicAuthorizationFailed.code() && !open.is_repeated;
            self.open = (!is_forbidden).then_some(open);
        } else if open.is_repeated {
            // An earlier attempt may have used the sequence numbers: other records under them would be dropped as repeats.
            self.sequence = None;
            // The batch may be of an earlier call, so its refusal says nothing about the messages of this one.
            return Ok(Vec::new());
        }
        Err(failure)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn producer() -> PartitionProducer {
        let mut producer = PartitionProducer::default();
        producer.set_producer_id(7, 0);
        producer
    }

    fn send(producer: &mut PartitionProducer, offset: u64) -> Bytes {
        let record =
            RenderedRecord { id: MessageId { partition: 0, offset }, timestamp: 0, hash: 0, content: 0..1 };
        producer.next_batch(&[&record], &[offset as u8], Compression::None, usize::MAX).unwrap()
    }

    #[test]
    fn an_open_kafka_batch_is_repeated_before_any_other() {
        let mut producer = producer();
        let first = send(&mut producer, 1);
        assert!(producer.answered(ResponseError::RequestTimedOut.code(), "t").is_err());
        assert_eq!(send(&mut producer, 2), first);
        let stored = producer.answered(ResponseError::DuplicateSequenceNumber.code(), "t");
        assert_eq!(stored, Ok(vec![MessageId { partition: 0, offset: 1 }]));
        assert_eq!(producer.sequence.unwrap().first, 1);
    }

    #[test]
    fn the_refusal_of_a_repeated_kafka_batch_blames_no_other_message() {
        let mut producer = producer();
        send(&mut producer, 1);
        send(&mut producer, 2);
        assert_eq!(producer.answered(ResponseError::MessageTooLarge.code(), "t"), Ok(Vec::new()));
        assert!(producer.needs_producer_id());
    }

    #[test]
    fn kafka_sequence_numbers_wrap_to_zero() {
        let mut producer = producer();
        producer.sequence.as_mut().unwrap().first = i32::MAX;
        send(&mut producer, 1);
        producer.answered(0, "t").unwrap();
        assert_eq!(producer.sequence.unwrap().first, 0);
    }
}
