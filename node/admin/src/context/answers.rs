//! The answers to questions between nodes that no lower module or crate defines. Their JSON forms go over the link.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use holdfast_node_access::{RefusalCause, RefusalCode};
use holdfast_node_api::answer::Time;
use holdfast_node_integration::failure::Step;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use super::integration_state::FileDigests;

/// The clients that one node has refused.
#[derive(Serialize, Deserialize)]
pub(crate) struct NodeRefusals {
    pub(crate) items: Vec<ShownRefusal>,
    pub(crate) more: usize,
}

/// A refused client. Nodes send it to each other in this form.
#[derive(Serialize, Deserialize, ToSchema)]
#[schema(as = RefusedClient)]
pub(crate) struct ShownRefusal {
    pub(crate) client_id: String,
    #[schema(required)]
    pub(crate) user: Option<String>,
    #[schema(value_type = String)]
    pub(crate) address: IpAddr,
    #[schema(minimum = 1)]
    pub(crate) count: u64,
    pub(crate) first: Time,
    pub(crate) last: Time,
    #[serde(flatten)]
    pub(crate) cause: ShownCause,
    pub(crate) reasons: Vec<ShownReason>,
}

/// Why a client is refused.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[schema(as = RefusalCause)]
pub(crate) struct ShownCause {
    /// The kind of the cause.
    // A string, because a node of a later release may know more codes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<RefusalCode>)]
    pub(crate) code: Option<String>,
    /// What the cause is about, by kind: `user`, `client_id`, `provider`, `block`, `role`, `topic`, `topic_rule`, `share`, `view`,
    /// `group` or `setting`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) subject: Option<BTreeMap<String, String>>,
    /// What lets the client in.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) remedy: Option<String>,
}

impl From<RefusalCause> for ShownCause {
    fn from(RefusalCause { code, subject }: RefusalCause) -> Self {
        Self {
            code: Some(code.name().to_owned()),
            subject: Some(subject),
            remedy: Some(code.remedy().to_owned()),
        }
    }
}

/// The decision of one provider.
#[derive(Serialize, Deserialize, ToSchema)]
#[schema(as = RefusedClientReason)]
pub(crate) struct ShownReason {
    pub(crate) provider: String,
    pub(crate) result: String,
    pub(crate) reason: String,
    /// Whether the code of the refusal is that of this reason.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) decides: bool,
}

/// A client that has sent a dropped message, or should have got it.
#[derive(Serialize, Deserialize, ToSchema)]
pub(crate) struct DroppedFor {
    pub(crate) client_id: String,
    /// Topic of the last such message; empty if it is not known.
    pub(crate) topic: String,
    pub(crate) first: Time,
    pub(crate) last: Time,
}

/// A client that one node has disconnected for a refused message.
#[derive(Serialize, Deserialize)]
pub(crate) struct RefusedPublisher {
    pub(crate) client_id: String,
    /// The topic of its last refused message.
    pub(crate) topic: String,
    pub(crate) disconnects: u64,
    pub(crate) last: Time,
}

/// The answer of a node about its files.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct NodeFiles {
    pub(crate) has_dir: bool,
    /// `None`: it has not read a directory.
    pub(crate) files: Option<FileDigests>,
    /// Addresses on which it listens, and which no integration may call.
    pub(crate) addresses: Vec<SocketAddr>,
}

/// How far the test of an integration is.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum TestState {
    Running,
    Done(IntegrationTest),
    /// The node cannot use the settings.
    Refused {
        status: u16,
        detail: String,
    },
}

/// The steps of a connection to the target.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub(crate) struct IntegrationTest {
    pub(crate) ok: bool,
    /// The node that has made the test.
    pub(crate) node: u64,
    #[schema(value_type = Vec<Step>)]
    pub(crate) steps: Value,
}
