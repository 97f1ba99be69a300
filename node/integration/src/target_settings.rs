//! Settings of the targets that take batches: HTTP and Kafka.

use serde::Deserialize;

use crate::failure::InvalidSetting;
use crate::http::settings::HttpSettings;
use crate::kafka::settings::KafkaSettings;

/// The settings of an integration that belong to its kind. Unknown fields are errors.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum TargetSettings {
    /// An HTTP server.
    Http(Box<HttpSettings>),
    /// A Kafka cluster.
    Kafka(Box<KafkaSettings>),
}

/// Defaults of the scheduler that depend on the kind of target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TargetDefaults {
    /// `batch.messages_max`.
    pub messages_max: usize,
    /// `concurrency`.
    pub concurrency: usize,
}

impl TargetSettings {
    /// Checks the settings together with `batch.messages_max`. It reads no file and resolves no name.
    ///
    /// # Errors
    /// The first [`InvalidSetting`].
    pub fn check(&self, messages_max: usize) -> Result<(), InvalidSetting> {
        match self {
            Self::Http(settings) => settings.check(messages_max),
            Self::Kafka(settings) => settings.check(),
        }
    }

    /// Defaults of the scheduler for this kind.
    pub fn defaults(&self) -> TargetDefaults {
        match self {
            Self::Http(_) => TargetDefaults { messages_max: 1, concurrency: 8 },
            Self::Kafka(_) => TargetDefaults { messages_max: 4_096, concurrency: 1 },
        }
    }

    /// Whether requests contain client id, user name or certificate name of the publisher.
    pub fn needs_names(&self) -> bool {
        match self {
            Self::Http(settings) => settings.needs_names(),
            Self::Kafka(_) => true,
        }
    }
}
