//! The settings of the kind `kafka`, and their checks.

use std::collections::BTreeMap;

use holdfast_node_access::PublicPart;
use holdfast_node_base::units::size;
use serde::Deserialize;

use super::record_batch::Compression;
use super::records::{HEADER_PREFIX, RECORD_BYTES_MAX, RecordFormat, topic_name};
use super::sasl::{SaslLogin, SaslSettings};
use crate::connection::proxy::Proxy;
use crate::connection::server::Server;
use crate::connection::timeout::Timeout;
use crate::connection::tls::TlsSettings;
use crate::failure::InvalidSetting;
use crate::format::body::{BodyFormat, BodySettings, Format, PayloadForm};
use crate::format::template::TextTemplate;

/// Bytes of a request beside its only record, at most.
const REQUEST_HEAD_BYTES: usize = 512;

/// The settings of a Kafka target. docs/guides/integration-kafka.md describes each.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KafkaSettings {
    servers: Vec<String>,
    topic: String,
    key: Option<String>,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    format: Option<Format>,
    payload: Option<PayloadForm>,
    fields: Option<Vec<String>>,
    template: Option<serde_json::Value>,
    /// The parts that exports and plans show.
    #[serde(default)]
    pub public: Vec<PublicPart>,
    sasl: Option<SaslSettings>,
    idempotent: Option<bool>,
    #[serde(default)]
    tombstones: bool,
    request_bytes_max: Option<serde_json::Value>,
    /// The way to the brokers.
    pub proxy: Option<Proxy>,
    /// The table `tls`.
    pub tls: Option<TlsSettings>,
    /// Compression of record batches.
    #[serde(default)]
    pub compression: Compression,
    /// Limit of each request.
    #[serde(default)]
    pub timeout: Timeout,
}

impl KafkaSettings {
    /// Checks the settings.
    ///
    /// # Errors
    /// The first [`InvalidSetting`].
    pub fn check(&self) -> Result<(), InvalidSetting> {
        self.servers()?;
        self.record_format()?;
        self.login()?;
        self.tls.as_ref().map_or(Ok(()), TlsSettings::check)
    }

    /// Whether batches have a producer id and sequence numbers.
    pub fn is_idempotent(&self) -> bool {
        self.idempotent.unwrap_or(true)
    }

    /// The checked `request_bytes_max`, if it is set.
    pub fn request_bytes_max(&self) -> Result<Option<usize>, InvalidSetting> {
        let Some(value) = &self.request_bytes_max else { return Ok(None) };
        match value.as_u64().or_else(|| size(value.as_str()?)) {
            Some(bytes) if (4 << 10..=RECORD_BYTES_MAX as u64).contains(&bytes) => Ok(Some(bytes as usize)),
            _ => Err(InvalidSetting::new("request_bytes_max", "expected a size from 4KiB to 64MiB")),
        }
    }

    /// The checked bootstrap servers.
    pub fn servers(&self) -> Result<Vec<Server>, InvalidSetting> {
        let servers: Option<Vec<_>> = self.servers.iter().map(|text| Server::parse(text, 9092)).collect();
        let invalid =
            || InvalidSetting::new("servers", "expected 1 to 32 addresses such as kafka.example:9092");
        servers.filter(|servers| (1..=32).contains(&servers.len())).ok_or_else(invalid)
    }

    /// The checked table `sasl`. `None`: there is no login.
    pub fn login(&self) -> Result<Option<SaslLogin>, InvalidSetting> {
        self.sasl.as_ref().map(|sasl| SaslLogin::new(sasl, self.tls.is_some())).transpose()
    }

    /// The checked format of records.
    pub fn record_format(&self) -> Result<RecordFormat, InvalidSetting> {
        let topic = TextTemplate::parse("topic", &self.topic)?;
        if topic_name(&topic.sample()).is_none() {
            let reason = "expected 1 to 249 letters, digits, `.`, `_` and `-` that do not begin with `__`";
            return Err(InvalidSetting::new("topic", reason));
        }
        let key = Some(self.key.as_deref().unwrap_or("${topic}")).filter(|key| !key.is_empty());
        let headers = self.headers.iter().map(|(name, value)| {
            let field = format!("headers.{}", name.escape_debug());
            if name.starts_with(HEADER_PREFIX) {
                return Err(InvalidSetting::new(field, "names that begin with `mqtt.` are reserved"));
            }
            Ok((name.clone(), TextTemplate::parse(&field, value)?))
        });
        let is_json = self.template.is_some() || self.fields.is_some();
        let value = BodyFormat::new(&BodySettings {
            format: self.format.unwrap_or(if is_json { Format::Json } else { Format::Raw }),
            payload: self.payload,
            fields: self.fields.as_deref(),
            template: self.template.as_ref(),
        })?;
        let key = key.map(|key| TextTemplate::parse("key", key)).transpose()?;
        Ok(RecordFormat {
            topic,
            key,
            headers: headers.collect::<Result<_, _>>()?,
            value,
            tombstones: self.tombstones,
            bytes_max: self.request_bytes_max()?.map_or(RECORD_BYTES_MAX, |max| max - REQUEST_HEAD_BYTES),
        })
    }
}
