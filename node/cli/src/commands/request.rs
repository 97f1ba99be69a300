//! `holdfast request`: asks a device, and prints the payload of its answer.

use std::path::PathBuf;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use serde_json::json;

use super::messages::property;
use super::payload::PayloadArgs;
use crate::client::{ApiClient, CallError};

/// Longer than the 30 seconds within which a node responds to any request.
const RESPONSE_MAX: Duration = Duration::from_secs(35);

/// Arguments of `holdfast request`.
#[derive(Clone, Debug, Args)]
pub struct RequestArgs {
    /// Name of the topic
    #[arg(value_name = "TOPIC")]
    topic: String,
    /// The payload.
    #[command(flatten)]
    pub payload: PayloadArgs,
    /// Time to wait for the answer, up to 20s; the request expires after the same time [default: 5s]
    #[arg(long, value_name = "TIME", value_parser = crate::times::seconds)]
    timeout: Option<u64>,
    /// Topic of the answer; a device with MQTT 3.1.1 needs it [default: response/TOPIC]
    #[arg(long, value_name = "TOPIC")]
    response_topic: Option<String>,
    /// Mount point of the device, with which both topics begin
    #[arg(long, value_name = "PREFIX")]
    mount_point: Option<String>,
    /// Highest QoS with which subscribers get the request
    #[arg(long, value_name = "QOS", default_value_t = 1, value_parser = clap::value_parser!(u8).range(0..=2))]
    qos: u8,
    /// A User Property; can be repeated
    #[arg(long = "property", value_name = "NAME=VALUE", value_parser = property)]
    properties: Vec<(String, String)>,
    /// Content Type
    #[arg(long, value_name = "TYPE")]
    content_type: Option<String>,
    /// Write the payload of the answer to this file, unchanged
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

impl RequestArgs {
    /// Returns the payload of the answer as text.
    ///
    /// # Errors
    /// [`CallError`] with the cause if no answer comes.
    pub fn run(&self, api: &ApiClient) -> Result<String, CallError> {
        let properties: Vec<_> =
            self.properties.iter().map(|(name, value)| json!({ "name": name, "value": value })).collect();
        let request = json!({
            "topic": self.topic,
            "payload_base64": STANDARD.encode(self.payload.read()?),
            "qos": self.qos,
            "timeout_seconds": self.timeout,
            "response_topic": self.response_topic,
            "mount_point": self.mount_point,
            "user_properties": properties,
            "content_type": self.content_type,
        });
        let answer = api.post_within("/api/v1/request", &request, RESPONSE_MAX)?;
        let encoded = answer["payload"].as_str().unwrap_or_default();
        let payload = STANDARD.decode(encoded).unwrap_or_default();
        if let Some(path) = &self.out {
            std::fs::write(path, payload).map_err(|source| CallError::File { path: path.clone(), source })?;
            return Ok(String::new());
        }
        Ok(String::from_utf8(payload).unwrap_or_else(|_| {
            eprintln!("holdfast: the answer is binary, and is shown as Base64; --out FILE saves its bytes");
            encoded.to_owned()
        }))
    }
}
