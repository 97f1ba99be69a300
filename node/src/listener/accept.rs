//! The thread of one listener: accepts connections, and gives them to the workers as fast as these and `limits.connects.node` allow.
//!
//! The excess waits here and not in the kernel, whose queue would fill with those of clients that have given up.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_node_access::RefusalCause;
use holdfast_node_access::logins::{ProviderReason, RefusedClient};
use holdfast_node_base::clock::Clock;
use holdfast_node_base::cluster_time::group_time;
use holdfast_node_base::metrics::{Connect, Limited};
use holdfast_node_base::networks::Networks;
use holdfast_node_channel::intake::Intake;
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_channel::sockets::{Permit, Sockets};
use holdfast_node_channel::thread_progress::{Progress, ThreadKind, WAIT_MAX};
use holdfast_node_channel::waiting_room::{Waiting, WaitingRoom};
use holdfast_node_channel::{Accepted, Event, Mailbox};
use holdfast_node_driver::{LEFT_AFTER_MS, has_left, which_have_hung_up};
use holdfast_node_transport::Opening;
use socket2::{SockAddr, SockRef, Socket};

/// Pause after a connection could not be accepted, and the longest one while connections wait.
const RETRY: Duration = Duration::from_millis(50);
/// The first pause while connections wait for a worker. It doubles as long as none gets room.
const PAUSE_MIN: Duration = Duration::from_millis(1);
/// Time between two searches for clients that have given up, ms.
const SWEEP_INTERVAL_MS: u64 = 1_000;
/// Unsent bytes from which a TCP socket begins no further segment (`TCP_NOTSENT_LOWAT`). Further output waits in the node, whose
/// budgets count it. Bytes on their way do not count, so a quick reader still fills a long link.
const UNSENT_BYTES_MAX: u32 = 16 << 10;

/// Rules for accepting connections.
pub(crate) struct Rules {
    /// Number of the listener.
    pub(crate) number: u16,
    pub(crate) name: String,
    /// Load balancers. If there are any, only they may connect, and they send a PROXY header.
    pub(crate) proxy_from: Networks,
    /// What its clients send first.
    pub(crate) opening: Opening,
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
    pub(super) fn delay(&self) -> Duration {
        Duration::from_millis(self.shared.limits().accept_wait(self.now()))
    }

    fn now(&self) -> u64 {
        u64::try_from(self.clock.monotonic().as_millis()).unwrap_or(u64::MAX)
    }
}

/// A connection that no worker has got yet.
struct Arrival {
    stream: TcpStream,
    is_tcp: bool,
    peer: SocketAddr,
    permit: Permit,
}

/// Why connections wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Hold {
    Workers,
    /// With the time until the rate allows the next.
    Rate(Duration),
}

/// The state of the thread. Times are monotonic, in ms.
pub(super) struct Acceptor {
    listener: Arc<Socket>,
    rules: Rules,
    workers: Vec<(Arc<Mailbox<Event>>, Intake)>,
    /// Number of the worker whose turn it is.
    next_worker: usize,
    sockets: Arc<Sockets>,
    waiting: WaitingRoom<Arrival>,
    hold: Hold,
    swept_at: u64,
    /// The timeout of `accept`.
    timeout: Duration,
    progress: Progress,
}

impl Acceptor {
    pub(super) fn new(
        listener: Arc<Socket>,
        rules: Rules,
        workers: Vec<Arc<Mailbox<Event>>>,
        sockets: Arc<Sockets>,
    ) -> io::Result<Self> {
        // On Linux this is also the timeout of `accept`.
        listener.set_read_timeout(Some(WAIT_MAX))?;
        Ok(Self {
            listener,
            progress: rules.rate.shared.threads.watch(ThreadKind::Accept),
            rules,
            workers: workers.into_iter().map(|worker| (worker, Intake::default())).collect(),
            next_worker: 0,
            sockets,
            waiting: WaitingRoom::default(),
            hold: Hold::Workers,
            swept_at: 0,
            timeout: WAIT_MAX,
        })
    }

    pub(super) fn run(mut self, stopped: &AtomicBool) {
        while !stopped.load(Ordering::Acquire) {
            // A burst that is gone in a moment loses nobody: its rest stays in the kernel.
            if self.is_full() && !self.waiting.is_behind(self.rules.rate.now()) {
                self.progress.idle(|| std::thread::park_timeout(self.timeout));
            } else {
                self.accept(stopped);
            }
            self.sweep();
            let timeout = self.serve_waiting();
            if timeout != self.timeout && self.listener.set_read_timeout(Some(timeout)).is_ok() {
                self.timeout = timeout;
            }
        }
    }

    fn accept(&mut self, stopped: &AtomicBool) {
        match self.progress.idle(|| self.listener.accept()) {
            _ if stopped.load(Ordering::Acquire) => {}
            Ok((stream, peer)) => self.admit(stream, &peer),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
            Err(error) => {
                // For example, there are no file descriptors left. Open connections continue.
                tracing::warn!(%error, "cannot accept a connection");
                std::thread::park_timeout(RETRY);
            }
        }
    }

