//! The HTTP server: health, metrics, the admin API and the console, on a thread of its own.
//!
//! It uses the broker only through the [`BrokerHandle`]: each request becomes a [`Query`], and the answers are plain
//! values. If the broker does not answer in time, the response is 503. Each route names the least role that it needs
//! (`routes`), and web pages of other sites are refused (`hosts`).

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use axum::middleware::from_fn_with_state;
use tokio::sync::oneshot;

use crate::metrics::{Metrics, UPKEEP};
use server::Server;

mod server;
mod hosts;
mod console;
mod api;
mod node_answers;
mod access;
mod refusals;
mod mqtt;
mod settings;
mod client_actions;
mod integrations;
mod messages;
mod live;
mod publish;
mod topics;
mod sampler;
mod client_rates;
mod client_events;
mod rates;
mod health;
mod trace;
mod attention;
mod placement_findings;
mod cluster_events;
mod sessions;
mod shared_subscriptions;
mod administrators;
mod tokens;
mod login;
mod audit;
mod backup;
mod first_admin;
mod routes;
mod changes;
mod requester;
mod topic_access;
mod input;
mod nodes;

mod api_state;
mod integration_state;
mod host_names;
mod broker;
mod access_answer;
mod backup_query;
mod integration_query;
mod publish_outcome;
mod nodes_query;
mod monitor;
mod status_query;
mod local_node;
mod subscription_query;
mod passwords;
mod rights;
mod secret;
mod peer;

mod events;
mod readers;
mod page;
mod list;
mod problem;
mod status;
mod node_commands;
mod account_commands;
mod message_commands;
mod integration_commands;
mod access_import;
mod access_commands;
mod call;

mod findings;
mod words;
mod answer;

pub use access_answer::AccessAnswer;
pub use access_commands::{
    AccessCommandError, UserChange, add_block, allow_topics, change_user, encode, list_access, remove_access,
    set_role, show_access, test_access,
};
pub use access_import::{import_mosquitto, import_tbmq};
pub use account_commands::{AdminCommand, TokenCommand};
pub use answer::{
    Client, ClientFilter, Cluster, DeliveryState, Group, Lag, Moves, NO_LEASE, Node, NodeLoad, NodePlacement,
    NodeState, Partition, Payload, Reason, Replica, ReplicaState, Retained, SessionCounts, SessionState,
    ShareMemberView, SharedSubscription, Subscription, Time,
};
pub use api_state::{BrokerHandle, CurrentTls, HttpAccess, Setup};
pub use backup_query::{BackupPart, BackupQuery, BackupReader, BackupRequest};
pub use broker::{
    AccessDocument, AccessError, AuditEntry, ChangeReply, ChangeResult, NodeAction, NodeRefusal, NodeReply,
    PublishedMessage, Query, ResetOutcome,
};
pub use call::{ApiArgs, ApiClient, CallError};
pub use findings::{Finding, Health, Level};
pub use host_names::Hosts;
pub use integration_commands::{IntegrationCommand, IntegrationCommandError};
pub use integration_query::{IntegrationFacts, IntegrationQuery, IntegrationSession};
pub use integration_state::{FileDigests, IntegrationSetup};
pub use local_node::{ConnectToWorker, LocalNode, LocalNodeCell, WorkerConnection};
pub use message_commands::{ClientsArgs, MessagesArgs, PublishArgs, TopicsArgs, TraceArgs};
pub use monitor::Monitor;
pub use node_commands::{NodeActionError, drain, hand_over, maintain, pause_moves, remove, replace, undrain};
pub use nodes_query::{AskedBy, NodeAnswers, NodesQuery};
pub use page::{Page, PageQuery};
pub use passwords::PasswordHasher;
pub use publish_outcome::{PublishOutcome, PublishReply};
pub use readers::LiveReaders;
pub use rights::AdminRole;
pub use secret::{OPERATOR_KEY_FILE, SecretDigest, write_operator_key};
pub(crate) use status::columns;
pub use status::{ready, status};
pub use status_query::{
    Connection, ConnectionStatus, CursorQuestion, CursorSubscription, LeaderChange, NodeSample,
    SessionCursor, SessionStatus, SlowConsumerSearch, StatusQuery,
};
pub use subscription_query::{
    RecordedSubscriptions, SubscriptionReply, SubscriptionRequest, SubscriptionSearch, UnrecordedSearch,
};

#[cfg(test)]
mod tests;

/// Time that a graceful stop waits for current requests.
const STOP_MAX: Duration = Duration::from_secs(1);

/// The running HTTP server. [`HttpServer::close`] stops it.
#[derive(Debug)]
pub struct HttpServer {
    address: SocketAddr,
    stop: oneshot::Sender<()>,
    thread: JoinHandle<io::Result<()>>,
}

/// Serves `listener` on a new thread.
///
/// # Errors
/// [`io::Error`] if the thread cannot be started. The caller ends the process.
pub fn open(listener: TcpListener, setup: Setup) -> io::Result<HttpServer> {
    listener.set_nonblocking(true)?;
    let address = listener.local_addr()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (stop, stopped) = oneshot::channel();
    let serve = move || runtime.block_on(serve(listener, setup, stopped));
    let thread = std::thread::Builder::new().name("admin".into()).spawn(serve)?;
    Ok(HttpServer { address, stop, thread })
}

impl HttpServer {
    /// Local address of the listener.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Accepts no more requests, waits at most a second for the current ones, and ends the thread.
    ///
    /// # Errors
    /// [`io::Error`] of the thread. The process ends anyway.
    pub fn close(self) -> io::Result<()> {
        // An error means that the thread has ended. The join returns its error.
        let _ = self.stop.send(());
        self.thread.join().expect("the admin thread does not panic")
    }
}

async fn serve(listener: TcpListener, mut setup: Setup, stopped: oneshot::Receiver<()>) -> io::Result<()> {
    let listener = tokio::net::TcpListener::from_std(listener)?;
    let is_reachable = !listener.local_addr()?.ip().is_loopback();
    let (metrics, connections_max, tls) = (setup.metrics.clone(), setup.connections_max, setup.tls.take());
    let (hosts, setup) = (Arc::new(setup.hosts.clone()), Arc::new(setup));
    let router = api::router(Arc::clone(&setup)).merge(console::router());
    let router = router.layer(from_fn_with_state(hosts, hosts::check));
    let server = Server::new(router, connections_max, tls);
    tokio::spawn(node_answers::serve(Arc::clone(&setup)));
    tokio::spawn(sampler::run(Arc::clone(&setup)));
    tokio::spawn(integrations::watch(Arc::clone(&setup)));
    let mut upkeep = tokio::time::interval(UPKEEP);
    let keep = async {
        loop {
            upkeep.tick().await;
            metrics.iter().for_each(Metrics::upkeep);
        }
    };
    let first_admin = async {
        first_admin::create(setup, is_reachable).await;
        std::future::pending().await
    };
    tokio::select! {
        () = server.accept(&listener) => {}
        () = keep => {}
        () = first_admin => {}
        // An error stops the server too: the handle was dropped.
        _ = stopped => {}
    }
    drop(listener);
    // A longer request is aborted, so that no client delays the stop.
    let _ = tokio::time::timeout(STOP_MAX, server.finish()).await;
    Ok(())
}
