//! Targets that take batches of messages: HTTP, Kafka and PostgreSQL.
//!
//! A target makes one attempt and names the class of a failure. Order, delays and dead letters belong to the scheduler.

use holdfast_node_integration::batch::{Batch, Message, TargetContext};
use holdfast_node_integration::connection::timeout;
use holdfast_node_integration::failure::{Failure, InvalidSetting, Step, Steps};
use holdfast_node_integration::outcome::{Outcome, Preview};
use holdfast_node_integration::target_settings::TargetSettings;

use crate::outbound::Outbound;

pub use crate::http::HttpTarget;
pub use crate::kafka::KafkaTarget;
pub use crate::postgres::PostgresTarget;

/// A target with its connections. The runner makes a new one for each epoch.
pub enum Target {
    /// An HTTP server.
    Http(Box<HttpTarget>),
    /// A Kafka cluster.
    Kafka(Box<KafkaTarget>),
    /// A table of PostgreSQL.
    Postgres(Box<PostgresTarget>),
}

impl Target {
    /// Prepares a target. It connects at the first batch.
    ///
    /// # Errors
    /// [`InvalidSetting`] if [`TargetSettings::check`] fails.
    pub fn new(
        settings: &TargetSettings,
        context: TargetContext,
        outbound: &Outbound,
    ) -> Result<Self, InvalidSetting> {
        Ok(match settings {
            TargetSettings::Http(own) => Self::Http(Box::new(HttpTarget::new(own, context, outbound)?)),
            TargetSettings::Kafka(own) => Self::Kafka(Box::new(KafkaTarget::new(own, context, outbound)?)),
            TargetSettings::Postgres(own) => {
                Self::Postgres(Box::new(PostgresTarget::new(own, context, outbound)?))
            }
        })
    }

    /// Makes one attempt to deliver a batch. Each request is limited by the setting `timeout`.
    ///
    /// Several calls may run at once, and dropping the future ends its requests. After a failure the caller may send the
    /// messages again in any batches: the target remembers those that have arrived, and does not repeat them.
    ///
    /// # Errors
    /// A [`Failure`]. The caller treats all messages of the batch as unfinished.
    pub async fn send(&self, batch: Batch<'_>) -> Outcome {
        match self {
            Self::Http(target) => target.send(batch).await,
            Self::Kafka(target) => target.send(batch).await.map(|()| None),
            Self::Postgres(target) => target.send(batch).await.map(|()| None),
        }
    }

    /// Whether two messages are known to have the same topic and URL. Kafka needs no answer: its error codes name a bad message.
    pub(crate) fn same_destination(&self, one: &Message<'_>, other: &Message<'_>) -> bool {
        matches!(self, Self::Http(target) if target.same_destination(one, other))
    }

    /// Resolves, connects and logs in, and then sends `message` if there is one. The steps end at the first failure.
    pub async fn test(&self, message: Option<Message<'_>>) -> Vec<Step> {
        let mut steps = Steps::default();
        let connected = match self {
            Self::Http(target) => target.test(&mut steps).await,
            Self::Kafka(target) => target.test(&mut steps, message.is_some()).await,
            Self::Postgres(target) => target.test(&mut steps).await,
        };
        if let (Ok(()), Some(message)) = (connected, message) {
            let batch = Batch { messages: &[message], may_send: &|| true };
            let send = async {
                match self {
                    Self::Kafka(target) => target.send_test(batch).await,
                    _ => self.send(batch).await.map(drop),
                }
            };
            // The step records the failure.
            let _ = steps.run("send", timeout::TIMEOUT_MAX, send).await;
        }
        steps.0
    }

    /// Renders a message as it would leave, and sends nothing.
    ///
    /// # Errors
    /// The [`Failure`] that would make the message a dead letter.
    pub fn preview(&self, message: &Message<'_>) -> Result<Preview, Failure> {
        match self {
            Self::Http(target) => target.preview(message),
            Self::Kafka(target) => target.preview(message),
            Self::Postgres(target) => target.preview(message),
        }
    }
}
