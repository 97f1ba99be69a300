//! Writes the records of a batch to their partitions: in rounds, with one request to each leader in a round.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use holdfast_node_integration::batch::{MaySend, Message};
use holdfast_node_integration::connection::server::Server;
use holdfast_node_integration::failure::{Failure, FailureKind, InvalidSetting};
use holdfast_node_integration::kafka::record_batch::Compression;
use holdfast_node_integration::kafka::records::{RenderedRecord, RenderedRecords};
use holdfast_node_integration::kafka::settings::KafkaSettings;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{InitProducerIdRequest, ProduceRequest, ProduceResponse, TopicName};
use tokio::time::Instant;

use super::brokers::Brokers;
use super::errors::{check_producer_id, explanation};
use super::metadata::Metadata;
use super::partition::PartitionProducer;
use crate::arrived::ArrivedMessages;

/// The leader answers when all in-sync replicas have the batch.
const ACKS_ALL: i16 = -1;
/// Default of `request_bytes_max`. Azure Event Hubs closes the connection above 1,046,528.
const REQUEST_BYTES_MAX: usize = 1_000_000;
/// Bytes of a request beside its batches, and of each batch beside its records and the name of its topic, at most.
const HEAD_BYTES: usize = 112;
/// Longest pause that a broker can ask for.
const THROTTLE_MAX: Duration = Duration::from_secs(600);

#[derive(Clone, PartialEq, Eq, Hash)]
struct TopicPartition {
    topic: TopicName,
    index: i32,
}

/// The records that one partition does not have yet, in their order.
struct PartitionQueue<'a> {
    partition: TopicPartition,
    records: Vec<&'a RenderedRecord>,
}

/// The state of the producer. It is valid at each `await`, so a call may be dropped.
pub(super) struct Producer {
    compression: Compression,
    metadata: Metadata,
    partitions: HashMap<TopicPartition, PartitionProducer>,
    arrived: ArrivedMessages,
    is_idempotent: bool,
    request_bytes_max: usize,
    /// A broker reads no request of a producer above its quota until then (KIP-219).
    throttled_until: Instant,
}

impl Producer {
    pub(super) fn new(settings: &KafkaSettings, metadata: Metadata) -> Result<Self, InvalidSetting> {
        Ok(Self {
            compression: settings.compression,
            metadata,
            partitions: HashMap::new(),
            arrived: ArrivedMessages::default(),
            is_idempotent: settings.is_idempotent(),
            request_bytes_max: settings.request_bytes_max()?.unwrap_or(REQUEST_BYTES_MAX),
            throttled_until: Instant::now(),
        })
    }

    /// Writes those of the records that Kafka does not have yet.
    pub(super) async fn write(
        &mut self,
        records: &RenderedRecords,
        brokers: &Brokers,
        may_send: MaySend<'_>,
    ) -> Result<(), Failure> {
        for idle in self.metadata.make_room() {
            self.partitions
                .retain(|partition, producer| partition.topic.as_str() != idle || producer.has_open_batch());
        }
        if let Some(request) = self.metadata.request(records.topics.keys())? {
            self.wait_for_quota().await;
            let answer = brokers.call_any(&self.metadata.servers(), &request, may_send).await?;
            self.metadata.update(&request, &answer)?;
        }
        let mut queues = self.queues(records)?;
        loop {
            queues.retain_mut(|queue| {
                queue.records.retain(|record| !self.arrived.contains(record.id));
                !queue.records.is_empty() || self.has_open_batch(&queue.partition)
            });
            if queues.is_empty() {
                return Ok(());
            }
            // Open batches go first: if the topic has got more partitions, their records are in other queues now.
            let has_open = queues.iter().any(|queue| self.has_open_batch(&queue.partition));
            let due = Vec::from_iter(
                queues.iter().filter(|queue| self.has_open_batch(&queue.partition) == has_open),
            );
            self.wait_for_quota().await;
            if let Err(failure) = self.round(&due, &records.bytes, brokers, may_send).await {
                if failure.kind != FailureKind::Refused {
                    self.metadata.expire();
                }
                return Err(failure);
            }
        }
    }

