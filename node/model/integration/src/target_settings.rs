//! Settings of the targets that take batches: HTTP, Kafka and PostgreSQL.

use serde::Deserialize;

use crate::failure::InvalidSetting;
use crate::http::settings::HttpSettings;
use crate::kafka::settings::KafkaSettings;
use crate::postgres::settings::PostgresSettings;

/// The settings of an integration that belong to its kind. Unknown fields are errors.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum TargetSettings {
    /// An HTTP server.
    Http(Box<HttpSettings>),
    /// A Kafka cluster.
    Kafka(Box<KafkaSettings>),
    /// A table of PostgreSQL.
    Postgres(Box<PostgresSettings>),
}

/// Defaults of the scheduler that depend on the kind of target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TargetDefaults {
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
            Self::Postgres(settings) => settings.check(),
        }
    }

    /// Defaults of the scheduler for this kind.
    pub(crate) fn defaults(&self) -> TargetDefaults {
        match self {
            Self::Postgres(_) => TargetDefaults { messages_max: 16_384, concurrency: 1 },
            Self::Http(settings) if settings.takes_lines() => {
                TargetDefaults { messages_max: 1_000, concurrency: 2 }
            }
            Self::Http(_) => TargetDefaults { messages_max: 1, concurrency: 8 },
            Self::Kafka(_) => TargetDefaults { messages_max: 4_096, concurrency: 1 },
        }
    }

    /// Whether the target is a database, whose answer says what is wrong with a message.
    pub fn is_database(&self) -> bool {
        match self {
            Self::Http(settings) => settings.takes_lines(),
            Self::Kafka(_) => false,
            Self::Postgres(_) => true,
        }
    }

    /// Whether `each` names a list that is empty in this payload.
    pub(crate) fn has_empty_list(&self, payload: &[u8]) -> bool {
        match self {
            Self::Http(settings) => settings.has_empty_list(payload),
            Self::Kafka(_) => false,
            Self::Postgres(settings) => {
                settings.elements().is_ok_and(|elements| elements.is_empty_in(payload))
            }
        }
    }

    /// Whether requests contain client id, user name or certificate name of the publisher.
    pub fn needs_names(&self) -> bool {
        match self {
            Self::Http(settings) => settings.needs_names(),
            Self::Kafka(_) => true,
            Self::Postgres(settings) => settings.row_format().is_ok_and(|format| format.needs_names()),
        }
    }
}
