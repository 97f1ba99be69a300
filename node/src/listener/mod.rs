//! MQTT listeners: accept connections, and distribute them over the workers. A connection stays with its worker.

mod certificates;
mod http;
mod accept;
pub(crate) mod unix;

use std::net::{Shutdown, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use holdfast_node_base::housekeeping;
use holdfast_node_base::threads;
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_channel::sockets::Sockets;
use holdfast_node_channel::thread_progress::ThreadKind;
use holdfast_node_channel::{Event, Mailbox};
use socket2::{SockAddr, Socket};

use accept::Acceptor;
use certificates::CHECK_INTERVAL;

pub(crate) use accept::{AcceptRate, Rules, limit_unsent};
pub use certificates::CertificateError;
pub(crate) use certificates::{
    Certificates, link_certificate_faults, listener_certificate_faults, summarize_certificate,
};
pub(crate) use http::connect_to_worker;

/// An open listener for MQTT clients.
pub(crate) struct MqttListener {
    socket: Arc<Socket>,
    address: SockAddr,
    stop: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

/// Accepts connections on its own thread, as many as `sockets` admits. The workers limit the number of connected
/// clients.
///
/// # Errors
/// [`std::io::Error`] if the thread cannot be started. The caller ends the process.
pub(crate) fn open(
    listener: Socket,
    rules: Rules,
    workers: Vec<Arc<Mailbox<Event>>>,
    sockets: Arc<Sockets>,
) -> std::io::Result<MqttListener> {
    let (address, socket) = (listener.local_addr()?, Arc::new(listener));
    let stop = Arc::new(AtomicBool::new(false));
    let stopped = Arc::clone(&stop);
    let acceptor = Acceptor::new(Arc::clone(&socket), rules, workers, sockets)?;
    let thread =
        std::thread::Builder::new().name("accept".to_owned()).spawn(move || acceptor.run(&stopped))?;
    Ok(MqttListener { socket, address, stop, thread })
}

impl MqttListener {
    /// Address of the listener; `None` for a Unix socket.
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.address.as_socket()
    }

    /// Stops accepting connections. Returns the thread, which ends soon.
    pub(crate) fn close(self) -> JoinHandle<()> {
        self.stop.store(true, Ordering::Release);
        // The thread waits in `accept`. On Linux this ends the wait.
        let _ = self.socket.shutdown(Shutdown::Both);
        // A file that stays is replaced at the next start.
        let _ = self.address.as_pathname().map(std::fs::remove_file);
        self.thread
    }
}

/// Thread that reloads certificates when their files change.
pub(crate) struct Watcher {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

/// Checks the certificate files of all listeners every few seconds, on its own thread.
///
/// # Errors
/// [`std::io::Error`] if the thread cannot be started. The caller ends the process.
pub(crate) fn watch(
    mut listeners: Vec<(String, Certificates)>,
    shared: &SharedState,
) -> std::io::Result<Watcher> {
    let stop = Arc::new(AtomicBool::new(false));
    let stopped = Arc::clone(&stop);
    let progress = shared.threads.watch(ThreadKind::Certificates);
    let thread = threads::builder("certificates").spawn(move || {
        while !stopped.load(Ordering::Acquire) {
            progress.idle(|| std::thread::park_timeout(housekeeping::period(CHECK_INTERVAL)));
            for (listener, certificates) in &mut listeners {
                match certificates.reload() {
                    None => {}
                    Some(Ok(())) => tracing::info!(%listener, "new connections use the changed certificates"),
                    Some(Err(error)) => {
                        tracing::error!(%listener, %error, "the changed certificates cannot be used; the old ones stay in use");
                    }
                }
            }
        }
    })?;
    Ok(Watcher { stop, thread })
}

impl Watcher {
    /// Lets the thread check the files at once.
    pub(crate) fn wake(&self) {
        self.thread.thread().unpark();
    }

    /// Tells the thread to end, and returns it.
    pub(crate) fn close(self) -> JoinHandle<()> {
        self.stop.store(true, Ordering::Release);
        self.wake();
        self.thread
    }
}