    /// Forgets the messages of a batch that has succeeded.
    pub(super) fn finish(&mut self, messages: &[Message<'_>]) {
        self.arrived.finish(messages);
    }

    fn has_open_batch(&self, partition: &TopicPartition) -> bool {
        self.partitions.get(partition).is_some_and(PartitionProducer::has_open_batch)
    }

    async fn wait_for_quota(&self) {
        if self.throttled_until > Instant::now() {
            tokio::time::sleep_until(self.throttled_until).await;
        }
    }

    fn queues<'a>(&self, records: &'a RenderedRecords) -> Result<Vec<PartitionQueue<'a>>, Failure> {
        let mut queues = Vec::new();
        for (topic, records) in &records.topics {
            let count = self.metadata.partition_count(topic)?;
            let mut by_partition = vec![Vec::new(); count];
            for record in records {
                by_partition[record.hash as usize % count].push(record);
            }
            let topic = TopicName(topic.clone().into());
            for (index, records) in (0..).zip(by_partition) {
                queues.push(PartitionQueue {
                    partition: TopicPartition { topic: topic.clone(), index },
                    records,
                });
            }
        }
        Ok(queues)
    }

    /// Sends one batch to each partition that fits into the request to its leader, and returns the first failure.
    async fn round(
        &mut self,
        queues: &[&PartitionQueue<'_>],
        contents: &[u8],
        brokers: &Brokers,
        may_send: MaySend<'_>,
    ) -> Result<(), Failure> {
        // The leader gives up before the connection does, and so can name the reason.
        let timeout_ms = (brokers.timeout.as_millis() * 4 / 5) as i32;
        let empty = ProduceRequest::default().with_acks(ACKS_ALL).with_timeout_ms(timeout_ms);
        let mut requests = HashMap::<Server, ProduceRequest>::new();
        let mut sizes = HashMap::<&Server, usize>::new();
        for PartitionQueue { partition, records } in queues {
            let leader = self.metadata.leader(&partition.topic, partition.index)?;
            let producer = self.partitions.entry(partition.clone()).or_default();
            let (size, head) =
                (sizes.entry(leader).or_insert(HEAD_BYTES), HEAD_BYTES + partition.topic.len());
            let room = self.request_bytes_max.saturating_sub(*size + head);
            if requests.contains_key(leader) && !producer.fits(records, room) {
                continue;
            }
            if !self.is_idempotent {
                producer.do_without_producer_id();
            } else if producer.needs_producer_id() {
                let answer = brokers.call(leader, &producer_id_request(), may_send).await?;
                check_producer_id(&answer)?;
                producer.set_producer_id(answer.producer_id.0, answer.producer_epoch);
            }
            let batch = producer.next_batch(records, contents, self.compression, room)?;
            *size += head + batch.len();
            add_batch(requests.entry(leader.clone()).or_insert_with(|| empty.clone()), partition, batch);
        }
        let calls: Vec<_> =
            requests.iter().map(|(leader, request)| brokers.call(leader, request, may_send)).collect();
        let mut result = Ok(());
        for (answer, request) in join_all(calls).await.into_iter().zip(requests.values()) {
            result = result.and(answer.and_then(|answer| self.answered(request, &answer)));
        }
        result
    }

    fn answered(&mut self, request: &ProduceRequest, answer: &ProduceResponse) -> Result<(), Failure> {
        let pause = Duration::from_millis(answer.throttle_time_ms.try_into().unwrap_or(0)).min(THROTTLE_MAX);
        self.throttled_until = self.throttled_until.max(Instant::now() + pause);
        let mut answers = HashMap::new();
        for topic in &answer.responses {
            answers.extend(topic.partition_responses.iter().map(|one| ((&topic.name, one.index), one)));
        }
        let mut result = Ok(());
        for TopicProduceData { name, partition_data, .. } in &request.topic_data {
            for &PartitionProduceData { index, .. } in partition_data {
                let own = answers
                    .get(&(name, index))
                    .ok_or_else(|| Failure::unavailable("Kafka's response lacks a partition"));
                result = result.and(own.and_then(|own| self.partition_answered(name, own)));
            }
        }
        result
    }

    fn partition_answered(
        &mut self,
        topic: &TopicName,
        answer: &PartitionProduceResponse,
    ) -> Result<(), Failure> {
        let producer =
            self.partitions.entry(TopicPartition { topic: topic.clone(), index: answer.index }).or_default();
        let stored = producer.answered(answer.error_code, topic).map_err(|mut failure| {
            if answer.error_code == ResponseError::TopicAuthorizationFailed.code() {
                failure.kind = self.metadata.confined(failure.kind);
            }
            failure.reason.extend(explanation(answer).map(|text| format!(": {text}")));
            failure
        });
        stored.map(|ids| self.arrived.add(ids))
    }
}

pub(super) fn producer_id_request() -> InitProducerIdRequest {
    InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(i32::MAX)
}

/// Adds a batch to a request. The batches of one topic must follow each other.
fn add_batch(request: &mut ProduceRequest, partition: &TopicPartition, batch: Bytes) {
    let data = PartitionProduceData::default().with_index(partition.index).with_records(Some(batch));
    match request.topic_data.last_mut().filter(|last| last.name == partition.topic) {
        Some(last) => last.partition_data.push(data),
        None => {
            let topic = TopicProduceData::default().with_name(partition.topic.clone());
            request.topic_data.push(topic.with_partition_data(vec![data]));
        }
    }
}
