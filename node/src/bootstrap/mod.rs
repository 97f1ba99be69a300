//! Start and stop of a whole node.

mod file_watch;
mod next_start;
mod unread_settings;
mod file_check;
mod foreign_cluster;
mod descriptors;
mod disk_size;
mod ballast;
mod disk_bytes;
mod formation;
mod link_certificates;
mod own_address;
mod watchdog;
mod memory_watch;
mod progress_watch;
mod bottlenecks;
mod cpu_times;
mod start_watchdog;
mod ports;
mod listeners;
mod kafka;
mod integrations;
mod access;
mod threads;
mod thread_stop;
mod settings;
mod tiny_sizes;

use std::net::{SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use holdfast_cluster::IdentityError;
use holdfast_cluster::founding::{DriverError, JoinError, OtherClusterError};
use holdfast_cluster::link::LinkError;
use holdfast_log::{ReadError, StoreError};
use holdfast_node_access::hosts::Hosts;
use holdfast_node_admin::{
    self as admin, ApiState, BrokerHandle, CurrentTls, HttpAccess, LiveReaders, PasswordHasher,
};
use holdfast_node_api::secret::{OPERATOR_KEY_FILE, SecretDigest, write_operator_key};
use holdfast_node_base::clock::{Clock, SystemClock};
use holdfast_node_base::error_chain::chain;
use holdfast_node_base::housekeeping;
use holdfast_node_base::metrics::Metrics;
use holdfast_node_channel::history::HistoryRequest;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::{Event, Mailbox, Request};
use holdfast_node_config::{Config, ListenerKind};
use holdfast_node_hub::{HubError, OpenError};
use kafka::KafkaService;

use crate::listener::{AcceptRate, CertificateError};
use access::{AccessFiles, AccessThreads};
use file_watch::FileWatch;
use foreign_cluster::ForeignClusterCheck;
use formation::FormationContext;
use integrations::IntegrationThread;
use ports::Ports;
use start_watchdog::StartWatchdog;
use thread_stop::ThreadStop;
use threads::{NodeChannels, Resources, Threads};
use watchdog::Watchdog;

pub use access::{AccessFileError, file_access};
pub use integrations::outbound;
pub(crate) use listeners::certificate_faults;
pub use settings::{limits as storage_limits, log_config, placement, settings as worker_settings};
pub use threads::Failed;

pub use file_check::all_mistakes;
pub use threads::ThreadHooks;
pub use unread_settings::unread_settings;

/// Time that the hub has to answer a query of the admin API.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// Time for which a stop waits for the hand-over of its leaders. Only a successor that cannot catch up takes so long.
const HAND_OVER_MAX: Duration = Duration::from_secs(5);
/// Time that the store has to close after a failure.
const CLOSE_MAX: Duration = Duration::from_secs(2);
/// An error that prevents the start of a node, or that ended it. The process prints it and ends.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The data directory belongs to another node, is damaged or cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The store cannot be opened.
    #[error("cannot open the store")]
    Store(#[from] StoreError),
    /// The log or the state cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// A listener cannot be opened.
    #[error("cannot listen on {address} ({listener})")]
    Listen {
        /// Name of the listener in the configuration.
        listener: &'static str,
        /// The address.
        address: SocketAddr,
        /// Error of the system.
        source: std::io::Error,
    },
    /// A Unix socket cannot be bound.
    #[error("cannot listen on {path}")]
    UnixSocket {
        /// Its file.
        path: std::path::PathBuf,
        /// Error of the system.
        source: std::io::Error,
    },
    /// A thread cannot be started.
    #[error("cannot start a thread")]
    Thread(#[source] std::io::Error),
    /// The system gives no random numbers.
    #[error("the system's random number generator failed")]
    Random(#[source] std::io::Error),
    /// The key for commands on this machine cannot be written.
    #[error("cannot write {OPERATOR_KEY_FILE} into the data directory")]
    OperatorKey(#[source] std::io::Error),
    /// The limit of open files cannot be read.
    #[error("cannot read the open file limit")]
    Files(#[source] std::io::Error),
    /// The limit of open files is too low.
    #[error(
        "this process may open {limit} files, and a node needs at least {least}; raise the limit (ulimit -n)"
    )]
    FewFiles {
        /// The limit.
        limit: usize,
        /// Lowest limit with which this node starts.
        least: usize,
    },
    /// The hub has failed.
    #[error(transparent)]
    Hub(#[from] HubError),
    /// The log cannot be read.
    #[error("the log cannot be read")]
    Read(#[from] ReadError),
    /// The link to the other nodes cannot be opened.
    #[error(transparent)]
    Link(#[from] LinkError),
    /// The settings name nothing for the link, and no key can be generated.
    #[error(
        "cannot create a link key for the nodes on this machine: {0}. Create one with `holdfast cert key --out FILE`, and start \
         each node with --link-key-file FILE"
    )]
    NoLinkKey(String),
    /// The certificates of a listener cannot be used.
    #[error("the listener {listener} has no usable certificates")]
    ListenerCertificate {
        /// Its name.
        listener: String,
        /// The error.
        source: CertificateError,
    },
    /// The cluster cannot be founded.
    #[error(transparent)]
    Form(#[from] DriverError),
    /// The data directory belongs to a cluster of one, and a seed to another cluster.
    #[error(
        "{path} belongs to a cluster of one, which cannot join another cluster. To join as a new node, run `holdfast set-aside \
         --data-dir {path}` and start again. To continue with the data of this node instead, stop the other nodes and set their \
         data aside, or start the node without --seeds. A seed has answered"
    )]
    Alone {
        /// The directory.
        path: PathBuf,
        /// The seed.
        source: OtherClusterError,
    },
    /// The data directory is a copy of a single node, whose cluster runs at a seed.
    #[error(
        "{path} is an old copy, from the time when its cluster was a single node; that cluster now runs at {seed}. Replace it by \
         the current directory. Or run `holdfast set-aside --data-dir {path}`, start this node again, and run \
         `holdfast remove` for its old number. Without --seeds it would serve its old data beside the cluster"
    )]
    CopyOfSingleNode {
        /// The directory.
        path: PathBuf,
        /// The seed.
        seed: String,
    },
    /// The cluster of the seeds refuses this node.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// A node that joins binds all addresses, and has no name for the others.
    #[error("the other nodes cannot reach this one at {0}; set its address in cluster.advertise")]
    NoAdvertise(SocketAddr),
    /// Only nodes of another cluster can be reached.
    #[error(
        "this directory belongs to cluster {cluster_id}, and {through} to another one; put back the directory of that \
         cluster, or run `holdfast set-aside` and start this node again"
    )]
    OtherCluster {
        /// Address of a node of the other cluster.
        through: String,
        /// Cluster id of the data directory.
        cluster_id: String,
    },
    /// The data directory is an old copy, or the cluster has continued from an old copy of another one.
    #[error("the data directory {path} is refused, because {reason}")]
    Refused {
        /// The directory.
        path: PathBuf,
        /// The cause and the way out.
        reason: String,
    },
    /// A member of a cluster was started at another address, and without seeds.
    #[error(
        "{path} belongs to node {node} of a cluster, which has the address {registered}. To move that node here, start it with \
         --seeds. To run a copy of its directory alone, first run `holdfast recover --data-dir {path}` on the copy"
    )]
    MovedWithoutSeeds {
        /// The directory.
        path: PathBuf,
        /// Number of its node.
        node: u64,
        /// The address that the cluster has stored.
        registered: String,
    },
    /// Another process runs as this node.
    #[error(
        "node {node} already runs at another address, where {through} reaches it, so this directory is a copy. To run the copy \
         alone, first run `holdfast recover` on it"
    )]
    Duplicate {
        /// Number of the node.
        node: u64,
        /// Address of the peer that has refused this process.
        through: String,
    },
    /// The certificate belongs to another node.
    #[error(
        "{path} is a certificate of the nodes [{names} ], but the number of this node is {node}; use the certificate of this node"
    )]
    Certificate {
        /// Path of the certificate.
        path: PathBuf,
        /// Nodes that it names.
        names: String,
        /// Number of this node.
        node: String,
    },
    /// The node has run alone under another number than that of its certificate.
    #[error(
        "{path} still has the data of a cluster of its own, from the time when this node ran alone as node {node}. To join the \
         seeds with the certificate {certificate}, run `holdfast set-aside --data-dir {path}` and start the node again. To let \
         the others join this node and its data instead, give it the certificate of node {node}"
    )]
    RanAlone {
        /// The data directory.
        path: PathBuf,
        /// Number of its node.
        node: u64,
        /// Path of the certificate.
        certificate: PathBuf,
    },
    /// The users or rules cannot be read.
    #[error(transparent)]
    Access(#[from] AccessFileError),
    /// The node was stopped before it served.
    #[error("stopped before the node served clients")]
    Stopped,
    /// The cluster has a new shape, which the data directory has now. This is no failure: the process has to start anew.
    #[error("the cluster has been reshaped; start this node again")]
    Reshaped,
    /// The metrics recorder cannot be installed.
    #[error("cannot install the metrics: {0}")]
    Metrics(String),
    /// A thread that the node needs has ended.
    #[error("{0}")]
    Ended(String),
    /// The data directory has layout 1, and cannot be converted.
    #[error("cannot convert the data directory")]
    Convert(#[from] crate::layout_1::ConvertError),
    /// The data directory is a backup or was recovered, and cannot be prepared for its first start.
    #[error("cannot prepare the data directory for its first start")]
    Restore(#[from] crate::recover::RecoverError),
    /// The hub, or a disk call of the start, has made no progress for this long.
    #[error("the node has been stalled for {} s (storage.stall_timeout); check the disk of its data directory", .0.as_secs())]
    Stalled(Duration),
    /// The node has stopped and synced its data, but these threads still run. The caller ends the process without its exit handlers.
    #[error("the node has stopped without waiting for threads that do not end: {0}")]
    ThreadsLeft(String),
    /// A thread ended by a panic.
    #[error("the thread {0} panicked")]
    Panicked(&'static str),
}

/// A running node.
pub struct Node {
    http: SocketAddr,
    cluster: SocketAddr,
    /// Keeps the port in use, so that a second node cannot start with it.
    _socket: Option<UdpSocket>,
    /// Commands find the key among the open files of this process.
    _operator_key: std::fs::File,
    hub: Arc<Mailbox<Request>>,
    workers: Vec<Arc<Mailbox<Event>>>,
    listeners: listeners::Open,
    http_server: admin::HttpServer,
    threads: Threads,
    access: AccessThreads,
    file_watch: FileWatch,
    integrations: IntegrationThread,
    kafka: KafkaService,
    stop: Arc<AtomicBool>,
    grace: Duration,
    /// The watchdog runs while this exists.
    _watchdog: std::sync::mpsc::Sender<()>,
}

impl Node {
    /// Starts a node and returns when it serves. In a cluster of several nodes they first have to found the cluster
    /// and grant a boot epoch. `failed` is called from another thread if the node fails later. Setting `stopping`
    /// ends the wait.
    ///
    /// # Errors
    /// [`NodeError`] if the data directory or an address cannot be used, or the other nodes refuse this one. Threads
    /// may still run, so the caller ends the process.
    pub fn start(config: &Config, failed: Failed, stopping: &AtomicBool) -> Result<Self, NodeError> {
        housekeeping::set_speed(config.housekeeping_speed);
        let shares = descriptors::share(config.workers)?;
        let mut config = config.clone();
        let clients = config.mqtt.connections_max.unwrap_or(usize::MAX).min(shares.clients());
        if config.mqtt.connections_max.replace(clients) > Some(clients) {
            tracing::warn!("the open file limit is too low for mqtt.connections_max; raise it (ulimit -n)");
        }
        let node = Self::start_threads(&config, failed, stopping, shares, ThreadHooks::default())?;
        tracing::info!("up to {clients} clients can connect to this node (mqtt.connections_max, ulimit -n)");
        Ok(node)
    }

    /// As [`Node::start`], for a benchmark whose connections are in memory.
    pub fn start_with(config: &Config, failed: Failed, hooks: ThreadHooks) -> Result<Self, NodeError> {
        Self::start_threads(
            config,
            failed,
            &AtomicBool::new(false),
            descriptors::share(config.workers)?,
            hooks,
        )
    }

    fn start_threads(
        config: &Config,
        failed: Failed,
        stopping: &AtomicBool,
        shares: descriptors::DescriptorShares,
        hooks: ThreadHooks,
    ) -> Result<Self, NodeError> {
        // The addresses come first, so that a port in use changes nothing on the disk.
        let hosts = Hosts::new(&config.http.hosts, config.cluster.hosts());
        let Ports { mqtt: mut reserved, http, cluster: socket } = Ports::bind(config, &hosts, stopping)?;
        let cluster = socket.local_addr().unwrap_or(config.listeners.cluster);
        let (inbox, history) = (Arc::new(Mailbox::blocking()), Arc::new(Mailbox::blocking()));
        let (operator_key, backup) = (Arc::new(OnceLock::new()), Arc::new(OnceLock::new()));
        let integrations = integrations::setup(config, http.local_addr().into_iter().chain([cluster]));
        let setup = ApiState {
            broker: broker(Arc::clone(&inbox), Arc::clone(&history)),
            metrics: install_metrics(config)?,
            answer_max: ANSWER_MAX,
            node: reserved.node.clone(),
            hosts,
            connections_max: shares.http,
            tls: reserved.http.clone().map(|tls| -> CurrentTls { Box::new(move || tls.server()) }),
            access: http_access(config, &operator_key)?,
            backup: Arc::clone(&backup),
            monitor: admin::Monitor::new(config).with_commit(crate::version::commit()),
            live: LiveReaders::default(),
            integrations: Arc::clone(&integrations),
            removals: holdfast_node_admin::Removals::default(),
        };
        let starting = StartWatchdog::start(config, &setup.monitor.stall, &failed)?;
        let other_clusters = setup.monitor.other_clusters.clone();
        // Opened first: operators may ask why there is no cluster yet.
        let admin = admin::open(http, setup).map_err(NodeError::Thread)?;
        let config = &disk_size::fit(config);
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::off_by(config.pretence.clock_ms));
        let held = socket.try_clone().ok();
        let formation = FormationContext { config, clock: &clock, inbox: &inbox, stopping, other_clusters };
        let membership = formation.join_or_found(socket, seed())?;
        let _socket = held.filter(|_| membership.link.is_none());
        let mut foreign_check = ForeignClusterCheck::new(&membership, config, &clock);
        let channels =
            NodeChannels::new(config, clock, (inbox, history), Arc::clone(&reserved.transports), hooks);
        let files = AccessFiles::read(config)?;
        let access = files.parse(config)?;
        let resources = Resources { seed: seed(), store_files: shares.store_files, access, backup };
        reserved.describe(config, &membership.advertised, admin.address());
        let mut opened = channels.open(config, membership, resources)?;
        opened.shared.ticket_keys.get_or_init(|| Arc::clone(&reserved.ticket_keys));
        // The directory is locked now, so this is not the key of another process.
        let _operator_key = issue_operator_key(config, &operator_key)?;
        let rate = AcceptRate { shared: Arc::clone(&opened.shared), clock: Arc::clone(&channels.clock) };
        let file_watch = FileWatch::start(config, &opened)?;
        let access = AccessThreads::start(config, &files, &channels, &opened.shared)?;
        let integrations =
            IntegrationThread::start(config, integrations, &channels, &opened.shared, &failed)?;
        let kafka =
            KafkaService::start(config, reserved.kafka(config), &channels, &mut opened, &access.verifiers)?;
        let _watchdog = Watchdog::new(config, &channels, &opened, starting, &failed).start(&admin)?;
        let threads = channels.spawn(config, opened, &access.verifiers, &failed)?;
        let threads = channels.wait_until_serving(threads, stopping, &mut foreign_check)?;
        integrations.load_files();
        let listeners = reserved.open(config, &channels, &shares.mqtt_sockets(), &rate)?;
        Ok(Self {
            http: admin.address(),
            cluster,
            _socket,
            _operator_key,
            hub: channels.inbox,
            workers: channels.workers,
            listeners,
            http_server: admin,
            threads,
            integrations,
            kafka,
            access,
            file_watch,
            stop: channels.stop,
            grace: config.shutdown_grace,
            _watchdog,
        })
    }

    /// Addresses of the listeners of this kind.
    pub fn mqtt(&self, kind: ListenerKind) -> Vec<SocketAddr> {
        self.listeners.addresses(kind)
    }

    /// Address of the HTTP server.
    pub fn http(&self) -> SocketAddr {
        self.http
    }

    /// Address of the cluster link.
    pub fn cluster(&self) -> SocketAddr {
        self.cluster
    }

    /// Checks at once whether the files of users, rules, integrations and the listeners' certificates have changed.
    pub fn check_access_files(&self) {
        self.access.check_files();
        self.integrations.check_files();
        self.file_watch.check_now();
        self.listeners.check_certificates();
    }

    /// Stops the node: it accepts no more connections, hands its leaders over, disconnects its clients, and syncs everything.
    ///
    /// # Errors
    /// [`NodeError`] of a thread that has failed, or that does not end.
    pub fn stop(mut self) -> Result<(), NodeError> {
        let grace = self.grace.saturating_sub(self.leave_balancers());
        let mut stop = ThreadStop::new(Arc::clone(&self.threads.shared));
        stop.join_all(self.listeners.close());
        stop.join_all(self.kafka.detach());
        stop.join_all([self.integrations.finish()]);
        let mut left = grace.saturating_sub(hand_over(&self.hub, grace));
        for worker in &self.workers {
            worker.send_one(Event::Stop);
        }
        let waited = std::time::Duration::from_millis(10);
        while self.threads.workers.iter().any(|worker| !worker.is_finished()) && !left.is_zero() {
            std::thread::park_timeout(waited);
            left = left.saturating_sub(waited);
        }
        self.hub.send_one(Request::Stop);
        self.stop.store(true, Ordering::Release);
        stop.join_all(self.access.finish());
        self.threads.join(&mut stop)?;
        if let Some(ended) = stop.join(self.http_server.begin_close()) {
            ended.map_err(|_| NodeError::Panicked("admin"))?.map_err(NodeError::Thread)?;
        }
        stop.finish()
    }

    /// Lets `/readyz` fail, and serves on until the load balancers have noticed. Returns the time that this took.
    fn leave_balancers(&self) -> Duration {
        if !self.http_server.has_balancers() {
            return Duration::ZERO;
        }
        tracing::info!("waiting until the load balancers have seen that this node is not ready");
        self.hub.send_one(Request::Query(Query::HandOver { reply: tokio::sync::oneshot::channel().0 }));
        // With the default settings of both, this is just enough for HAProxy.
        let (began, time_max) = (Instant::now(), self.grace * 2 / 3);
        while self.http_server.has_balancers() && began.elapsed() < time_max {
            std::thread::park_timeout(Duration::from_millis(20));
        }
        began.elapsed()
    }

    /// Closes the listeners, and ends the threads that use the store, after one of them has failed. A process that ends while the
    /// store is open may be ended by a signal, and not with its exit code. A thread that waits for the disk is left alone.
    pub fn close_store(mut self) {
        let kafka = self.kafka.detach();
        let listeners = self.listeners.close();
        self.stop.store(true, Ordering::Release);
        let threads = &self.threads;
        let is_closed = || {
            threads.hub.is_finished()
                && threads.catchup.is_finished()
                && threads.history.is_finished()
                && kafka.iter().chain(&listeners).all(|thread| thread.is_finished())
        };
        let end = Instant::now() + CLOSE_MAX;
        while !is_closed() && Instant::now() < end {
            std::thread::park_timeout(std::time::Duration::from_millis(5));
        }
    }
}

/// Waits until other nodes lead all groups that they can, and returns the time that this took. The workers must still run, because
/// they dispatch the shared subscriptions until then.
fn hand_over(hub: &Mailbox<Request>, grace: Duration) -> Duration {
    let began = Instant::now();
    let (reply, answer) = std::sync::mpsc::channel();
    hub.send_one(Request::HandOverBeforeStop(reply));
    // The other half is for the clients.
    let time_max = HAND_OVER_MAX.min(grace / 2);
    if answer.recv_timeout(time_max).is_err() && !time_max.is_zero() {
        tracing::warn!(
            "the hand-over is not complete after {time_max:?}; the stop continues, and may drop QoS 0 messages"
        );
    }
    began.elapsed()
}

/// The settings about who may use the HTTP server.
///
/// # Errors
/// [`NodeError`] if the file with the first password cannot be read.
pub fn http_access(
    config: &Config,
    operator_key: &Arc<OnceLock<SecretDigest>>,
) -> Result<HttpAccess, NodeError> {
    Ok(HttpAccess {
        open_metrics: config.allow_anonymous,
        plain_login: config.http.plain_login,
        try_provider: Some(holdfast_node_authentication::try_provider),
        operator_key: Arc::clone(operator_key),
        first_password: access::first_password(config)?,
        passwords: PasswordHasher::default(),
    })
}

/// Writes a new operator key, and gives its digest to the API. The returned file has to stay open.
fn issue_operator_key(config: &Config, digest: &OnceLock<SecretDigest>) -> Result<std::fs::File, NodeError> {
    let key = write_operator_key(&config.data_dir).map_err(NodeError::OperatorKey)?;
    let _ = digest.set(key.digest);
    Ok(key.file)
}

fn install_metrics(config: &Config) -> Result<Option<Metrics>, NodeError> {
    config.metrics.then(Metrics::install).transpose().map_err(|error| NodeError::Metrics(error.to_string()))
}

/// The broker for the HTTP server: its hub, and the thread that reads the history.
pub fn broker(hub: Arc<Mailbox<Request>>, history: Arc<Mailbox<HistoryRequest>>) -> BrokerHandle {
    BrokerHandle {
        send: Box::new(move |query| hub.send_one(Request::Query(query))),
        read: Box::new(move |request| history.send_one(request)),
    }
}

/// Random seed of the log engine.
fn seed() -> u64 {
    use std::hash::{BuildHasher, Hasher};
    std::collections::hash_map::RandomState::new().build_hasher().finish()
}
