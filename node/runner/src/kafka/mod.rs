//! The Kafka target: an idempotent producer that waits for all in-sync replicas.

mod producer;
mod partition;
mod metadata;
mod brokers;
mod sasl;
mod connection;
mod layout;
mod errors;

use std::time::Duration;

use holdfast_node_integration::batch::{Batch, Message, TargetContext};
use holdfast_node_integration::connection::timeout::TIMEOUT_MAX;
use holdfast_node_integration::failure::{Failure, FailureKind, InvalidSetting, Steps};
use holdfast_node_integration::format::values::Values;
use holdfast_node_integration::kafka::records::RecordFormat;
use holdfast_node_integration::kafka::settings::KafkaSettings;
use holdfast_node_integration::outcome::Preview;
use kafka_protocol::ResponseError;
use tokio::sync::Mutex;

use crate::outbound::Outbound;
use brokers::Brokers;
use connection::Connection;
use metadata::{CREATION_TIME, Metadata, metadata_request};
use producer::Producer;
use tokio::time::Instant;

/// Leaders move and idle connections close in a healthy cluster. So a batch is repeated for this time before it fails.
const RETRY_TIME: Duration = Duration::from_millis(250);
/// Delay between those repetitions.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Time for which a test repeats a step while Kafka answers that it is not ready.
const TEST_RETRY_TIME: Duration = Duration::from_secs(10);

/// A Kafka cluster as a target.
pub struct KafkaTarget {
    context: TargetContext,
    format: RecordFormat,
    brokers: Brokers,
    is_idempotent: bool,
    /// Batches take turns, because each has records for most partitions.
    producer: Mutex<Producer>,
}

impl KafkaTarget {
    pub(crate) fn new(
        settings: &KafkaSettings,
        context: TargetContext,
        outbound: &Outbound,
    ) -> Result<Self, InvalidSetting> {
        settings.check()?;
        let format = settings.record_format()?;
        let producer = Mutex::new(Producer::new(settings, Metadata::new(format.topic.varies()))?);
        Ok(Self {
            brokers: Brokers::new(
                settings,
                &context.integration,
                &outbound.through(settings.proxy.as_ref()),
            )?,
            is_idempotent: settings.is_idempotent(),
            context,
            format,
            producer,
        })
    }

    pub(crate) async fn send(&self, batch: Batch<'_>) -> Result<(), Failure> {
        let records = self.format.render(batch.messages, &self.context)?;
        let mut producer = self.producer.lock().await;
        let (start, mut is_first) = (Instant::now(), true);
        while let Err(failure) = producer.write(&records, &self.brokers, batch.may_send).await {
            // After an error code, fresh metadata shows whether it concerns only one topic.
            let may_repeat =
                std::mem::take(&mut is_first) && failure.status.is_some() || start.elapsed() <= RETRY_TIME;
            if failure.kind != FailureKind::Unavailable || !may_repeat {
                return Err(failure);
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        producer.finish(batch.messages);
        Ok(())
    }

    /// Records the steps for the first server that accepts a connection, or else for the last. `will_send`: Kafka may create the topic.
    pub(crate) async fn test(&self, steps: &mut Steps, will_send: bool) -> Result<(), Failure> {
        let mut result = Ok(());
        for server in &self.brokers.bootstrap {
            *steps = Steps::default();
            match self.brokers.open(server, steps).await {
                Ok(mut connection) => {
                    let attempts = async {
                        let start = Instant::now();
                        while let Err(failure) = self.test_metadata(&mut connection, will_send).await {
                            pause_or_fail(failure, start, will_send).await?;
                        }
                        Ok(())
                    };
                    return steps.run("metadata", TIMEOUT_MAX, attempts).await;
                }
                Err(failure) => result = Err(failure),
            }
        }
        result
    }

    /// Sends the message of a test.
    pub(crate) async fn send_test(&self, batch: Batch<'_>) -> Result<(), Failure> {
        let start = Instant::now();
        while let Err(failure) = self.send(batch).await {
            pause_or_fail(failure, start, true).await?;
        }
        Ok(())
    }

    /// Checks that a fixed topic exists, that a producer gets an id, and that each broker is at the address that it advertises.
    async fn test_metadata(&self, connection: &mut Connection, may_create: bool) -> Result<(), Failure> {
        let request = metadata_request(&self.format.fixed_topic()).with_allow_auto_topic_creation(may_create);
        let mut metadata = Metadata::new(false);
        metadata.update(&request, &connection.call(&request).await?)?;
        if self.is_idempotent {
            errors::check_producer_id(&connection.call(&producer::producer_id_request()).await?)?;
        }
        for server in metadata.servers() {
            self.brokers.open(&server, &mut Steps::default()).await?;
        }
        Ok(())
    }

    pub(crate) fn preview(&self, message: &Message<'_>) -> Result<Preview, Failure> {
        self.format.preview(&Values::new(message, &self.context))
    }
}

/// Waits for the next attempt of a step of a test that began at `start`, if a run would get past its failure by itself.
async fn pause_or_fail(failure: Failure, start: Instant, may_create: bool) -> Result<(), Failure> {
    let is_unknown_topic =
        failure.status == Some(ResponseError::UnknownTopicOrPartition.code().cast_unsigned());
    let patience = match failure.kind {
        _ if is_unknown_topic && may_create => CREATION_TIME,
        // Without a code the connection has failed.
        FailureKind::Unavailable if failure.code.is_some() => TEST_RETRY_TIME,
        _ => Duration::ZERO,
    };
    if start.elapsed() >= patience {
        return Err(failure);
    }
    tokio::time::sleep(RETRY_DELAY).await;
    Ok(())
}
