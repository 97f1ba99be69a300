//! The Kafka target: an idempotent producer that waits for all in-sync replicas.

mod producer;
mod partition;
mod metadata;
mod brokers;
mod sasl;
mod connection;
mod layout;
mod errors;

use std::time::{Duration, Instant};

use holdfast_node_integration::batch::{Batch, Message, TargetContext};
use holdfast_node_integration::connection::timeout::TIMEOUT_MAX;
use holdfast_node_integration::failure::{Failure, FailureKind, InvalidSetting, Steps};
use holdfast_node_integration::format::values::Values;
use holdfast_node_integration::kafka::records::RecordFormat;
use holdfast_node_integration::kafka::settings::KafkaSettings;
use holdfast_node_integration::outcome::Preview;
use tokio::sync::Mutex;

use crate::outbound::Outbound;
use brokers::Brokers;
use connection::Connection;
use metadata::{Metadata, metadata_request};
use producer::Producer;

/// Leaders move and idle connections close in a healthy cluster. So a batch is repeated for this time before it fails.
const RETRY_TIME: Duration = Duration::from_millis(250);
/// Delay between those repetitions.
const RETRY_DELAY: Duration = Duration::from_millis(100);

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

    /// Records the steps for the first server that accepts a connection, or else for the last.
    pub(crate) async fn test(&self, steps: &mut Steps) -> Result<(), Failure> {
        let mut result = Ok(());
        for server in &self.brokers.bootstrap {
            *steps = Steps::default();
            match self.brokers.open(server, steps).await {
                Ok(connection) => {
                    return steps.run("metadata", TIMEOUT_MAX, self.test_metadata(connection)).await;
                }
                Err(failure) => result = Err(failure),
            }
        }
        result
    }

    /// Checks that a fixed topic exists, that a producer gets an id, and that each broker is at the address that it advertises.
    async fn test_metadata(&self, mut connection: Connection) -> Result<(), Failure> {
        let request = metadata_request(&self.format.fixed_topic()).with_allow_auto_topic_creation(false);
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
