//! Writes the records of a batch to their partitions: in rounds, with one request to each leader in a round.

use std::collections::HashMap;

use bytes::Bytes;
use futures_util::future::join_all;
use holdfast_node_integration::batch::{MaySend, Message};
use holdfast_node_integration::connection::server::Server;
use holdfast_node_integration::failure::{Failure, FailureKind};
use holdfast_node_integration::kafka::record_batch::Compression;
use holdfast_node_integration::kafka::records::{RenderedRecord, RenderedRecords};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{InitProducerIdRequest, ProduceRequest, ProduceResponse, TopicName};

use super::brokers::Brokers;
use super::errors::check_code;
use super::metadata::Metadata;
use super::partition::PartitionProducer;
use crate::arrived::ArrivedMessages;

/// The leader answers when all in-sync replicas have the batch.
const ACKS_ALL: i16 = -1;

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
}

impl Producer {
    pub(super) fn new(compression: Compression, metadata: Metadata) -> Self {
        Self { compression, metadata, partitions: HashMap::new(), arrived: ArrivedMessages::default() }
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
            let answer = brokers.call_any(&self.metadata.servers(), &request, may_send).await?;
            self.metadata.update(&request, &answer)?;
        }
        let mut queues = self.queues(records)?;
        loop {
            queues.retain_mut(|queue| {
                queue.records.retain(|record| !self.arrived.contains(record.id));
                !queue.records.is_empty()
            });
            if queues.is_empty() {
                return Ok(());
            }
            if let Err(failure) = self.round(&queues, &records.bytes, brokers, may_send).await {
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

    fn queues<'a>(&self, records: &'a RenderedRecords) -> Result<Vec<PartitionQueue<'a>>, Failure> {
        let mut queues = Vec::new();
        for (topic, records) in &records.topics {
            let count = self.metadata.partition_count(topic)?;
            let mut by_partition = vec![Vec::new(); count];
            for record in records {
                by_partition[record.hash as usize % count].push(record);
            }
            let topic = TopicName(topic.clone().into());
            for (index, records) in (0..).zip(by_partition).filter(|(_, records)| !records.is_empty()) {
                queues.push(PartitionQueue {
                    partition: TopicPartition { topic: topic.clone(), index },
                    records,
                });
            }
        }
        Ok(queues)
    }

    /// Sends one batch to each partition, and returns the first failure.
    async fn round(
        &mut self,
        queues: &[PartitionQueue<'_>],
        contents: &[u8],
        brokers: &Brokers,
        may_send: MaySend<'_>,
    ) -> Result<(), Failure> {
        // The leader gives up before the connection does, and so can name the reason.
        let timeout_ms = (brokers.timeout.as_millis() * 4 / 5) as i32;
        let empty = ProduceRequest::default().with_acks(ACKS_ALL).with_timeout_ms(timeout_ms);
        let mut requests = HashMap::<Server, ProduceRequest>::new();
        for PartitionQueue { partition, records } in queues {
            let leader = self.metadata.leader(&partition.topic, partition.index)?;
            let producer = self.partitions.entry(partition.clone()).or_default();
            if producer.needs_producer_id() {
                let request = InitProducerIdRequest::default()
                    .with_transactional_id(None)
                    .with_transaction_timeout_ms(i32::MAX);
                let answer = brokers.call(leader, &request, may_send).await?;
                check_code(answer.error_code, "a producer id")?;
                producer.set_producer_id(answer.producer_id.0, answer.producer_epoch);
            }
            let batch = producer.next_batch(records, contents, self.compression)?;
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
        let mut codes = HashMap::new();
        for topic in &answer.responses {
            codes.extend(
                topic.partition_responses.iter().map(|one| ((&topic.name, one.index), one.error_code)),
            );
        }
        let mut result = Ok(());
        for TopicProduceData { name, partition_data, .. } in &request.topic_data {
            for &PartitionProduceData { index, .. } in partition_data {
                let producer =
                    self.partitions.entry(TopicPartition { topic: name.clone(), index }).or_default();
                let code = codes
                    .get(&(name, index))
                    .ok_or_else(|| Failure::unavailable("Kafka's answer lacks a partition"));
                let stored = code.and_then(|code| producer.answered(*code, name));
                result = result.and(stored.map(|ids| self.arrived.add(ids)));
            }
        }
        result
    }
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
