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

use axum::middleware::{from_fn_with_state, map_response};
use holdfast_node_base::metrics::{Metrics, UPKEEP};
use holdfast_node_base::threads;
use holdfast_node_channel::thread_progress::Progress;
use tokio::sync::oneshot;

use accounts::first_admin;
use http::hosts;

mod server;
mod console;
mod api;
mod node_answers;
mod sampler;
mod orphans;
mod harm;
mod resources;
mod cluster;
mod kafka;
mod dead_letters;
mod integrations;
mod shared;
mod clients;
mod messages;
mod access;
mod accounts;
mod auth;
mod given_up_backlogs;
mod integration_loss;
mod backlog;
mod context;
mod monitor;
mod findings;
mod openapi;
mod http;
mod simulation;

pub use context::integration_state::{FileDigests, IntegrationSetup, PausedStart};
pub use context::removals::Removals;
pub use context::state::{ApiState, BrokerHandle, CurrentTls, HttpAccess};
pub use http::local_node::{ConnectToWorker, LocalNode, LocalNodeCell, WorkerConnection, message_limits};
pub use http::passwords::PasswordHasher;
pub use http::readers::LiveReaders;
pub use monitor::Monitor;
pub use monitor::stall::Stall;
pub use server::Server;

#[cfg(test)]
mod tests;

/// Time that a graceful stop waits for current requests.
const STOP_MAX: Duration = Duration::from_secs(1);

/// The running HTTP server. [`HttpServer::close`] stops it.
#[derive(Debug)]
pub struct HttpServer {
    address: SocketAddr,
    balancers: Arc<monitor::balancers::Balancers>,
    progress: Progress,
    stop: oneshot::Sender<()>,
    thread: JoinHandle<io::Result<()>>,
}

/// Serves `listener` on a new thread.
///
/// # Errors
/// [`io::Error`] if the thread cannot be started. The caller ends the process.
pub fn open(listener: TcpListener, api: ApiState) -> io::Result<HttpServer> {
    listener.set_nonblocking(true)?;
    let address = listener.local_addr()?;
    // The threads for blocking work parse files and patterns.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .thread_stack_size(threads::STACK_BYTES)
        .enable_all()
        .build()?;
    let (stop, stopped) = oneshot::channel();
    let balancers = Arc::clone(&api.monitor.balancers);
    let progress = Progress::default();
    runtime.spawn(progress.clone().keep_stepping());
    let serve = move || {
        let result = runtime.block_on(serve(listener, api, stopped));
        // A call to another server, or a disk that hangs, must not delay the stop.
        runtime.shutdown_background();
        result
    };
    let thread = threads::builder("admin").spawn(serve)?;
    Ok(HttpServer { address, balancers, progress, stop, thread })
}

impl HttpServer {
    /// Local address of the listener.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The steps of its thread.
    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Whether a load balancer that checks `/readyz` may still send clients.
    pub fn has_balancers(&self) -> bool {
        self.balancers.sending(tokio::time::Instant::now()) > 0
    }

    /// Accepts no more requests, waits at most a second for the current ones, and ends the thread.
    ///
    /// # Errors
    /// [`io::Error`] of the thread. The process ends anyway.
    pub fn close(self) -> io::Result<()> {
        self.begin_close().join().expect("the admin thread does not panic")
    }

    /// As [`HttpServer::close`], but the caller waits for the thread.
    pub fn begin_close(self) -> JoinHandle<io::Result<()>> {
        // An error means that the thread has ended. The join returns its error.
        let _ = self.stop.send(());
        self.thread
    }
}

/// Starts the API of a simulated node in the current runtime. It has no socket: [`Server::respond`] takes its requests.
pub fn open_simulated(api: ApiState) -> Server {
    simulation::begin();
    start(api, false).0
}

/// Starts the tasks that run beside the requests. `is_reachable`: other machines can reach the server.
fn start(mut api: ApiState, is_reachable: bool) -> (Server, Arc<ApiState>) {
    let tls = api.tls.take();
    let hosts = Arc::new(api.hosts.clone());
    let api = Arc::new(api);
    let router = api::router(Arc::clone(&api)).merge(console::router());
    let router = router.layer(from_fn_with_state(hosts, hosts::check)).layer(map_response(http::date::add));
    tokio::spawn(node_answers::serve(Arc::clone(&api)));
    tokio::spawn(sampler::run(Arc::clone(&api)));
    tokio::spawn(orphans::run(Arc::clone(&api)));
    tokio::spawn(integrations::watch(Arc::clone(&api)));
    tokio::spawn(first_admin::create(Arc::clone(&api), is_reachable));
    (Server::new(router, api.connections_max, tls), api)
}

async fn serve(listener: TcpListener, api: ApiState, stopped: oneshot::Receiver<()>) -> io::Result<()> {
    let listener = tokio::net::TcpListener::from_std(listener)?;
    let (server, api) = start(api, !listener.local_addr()?.ip().is_loopback());
    let mut upkeep = tokio::time::interval(UPKEEP);
    let keep = async {
        loop {
            upkeep.tick().await;
            api.metrics.iter().for_each(Metrics::upkeep);
        }
    };
    tokio::select! {
        () = server.accept(&listener) => {}
        () = keep => {}
        // An error stops the server too: the handle was dropped.
        _ = stopped => {}
    }
    drop(listener);
    // A longer request is aborted, so that no client delays the stop.
    let _ =
        tokio::time::timeout(STOP_MAX, async { tokio::join!(server.finish(), api.monitor.save(true)) }).await;
    Ok(())
}
