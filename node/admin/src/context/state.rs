//! State that all handlers share, and their ways to ask the broker.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use holdfast_node_access::hosts::Hosts;
use holdfast_node_access::{Provider, ProviderAnswer, Shown};
use holdfast_node_api::secret::SecretDigest;
use holdfast_node_base::fault::Fault;
use holdfast_node_base::metrics::Metrics;
use holdfast_node_channel::history::{HistoryReply, HistoryRequest};
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::backup::BackupReader;
use holdfast_node_channel::query::status::StatusQuery;
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_channel::topic_rates::TopicBatch;
use tokio::sync::oneshot;

use super::integration_state::IntegrationSetup;
use super::removals::Removals;
use crate::http::local_node::LocalNodeCell;
use crate::http::passwords::PasswordHasher;
use crate::http::problem::Problem;
use crate::http::readers::LiveReaders;
use crate::monitor::Monitor;

/// Handle of the broker. The functions must not block.
pub struct BrokerHandle {
    /// Sends a query. A query that cannot be sent is dropped.
    pub send: Box<dyn Fn(Query) + Send + Sync>,
    /// Sends a question about the messages in the log. It does not concern the hub.
    pub read: Box<dyn Fn(HistoryRequest) + Send + Sync>,
}

/// Function that returns the TLS configuration for a new connection.
pub type CurrentTls = Box<dyn Fn() -> Arc<rustls::ServerConfig> + Send + Sync>;

/// State of the HTTP server, which all handlers share.
pub struct ApiState {
    /// Handle of the broker.
    pub broker: BrokerHandle,
    /// Metrics for `/metrics`; `None`: it returns 404.
    pub metrics: Option<Metrics>,
    /// Time that the broker has to answer.
    pub answer_max: Duration,
    /// Settings and listeners of this node.
    pub node: LocalNodeCell,
    /// Host names of this node.
    pub hosts: Hosts,
    /// Maximum number of connections. The oldest is closed for a new one.
    pub connections_max: usize,
    /// Returns the TLS configuration for a new connection. `None`: plain HTTP.
    pub tls: Option<CurrentTls>,
    /// Who may use it.
    pub access: HttpAccess,
    /// Reads backups, from when the store is open.
    pub backup: Arc<OnceLock<BackupReader>>,
    /// Rates and events of the last hour.
    pub monitor: Monitor,
    /// Readers of live messages.
    pub live: LiveReaders,
    /// Files and connections of integrations.
    pub integrations: Arc<IntegrationSetup>,
    /// Removed users and providers whose sessions have to end.
    pub removals: Removals,
}

/// Who may use the HTTP server, beside administrators and tokens that the cluster knows.
#[derive(Default)]
pub struct HttpAccess {
    /// `/metrics` answers other machines until there is an administrator.
    pub open_metrics: bool,
    /// Passwords are accepted over plain HTTP also from other machines.
    pub plain_login: bool,
    /// Digest of the key in `operator.key`, from when that is written.
    pub operator_key: Arc<OnceLock<SecretDigest>>,
    /// Password of the administrator `admin`, who is created if the cluster has none.
    pub first_password: Option<String>,
    /// Hashes the passwords of administrators.
    pub passwords: PasswordHasher,
    /// Asks a provider about a client at a time. It blocks.
    pub try_provider: Option<fn(Provider, Shown<'_>, u64) -> ProviderAnswer>,
}

impl ApiState {
    /// Asks a question about the messages in the log, and waits for the answer.
    ///
    /// # Errors
    /// [`Problem`] with status 503 if this node does not have the messages or does not answer in time.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        request: impl FnOnce(HistoryReply<T>) -> HistoryRequest,
    ) -> Result<T, Problem> {
        let (reply, answer) = oneshot::channel();
        // The receiver may have given up.
        (self.broker.read)(request(Box::new(move |answer| drop(reply.send(answer)))));
        match tokio::time::timeout(self.answer_max, answer).await {
            Ok(Ok(answer)) => answer.map_err(|error| Problem::unavailable(&error.to_string())),
            Ok(Err(_)) => Err(Problem::unavailable("the node is stopping")),
            Err(_) => Err(Problem::unavailable("the log was not read in time")),
        }
    }

    /// Adds messages to the rates of their topics.
    pub(crate) fn count_topics(&self, batch: TopicBatch) {
        (self.broker.read)(HistoryRequest::Counted(batch));
    }

    /// The values that the threads of this node share.
    pub(crate) async fn shared(&self) -> Result<Arc<SharedState>, Problem> {
        self.ask(|reply| Query::Status(StatusQuery::Shared { reply })).await
    }

    /// Whether this fault is planted in the node. Never in a release build.
    pub(crate) async fn has_fault(&self, fault: Fault) -> bool {
        cfg!(debug_assertions) && self.shared().await.is_ok_and(|shared| shared.fault == Some(fault))
    }

    /// The name of a node at the last sample, for a sentence. The caller must not hold the state of the monitor.
    pub(crate) fn name_of(&self, node: u64) -> String {
        self.monitor.state().sample.names.of(node)
    }

    /// Sends a query to the broker and waits for the answer.
    ///
    /// # Errors
    /// [`Problem`] with status 503 if the broker is stopping or does not answer in time.
    pub(crate) async fn ask<T>(&self, query: impl FnOnce(oneshot::Sender<T>) -> Query) -> Result<T, Problem> {
        self.ask_within(self.answer_max, query).await
    }

    /// Like [`ApiState::ask`], with a time limit of its own.
    ///
    /// # Errors
    /// [`Problem`] with status 503 if the broker is stopping or does not answer in time.
    pub(crate) async fn ask_within<T>(
        &self,
        longest: Duration,
        query: impl FnOnce(oneshot::Sender<T>) -> Query,
    ) -> Result<T, Problem> {
        let (reply, answer) = oneshot::channel();
        (self.broker.send)(query(reply));
        match tokio::time::timeout(longest, answer).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(_)) => Err(Problem::unavailable(
                "a leader does not respond, or the broker is overloaded or stopping",
            )),
            Err(_) => {
                let stall = self.monitor.stall.beyond(longest).map(|stall| format!(": {stall}"));
                Err(Problem::unavailable(&format!(
                    "the broker did not respond in time{}",
                    stall.unwrap_or_default()
                )))
            }
        }
    }
}
