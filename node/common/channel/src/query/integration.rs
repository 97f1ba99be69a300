//! Queries about integrations.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_node_access::Policy;
use holdfast_node_integration::assignment::StartRun;
use holdfast_node_integration::row::MessagePosition;
use holdfast_node_integration::status::Status;
use holdfast_node_state::session::record::SessionRecord;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::oneshot;

/// A query to the hub about integrations.
#[derive(Debug)]
pub enum IntegrationQuery {
    /// The integration thread has started, and takes runs through this channel.
    ThreadStarted(UnboundedSender<StartRun>),
    /// The status of integrations on this node.
    Status {
        /// Only this integration.
        name: Option<String>,
        /// Channel for the reply, by name.
        reply: oneshot::Sender<BTreeMap<String, Status>>,
    },
    /// Facts that a change of an integration depends on.
    Facts {
        /// Channel for the reply.
        reply: oneshot::Sender<IntegrationFacts>,
    },
    /// The session of an integration, as the leader of its group knows it.
    Session {
        /// Name of the integration, which need not exist.
        name: String,
        /// Channel for the reply.
        reply: oneshot::Sender<IntegrationSession>,
    },
}

/// Facts that a change of an integration depends on.
#[derive(Debug, Default)]
pub struct IntegrationFacts {
    /// Whether this node leads the meta group.
    pub leads_meta: bool,
    /// The roles in force.
    pub policy: Option<Arc<Policy>>,
}

/// The committed session of an integration.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct IntegrationSession {
    /// Version of the row that the session has applied; `None`: there is no session.
    pub configured: Option<u64>,
    /// Unfinished messages of the session.
    pub unfinished: Vec<MessagePosition>,
    /// The lowest offset that it needs of each partition that it reads.
    #[serde(default)]
    pub needed: BTreeMap<u32, u64>,
    /// Whether it ran without a backlog at its last commit.
    #[serde(default)]
    pub keeps_up: bool,
}

impl From<&SessionRecord> for IntegrationSession {
    fn from(record: &SessionRecord) -> Self {
        let flights = record.window.flights.iter();
        let unfinished = flights.map(|one| MessagePosition { partition: one.partition, offset: one.offset });
        Self {
            configured: Some(record.core.configured),
            keeps_up: false,
            unfinished: unfinished.collect(),
            needed: BTreeMap::new(),
        }
    }
}
