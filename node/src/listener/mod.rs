//! MQTT listeners: accept connections, and distribute them over the workers. A connection stays with its worker.

mod certificates;
mod http;
pub(crate) mod unix;

use std::io::ErrorKind;
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use holdfast_node_access::logins::{ProviderReason, RefusedClient};
use holdfast_node_base::clock::Clock;
use holdfast_node_base::cluster_time::group_time;
use holdfast_node_base::housekeeping;
use holdfast_node_base::metrics::{Connect, Limited};
use holdfast_node_base::networks::Networks;
use holdfast_node_base::threads;
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_channel::sockets::Sockets;
use holdfast_node_channel::thread_progress::{ThreadKind, WAIT_MAX};
use holdfast_node_channel::{Accepted, Event, Mailbox};
use socket2::{SockAddr, SockRef, Socket};

use certificates::CHECK_INTERVAL;

pub use certificates::CertificateError;
pub(crate) use certificates::{Certificates, link_certificate_faults, listener_certificate_faults};
pub(crate) use http::connect_to_worker;

/// Pause after a connection could not be accepted.
const RETRY: Duration = Duration::from_millis(50);
/// Unsent bytes from which a TCP socket begins no further segment (`TCP_NOTSENT_LOWAT`). Further output waits in the node, whose
/// budgets count it. Bytes on their way do not count, so a quick reader still fills a long link.
const UNSENT_BYTES_MAX: u32 = 16 << 10;

/// An open listener for MQTT clients.
pub(crate) struct MqttListener {
    socket: Arc<Socket>,
    address: SockAddr,
    stop: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

/// Rules for accepting connections.
pub(crate) struct Rules {
    /// Number of the listener.
    pub(crate) number: u16,
    pub(crate) name: String,
    /// Load balancers. If there are any, only they may connect, and they send a PROXY header.
    pub(crate) proxy_from: Networks,
    /// Limit of all listeners together.
    pub(crate) rate: AcceptRate,
}

impl Rules {
    fn refuse(&self, peer: SocketAddr, result: Connect, reason: ProviderReason) {
        let shared = &self.rate.shared;
        shared.totals().add_refused(result);
        let client = RefusedClient { client_id: String::new(), user: None, address: peer.ip() };
        shared.logins.report(&self.name, client, vec![reason], group_time());
    }
}

/// The rate at which a node accepts connections.
#[derive(Clone)]
pub(crate) struct AcceptRate {
    pub(crate) shared: Arc<SharedState>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl AcceptRate {
    /// Time until the limit allows another connection. Zero: it is allowed now, and counted.
    fn delay(&self) -> Duration {
        let now = u64::try_from(self.clock.monotonic().as_millis()).unwrap_or(u64::MAX);
        Duration::from_millis(self.shared.limits().accept_wait(now))
    }

    /// Waits until the limit allows another connection. Later ones stay in the queue of the kernel.
    fn wait(&self, stopped: &AtomicBool) {
        let mut waited = false;
        while !stopped.load(Ordering::Acquire) {
            let wait = self.delay();
            if wait.is_zero() {
                return;
            }
            if !std::mem::replace(&mut waited, true) {
                Limited::ConnectsNode.add();
            }
            std::thread::park_timeout(wait.min(RETRY));
        }
    }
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
    // On Linux this is also the timeout of `accept`.
    listener.set_read_timeout(Some(WAIT_MAX))?;
    let (address, listener) = (listener.local_addr()?, Arc::new(listener));
    let socket = Arc::clone(&listener);
    let stop = Arc::new(AtomicBool::new(false));
    let stopped = Arc::clone(&stop);
    let progress = rules.rate.shared.threads.watch(ThreadKind::Accept);
    let thread = std::thread::Builder::new().name("accept".to_owned()).spawn(move || {
        let mut turn = 0;
        while !stopped.load(Ordering::Acquire) {
            match progress.idle(|| listener.accept()) {
                Ok((stream, peer)) if !stopped.load(Ordering::Acquire) => {
                    // A worker only reads, writes and closes its socket, and that is the same for all stream sockets.
                    let (stream, is_tcp) = (TcpStream::from(stream), !peer.is_unix());
                    let peer = peer.as_socket().unwrap_or((Ipv4Addr::LOCALHOST, 0).into());
                    // A listener for IPv6 may get connections over IPv4.
                    let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
                    if !rules.proxy_from.is_empty() && !rules.proxy_from.contains(peer.ip()) {
                        let reason =
                            ProviderReason::failure("proxy", "its address is not in listener.*.proxy_from");
                        rules.refuse(peer, Connect::Transport, reason);
                        continue;
                    }
                    progress.excused(|| rules.rate.wait(&stopped));
                    if let Err(error) = prepare(&stream, is_tcp) {
                        tracing::debug!(%peer, %error, "a connection failed before it was served");
                        continue;
                    }
                    let Some(permit) = sockets.admit() else {
                        let reason = "all sockets for clients are in use (mqtt.connections_max, ulimit -n)";
                        rules.refuse(peer, Connect::Quota, ProviderReason::failure("limits", reason));
                        continue;
                    };
                    let worker: &Arc<Mailbox<Event>> = &workers[turn % workers.len()];
                    turn += 1;
                    worker.send_one(Event::Accepted(Accepted {
                        stream,
                        peer,
                        permit,
                        listener: rules.number,
                    }));
                }
                Ok(_) => {}
                Err(_) if stopped.load(Ordering::Acquire) => {}
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                Err(error) => {
                    // For example, there are no file descriptors left. Open connections continue.
                    tracing::warn!(%error, "cannot accept a connection");
                    std::thread::park_timeout(RETRY);
                }
            }
        }
    })?;
    Ok(MqttListener { socket, address, stop, thread })
}

fn prepare(stream: &TcpStream, is_tcp: bool) -> std::io::Result<()> {
    stream.set_nonblocking(true)?;
    // The buffer of a Unix socket does not grow.
    if !is_tcp {
        return Ok(());
    }
    limit_unsent(&SockRef::from(stream));
    stream.set_nodelay(true)
}

/// Bounds what the kernel keeps for a client that does not read. The connections of a listening socket inherit the bound.
pub(crate) fn limit_unsent(socket: &SockRef<'_>) {
    // Some sandboxes lack the option. The socket works without it.
    let _ = socket.set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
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
