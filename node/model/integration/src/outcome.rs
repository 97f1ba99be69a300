//! The output of a target: the result of a batch, and requests that are only shown.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use holdfast_codec::Qos;
use serde::Serialize;
use utoipa::ToSchema;

use crate::failure::Failure;

/// The result of a batch. `Ok`: the target has all its messages.
pub type Outcome = Result<Option<Reply>, Failure>;

/// The answer of a target, to be published. The runner must check the right to its topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// A valid Topic Name that does not begin with `$`.
    pub topic: String,
    /// QoS 0 or 1.
    pub qos: Qos,
    /// Correlation Data of the request and Content Type of the answer, as on the wire.
    pub properties: Vec<u8>,
    /// Body of the answer.
    pub payload: Bytes,
}

/// An HTTP request or a Kafka record as it would be sent. Secrets appear as `***`.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
pub struct Preview {
    /// Method and URL, or the Kafka topic.
    pub destination: String,
    /// Key of the Kafka record.
    #[schema(required)]
    pub key: Option<String>,
    /// Names and values of the headers.
    pub headers: Vec<(String, String)>,
    /// The body, if it is UTF-8.
    #[schema(required)]
    pub body: Option<String>,
    /// The body, if it is not UTF-8.
    #[schema(required)]
    pub body_base64: Option<String>,
}

impl Preview {
    /// A preview that has only this body.
    pub fn of_body(body: &[u8]) -> Self {
        match std::str::from_utf8(body) {
            Ok(text) => Self { body: Some(text.to_owned()), ..Self::default() },
            Err(_) => Self { body_base64: Some(BASE64_STANDARD.encode(body)), ..Self::default() },
        }
    }
}