    fn admit(&mut self, stream: Socket, peer: &SockAddr) {
        let is_tcp = !peer.is_unix();
        let peer = peer.as_socket().unwrap_or((Ipv4Addr::LOCALHOST, 0).into());
        // A listener for IPv6 may get connections over IPv4.
        let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
        if !self.rules.proxy_from.is_empty() && !self.rules.proxy_from.contains(peer.ip()) {
            let reason = ProviderReason::failure(
                "proxy",
                RefusalCause::setting("listener.*.proxy_from"),
                "its address is not in listener.*.proxy_from",
            );
            return self.rules.refuse(peer, Connect::Transport, reason);
        }
        let Some(permit) = self.permit() else {
            let reason = "all sockets for clients are in use (mqtt.connections_max, ulimit -n)";
            return self.rules.refuse(
                peer,
                Connect::Quota,
                ProviderReason::limit("mqtt.connections_max", reason),
            );
        };
        // A worker only reads, writes and closes its socket, and that is the same for all stream sockets.
        let mut arrival = Arrival { stream: stream.into(), is_tcp, peer, permit };
        let now = self.rules.rate.now();
        if self.waiting.is_empty() && self.take_turn(now) {
            return self.hand_over(arrival);
        }
        if matches!(self.hold, Hold::Rate(_)) {
            Limited::ConnectsNode.add();
        }
        // This thread would wait for itself to close an evicted socket.
        arrival.permit.identified();
        if self.is_full() {
            self.evict_oldest();
        }
        self.waiting.push(arrival, now);
    }

    /// Nobody can evict the sockets that wait here, so they may be only half as many as the sockets without CONNECT.
    fn is_full(&self) -> bool {
        self.waiting.len() >= self.sockets.evictable_max() / 2
    }

    fn permit(&mut self) -> Option<Permit> {
        loop {
            let permit = self.sockets.admit();
            if permit.is_some() || !self.evict_oldest() {
                return permit;
            }
        }
    }

    /// Closes the connection that has waited longest. Returns whether there was one.
    fn evict_oldest(&mut self) -> bool {
        let Some(oldest) = self.waiting.pop_oldest() else { return false };
        let reason = "too many connections wait for their turn (limits.connects.node, ulimit -n)";
        self.rules.refuse(
            oldest.item.peer,
            Connect::Evicted,
            ProviderReason::limit("limits.connects.node", reason),
        );
        self.rules.rate.shared.connect_waits.note_left(oldest.since, self.rules.rate.now());
        true
    }

    /// Once a second: closes the connections of clients that have given up, and reports how long the others have waited.
    fn sweep(&mut self) {
        let now = self.rules.rate.now();
        if now < self.swept_at + SWEEP_INTERVAL_MS {
            return;
        }
        self.swept_at = now;
        let mut waiting = std::mem::take(&mut self.waiting);
        let mut hung_up = which_have_hung_up(waiting.iter().map(|waiting| &waiting.item.stream)).into_iter();
        waiting.retain(|waiting| hung_up.next() != Some(true) || !self.has_given_up(waiting, now));
        self.waiting = waiting;
        if let Some(since) = self.waiting.oldest_since() {
            self.rules.rate.shared.connect_waits.note_waiting(since);
        }
    }

    /// Whether the client of a connection that waits has given up. That is reported.
    fn has_given_up(&self, waiting: &Waiting<Arrival>, now: u64) -> bool {
        if now < waiting.since + LEFT_AFTER_MS || !has_left(&waiting.item.stream, self.rules.opening) {
            return false;
        }
        let reason = match self.hold {
            Hold::Workers => ProviderReason::busy("it gave up before this node had time to answer it"),
            Hold::Rate(_) => ProviderReason::limit(
                "limits.connects.node",
                "it gave up while it waited for its turn (limits.connects.node)",
            ),
        };
        self.rules.refuse(waiting.item.peer, Connect::Abandoned, reason);
        self.rules.rate.shared.connect_waits.note_left(waiting.since, now);
        true
    }

    /// Hands over as many connections as may go. Returns the time after which that has to be done again.
    fn serve_waiting(&mut self) -> Duration {
        let now = self.rules.rate.now();
        let mut pause = if self.timeout == WAIT_MAX { PAUSE_MIN } else { (2 * self.timeout).min(RETRY) };
        while let Some(next) = self.waiting.peek(now) {
            if self.has_given_up(next, now) {
                self.waiting.pop(now);
            } else if self.take_turn(now) {
                let mut arrival = self.waiting.pop(now).expect("just seen").item;
                arrival.permit.renew();
                self.hand_over(arrival);
                // A room that is behind has work for the workers for long, so it need not look often.
                pause = if self.waiting.is_behind(now) { RETRY } else { PAUSE_MIN };
            } else {
                return if let Hold::Rate(delay) = self.hold { delay.min(RETRY) } else { pause };
            }
        }
        WAIT_MAX
    }

    /// Whether a connection may go to `next_worker` now. Then the rate has counted it.
    fn take_turn(&mut self, now: u64) -> bool {
        let count = self.workers.len();
        let mut in_order = (self.next_worker..self.next_worker + count).map(|number| number % count);
        let Some(worker) = in_order.find(|number| self.workers[*number].1.has_room(now)) else {
            self.hold = Hold::Workers;
            return false;
        };
        self.next_worker = worker;
        let delay = self.rules.rate.delay();
        if !delay.is_zero() {
            self.hold = Hold::Rate(delay);
        }
        delay.is_zero()
    }

    fn hand_over(&mut self, Arrival { stream, is_tcp, peer, permit }: Arrival) {
        if let Err(error) = prepare(&stream, is_tcp) {
            return tracing::debug!(%peer, %error, "a connection failed before it was served");
        }
        let (worker, intake) = &self.workers[self.next_worker];
        let place = Some(intake.place());
        worker.send_one(Event::Accepted(Accepted {
            stream,
            peer,
            permit,
            listener: self.rules.number,
            place,
        }));
        self.next_worker = (self.next_worker + 1) % self.workers.len();
    }
}

fn prepare(stream: &TcpStream, is_tcp: bool) -> io::Result<()> {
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
