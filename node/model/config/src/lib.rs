//! Settings of a node. Flags override the environment, which overrides the file, which overrides the defaults.
//!
//! Every setting is a row of [`KEYS`]. No other module reads the environment or the settings file. All mistakes are
//! reported at once, each with its origin.

use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_node_access::{AnonymousClients, ListenerRules};
use holdfast_node_base::events::EventKinds;
use holdfast_node_base::fault::{Fault, Pretence};
use holdfast_node_base::limits::Limits;
use holdfast_node_base::networks::Networks;
use holdfast_node_base::refused_3x::Refused3x;
use holdfast_node_base::strategy::SharedStrategies;
use holdfast_node_base::topic::RoutingRules;

mod check;
mod description;
mod layers;
mod memory;
pub mod control_group;
mod disk;
mod file;
pub mod toml_text;
mod variables;
mod suggestion;
mod key;
mod mistake;
mod value;
mod schedule;
pub mod oidc;

pub use description::{ListenerDescription, NodeDescription, Setting, Source};
pub use disk::DiskSizing;
pub use key::{KEYS, Key};
pub use memory::{MemorySettings, StorageMemory, memory_limit};
pub use mistake::{Mistake, Mistakes, Origin};
pub use schedule::Schedule;
pub use value::Kind;

#[cfg(test)]
mod tests;

/// Sources of settings, the one with the lowest priority last. They are plain data, so that tests need no process of
/// their own.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Sources {
    /// Flags: name (`--mqtt`) and value.
    pub flags: Vec<(&'static str, String)>,
    /// Variables of the environment that start with `HOLDFAST_`: name and value. See [`Sources::with_environment`].
    pub environment: Vec<(String, String)>,
    /// A TOML file.
    pub file: Option<PathBuf>,
}

impl Sources {
    /// Adds the environment of this process.
    #[must_use]
    pub fn with_environment(mut self) -> Self {
        let ours = std::env::vars_os().filter_map(|(name, value)| {
            let name = name.into_string().ok().filter(|name| variables::without_prefix(name).is_some())?;
            Some((name, value.to_string_lossy().into_owned()))
        });
        self.environment.extend(ours);
        self
    }
}

/// All settings of a node, checked. [`KEYS`] and docs/reference/configuration.md describe their units, ranges and costs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// `node_id`; `None`: chosen at founding.
    pub node_id: Option<NonZeroU64>,
    /// `data_dir`: directory for all data.
    pub data_dir: PathBuf,
    /// `listeners`: addresses to bind; port 0 takes a free port.
    pub listeners: Listeners,
    /// `http`: the admin API.
    pub http: Http,
    /// `cluster`: the other nodes.
    pub cluster: Cluster,
    /// `partitions`: used when the cluster is founded.
    pub partitions: u32,
    /// `session_groups`: used when the cluster is founded.
    pub session_groups: u32,
    /// `routing_rules`: used when the cluster is founded.
    pub routing_rules: RoutingRules,
    /// `mqtt.shared_strategy` and `mqtt.shared_strategies`.
    pub shared_strategies: SharedStrategies,
    /// `replicas`: limited by the number of nodes.
    pub replicas: u32,
    /// Whether clients without a user name may connect: `allow_anonymous`, or as long as no access control is
    /// configured.
    pub allow_anonymous: bool,
    /// `access`: users and rules.
    pub access: Access,
    /// `integrations`: their files, and the addresses that they may call.
    pub integrations: IntegrationsConfig,
    /// `limits`, `mqtt.sessions_max` and the limits of `listener`. They apply until the cluster stores others.
    pub limits: Limits,
    /// `workers`: threads that serve clients, at least one.
    pub workers: usize,
    /// `memory_max`: memory that the process may use. Unit: bytes.
    pub memory_max: u64,
    /// The sizes that are set, and so do not follow it.
    pub memory_settings: MemorySettings,
    /// `log.format`.
    pub log_format: LogFormat,
    /// `shutdown.grace`: time for a graceful stop.
    pub shutdown_grace: Duration,
    /// `mqtt`: limits for clients.
    pub mqtt: Mqtt,
    /// `events.publish`: lifecycle events for subscribers.
    pub events: EventKinds,
    /// `retention`: limits for stored messages.
    pub retention: Retention,
    /// `storage`: the disk.
    pub storage: Storage,
    /// `metrics.enabled`: whether `/metrics` is served.
    pub metrics: bool,
    /// `backup.schedule`: when a job makes backups. `None`: none are expected.
    pub backup_schedule: Option<Schedule>,
    /// Injected fault; only in builds with debug assertions.
    pub fault: Option<Fault>,
    /// Simulated differences to other nodes; only in builds with debug assertions.
    pub pretence: Pretence,
    /// Test mode: the node serves as if it had a replica of the meta group only.
    pub ignore_local_replicas: bool,
    /// Test mode: divisor of the periods of housekeeping. It is 1 in builds without debug assertions.
    pub housekeeping_speed: std::num::NonZeroU32,
    /// Test mode: the seed of tiny sizes for the index and the store. It is `None` in builds without debug assertions.
    pub tiny_sizes: Option<u64>,
    /// Value and source of each setting, for the admin API.
    pub settings: Vec<Setting>,
    /// Warnings for the log at start.
    pub warnings: Vec<String>,
    /// The sources from which these settings were read.
    pub sources: Sources,
}

/// `http`: the admin API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Http {
    /// `hosts`: names under which browsers and programs reach it.
    pub hosts: Vec<String>,
    /// `tls`: the certificates of `[tls]`, if it uses TLS.
    pub tls: Option<ListenerTls>,
    /// `plain_login`: passwords are accepted over plain HTTP also from other machines.
    pub plain_login: bool,
    /// `tls.ca`: the authorities of the listeners' certificates, which it offers for download.
    pub ca: Option<PathBuf>,
    /// `oidc.*`: single sign-on.
    pub oidc: Option<oidc::Oidc>,
}

/// Name of the listener for MQTT on the HTTP port, in limits and metrics.
pub const HTTP_LISTENER: &str = "http";

/// Addresses on which this node listens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listeners {
    /// Listeners for MQTT clients, at least one: first those of `listeners`, then those of `listener`.
    pub mqtt: Vec<Listener>,
    /// Admin API, metrics and health.
    pub http: SocketAddr,
    /// Cluster link.
    pub cluster: SocketAddr,
}

/// A listener for MQTT clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listener {
    /// Name in settings and in the log.
    pub name: String,
    /// Protocol.
    pub kind: ListenerKind,
    /// Address to bind. With `socket` it is the address of all its clients: 127.0.0.1:0.
    pub address: SocketAddr,
    /// A Unix socket to bind instead.
    pub socket: Option<PathBuf>,
    /// The only path of its WebSocket; `None`: any.
    pub path: Option<String>,
    /// Its own rules of access.
    pub access: ListenerRules,
    /// Certificates, for the kinds that need some.
    pub tls: Option<ListenerTls>,
    /// Load balancers. If there are any, only they may connect, and each connection begins with a PROXY header.
    pub proxy_from: Networks,
    /// Proxies whose `X-Forwarded-For` header is trusted.
    pub forwarded_from: Networks,
    /// Sites whose web pages may connect, besides the node's own host.
    pub origins: Vec<String>,
    /// Whether `origins` is set. Then it binds programs too, and no password replaces it.
    pub has_origins: bool,
    /// Longest head of the request for a WebSocket. `None`: the default.
    pub header_bytes_max: Option<usize>,
    /// Maximum number of connected clients; `None`: no limit for this listener.
    pub connections_max: Option<usize>,
    /// The host that a Kafka listener names to its clients, and the port if it is another one.
    pub advertise: Option<(String, Option<u16>)>,
}

/// `listener.NAME.kind`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListenerKind {
    /// MQTT over TCP.
    Mqtt,
    /// MQTT over TLS.
    Mqtts,
    /// MQTT over WebSocket.
    Ws,
    /// MQTT over WebSocket over TLS.
    Wss,
    /// The Kafka protocol, for consumers.
    Kafka,
    /// The same over TLS.
    Kafkas,
}

/// Certificates of a listener: files in PEM or DER.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenerTls {
    /// Certificates of the server, each with its private key.
    pub pairs: Vec<(PathBuf, PathBuf)>,
    /// Rules for certificates of clients.
    pub clients: ClientCertificates,
    /// Largest record that is sent, in bytes; `None`: what TLS allows, or what the client asks for.
    pub record_bytes_max: Option<usize>,
    /// Whether TLS 1.2 is refused.
    pub requires_tls_1_3: bool,
}

/// `listener.NAME.client_certificate`. `ca` is a file with the authorities that issue certificates of clients, `crl`
/// one with their revocation lists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClientCertificates {
    /// Clients are not asked for a certificate.
    None,
    /// Clients may have a certificate, which must be valid.
    Optional {
        /// Trusted authorities.
        ca: PathBuf,
        /// Revocation lists.
        crl: Option<PathBuf>,
    },
    /// Clients must have a valid certificate.
    Required {
        /// Trusted authorities.
        ca: PathBuf,
        /// Revocation lists.
        crl: Option<PathBuf>,
    },
}

/// `cluster`: addresses, certificates and timing of the connections between nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cluster {
    /// `HOST:PORT` of the founding nodes; empty for a single node.
    pub seeds: Vec<String>,
    /// `HOST:PORT` under which the other nodes reach this one; `None`: its address among the seeds, or the bound one.
    pub advertise: Option<String>,
    /// Certificates of the cluster link; `None`: it has a link key, or all addresses are loopback addresses.
    pub tls: Option<ClusterTls>,
    /// File with the link keys, which replace `tls`.
    pub link_key_file: Option<PathBuf>,
    /// Duration of one Raft tick.
    pub tick: Duration,
    /// Interval between two heartbeats of a leader.
    pub heartbeat: Duration,
    /// Minimum time without a leader before an election.
    pub election_timeout_min: Duration,
    /// Maximum time without a leader before an election.
    pub election_timeout_max: Duration,
    /// Time without contact after which a node no longer counts as alive.
    pub lease: Duration,
    /// Name of the nodes that may fail together with this one.
    pub zone: Option<String>,
    /// Time after which the replicas of a dead node are rebuilt on others.
    pub replace_after: Duration,
    /// Bytes per second that this node sends to new replicas, at most.
    pub move_rate: u64,
}

/// `cluster.tls`: files in PEM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterTls {
    /// Certificates of trusted authorities.
    pub ca: PathBuf,
    /// Certificate of this node.
    pub cert: PathBuf,
    /// Private key of the certificate.
    pub key: PathBuf,
}

impl Cluster {
    /// Hosts of the founding nodes, and the one under which the other nodes reach this one.
    pub fn hosts(&self) -> impl Iterator<Item = String> {
        let addresses = self.seeds.iter().chain(&self.advertise);
        addresses.filter_map(|address| Some(address.rsplit_once(':')?.0.to_owned()))
    }

    /// Ticks between two heartbeats, and ticks without a leader before an election; rounded up.
    pub fn ticks(&self) -> (u32, RangeInclusive<u32>) {
        let ticks = |time: Duration| {
            u32::try_from(time.as_millis().div_ceil(self.tick.as_millis())).expect("KEYS keeps it small")
        };
        (ticks(self.heartbeat), ticks(self.election_timeout_min)..=ticks(self.election_timeout_max))
    }
}

/// `access`: users and rules.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Access {
    /// Users and hashes of their passwords.
    pub password_file: Option<PathBuf>,
    /// Rules for topics.
    pub acl_file: Option<PathBuf>,
    /// The clients without roles that may replay: names of users, or `*` for all.
    pub replay_users: Vec<String>,
    /// Password of the administrator `admin`, who is created if the cluster has no administrator.
    pub admin_password_file: Option<PathBuf>,
    /// Files with secrets of authentication providers.
    pub secrets_dir: Option<PathBuf>,
    /// Key that encrypts the secrets in settings of integrations. All nodes have the same.
    pub key_file: Option<PathBuf>,
    /// `partial`: whether a subscription is granted if only some of its topics are allowed. Its messages are filtered
    /// then.
    pub grant_parts: bool,
    /// `allow_anonymous`: which clients connect without authentication.
    pub anonymous: AnonymousClients,
    /// What happens to a client before MQTT 5.0 whose message is refused.
    pub refused_3x: Refused3x,
}

impl Access {}

/// `integrations`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IntegrationsConfig {
    /// One TOML file for each integration.
    pub dir: Option<PathBuf>,
    /// Internal addresses that may be called.
    pub targets_allowed: Networks,
    /// Addresses that are never called.
    pub targets_denied: Networks,
}

/// `log.format`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// Lines for people.
    Human,
    /// One JSON object a line.
    Json,
}

/// `mqtt`: limits for one client, unless they are for a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mqtt {
    /// Maximum size of a packet, in bytes.
    pub packet_bytes_max: u32,
    /// Maximum size of a CONNECT, in bytes.
    pub connect_bytes_max: u32,
    /// Maximum time from the open socket to a complete CONNECT.
    pub connect_timeout: Duration,
    /// Receive Maximum that is sent to clients: limit for their unacknowledged QoS 1 and 2 messages.
    pub receive_maximum: u16,
    /// Whether a client that exceeds it is disconnected. Otherwise it is read more slowly.
    pub receive_maximum_strict: bool,
    /// Topic Alias Maximum that is sent to clients.
    pub topic_alias_max: u16,
    /// Topic Aliases that the broker sets for one connection at most.
    pub topic_alias_out_max: u16,
    /// Maximum Keep Alive, in seconds. It replaces a longer one, or none.
    pub keep_alive_max: u16,
    /// Time without data after which the kernel sends keep-alive probes; `None`: never.
    pub tcp_keep_alive: Option<Duration>,
    /// Maximum Session Expiry Interval.
    pub session_expiry_max: Duration,
    /// Maximum number of unacknowledged QoS 1 and 2 messages to one client, even if its Receive Maximum is higher.
    pub inflight_max: u16,
    /// Stands in for the Receive Maximum of a client that states none; 0: its window adapts.
    pub inflight_default: u16,
    /// Maximum number of unfinished messages of one shared subscription at one member.
    pub shared_inflight_max: u16,
    /// Whether that is given. If not, the window of a quick member grows beyond it.
    pub is_shared_inflight_max_set: bool,
    /// Whether the subscriptions at QoS 0 of a durable session get the messages that were published while it was offline.
    pub queue_qos0_subscriptions: bool,
    /// Maximum length of a client id, in bytes.
    pub client_id_bytes_max: usize,
    /// Maximum number of levels of a topic or filter.
    pub topic_levels_max: usize,
    /// Whether new topics, filters and properties may contain control characters and noncharacters.
    pub allow_control_characters: bool,
    /// Maximum number of bytes that wait for the socket of a client. Beyond it, QoS 0 messages are queued, and others
    /// stay in the log.
    pub outgoing_bytes_max: usize,
    /// Whether they are queued at all: only while `outgoing_bytes_max` is unset.
    pub queues_qos0: bool,
    /// Bytes of the node for those queues, and for large messages that wait for their sockets.
    pub outgoing_node_bytes: usize,
    /// Bytes of the node for unfinished large packets.
    pub incoming_node_bytes: usize,
    /// Maximum number of subscriptions of a session.
    pub subscriptions_max: usize,
    /// Maximum number of filters in one SUBSCRIBE that are granted.
    pub subscribe_filters_max: usize,
    /// Maximum number of connections of a node; `None`: as many as there are file descriptors.
    pub connections_max: Option<usize>,
    /// Whether retained messages are supported.
    pub retained_available: bool,
    /// Whether Sparkplug births are retained below `$sparkplug/certificates/`.
    pub sparkplug_aware: bool,
    /// Whether `$delayed/SECONDS/TOPIC` delays a message.
    pub delayed_publish: bool,
    /// Whether a client may publish to `$SYS/broker/connection/ID/state` with its own id.
    pub bridge_states: bool,
    /// Messages of clients with a larger payload are dropped. Unit: bytes.
    pub payload_bytes_max: usize,
    /// Whether clients may ask for earlier messages.
    pub replay: bool,
    /// Interval between two publications of the `$SYS` topics; zero: they are not served.
    pub sys_interval: Duration,
}

/// `retention`: limits after which messages are deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Retention {
    /// Age after which a message is deleted, unless a durable session needs it.
    pub age: Duration,
    /// Size of all partitions, in bytes, above which the largest ones lose their oldest messages, unless a durable session
    /// needs them. `None`: a tenth of the disk.
    pub node_bytes: Option<u64>,
    /// Size of a partition, in bytes, above which its oldest messages are deleted, unless a durable session needs them.
    /// `u64::MAX`: no limit.
    pub bytes: u64,
    /// Size of a partition, in bytes, above which its oldest messages are deleted in any case. Sessions that needed
    /// them count a gap. `u64::MAX`: no limit.
    pub hard_bytes: u64,
    /// Whether offline sessions lose their oldest messages before the disk is full (`retention.when_full`).
    pub drops_oldest: bool,
}

/// `storage`: the disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Storage {
    /// Maximum size of the data directory, in bytes; `None`: no limit.
    pub bytes_max: Option<u64>,
    /// Free space of the file system, in bytes, below which new messages are refused with 0x97. If the setting is unset, a node
    /// lowers it on a small disk.
    pub reserve_bytes: u64,
    /// Share of the space that the store can get above which the node gets no replica, in percent.
    pub low_percent: u64,
    /// Memory of the store and its caches.
    pub memory: StorageMemory,
    /// Memory of the index of retained messages from which on new topics are refused, in bytes.
    pub retained_index_bytes: u64,
    /// Time for which a message stays in the tail cache.
    pub tail_cache_age: Duration,
    /// Time for which publishes wait for others to share their sync; zero: they do not.
    pub commit_interval: Duration,
    /// Whether `storage.commit_interval` is given. If not, messages wait for that time only beside a fleet.
    pub is_commit_interval_set: bool,
    /// Bytes that a flush of the log gives the disk at once.
    pub flush_step_bytes: u64,
    /// Time without progress of the hub after which the process ends.
    pub stall_timeout: Duration,
    /// Whether writes are synced before they are acknowledged.
    pub fsync: Fsync,
    /// What the settings leave to the disk.
    pub disk: DiskSizing,
}

impl Storage {
    /// Lowers the sizes that are unset to what a disk allows. `disk_bytes`: the stored and the free bytes together.
    pub fn fit_to_disk(&mut self, disk_bytes: u64) {
        self.disk.file_bytes = disk::file_bytes(disk_bytes, self.bytes_max);
        let Some(file_bytes) = self.disk.file_bytes else { return };
        let file_bytes = usize::try_from(file_bytes).unwrap_or(usize::MAX);
        self.memory.state_flush = self.memory.state_flush.min(file_bytes);
        if !self.disk.is_memtable_set {
            self.memory.memtable = self.memory.memtable.min(file_bytes);
        }
        if !self.disk.is_reserve_set {
            self.reserve_bytes =
                self.reserve_bytes.min(disk::reserve_bytes(disk_bytes, self.reserve_bytes_needed()));
        }
    }

    /// Bytes that the store may still need when it has to stop growing: for a memtable that is flushed, and for the next
    /// write-ahead log, which is preallocated a tenth larger than a memtable.
    pub fn reserve_bytes_needed(&self) -> u64 {
        self.memory.memtable as u64 / 2 * 5
    }
}

/// `storage.fsync`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fsync {
    /// Messages are acknowledged after they are on the disk.
    Always,
    /// Writes are not synced: after a power failure, acknowledged messages can be lost.
    UnsafeNone,
}

impl Config {
    /// Changes `memory_max` and the sizes that follow it. The buffers of RocksDB stay: they are open, and the reserve of the disk fits them.
    pub fn set_memory_max(&mut self, memory_max: u64) {
        let settings = self.memory_settings;
        self.memory_max = memory_max;
        self.mqtt.outgoing_node_bytes = settings.outgoing_node_bytes(memory_max);
        self.mqtt.incoming_node_bytes = settings.incoming_node_bytes(memory_max);
        self.storage.retained_index_bytes = settings.retained_index_bytes(memory_max);
        let StorageMemory { tail_cache, worker_tail, retained_cache, .. } =
            settings.storage(memory_max, self.workers);
        self.storage.memory =
            StorageMemory { tail_cache, worker_tail, retained_cache, ..self.storage.memory };
    }

    /// Combines all sources, and checks the settings.
    pub fn load(sources: &Sources) -> Result<Self, Mistakes> {
        let (config, mistakes) = Self::load_with_mistakes(sources);
        mistakes.or(config)
    }

    /// Also returns the settings if there are mistakes, so that the caller can check the files that they name. An invalid
    /// value is left out. No node may start with such settings.
    pub fn load_with_mistakes(sources: &Sources) -> (Option<Self>, Mistakes) {
        let mut mistakes = Mistakes::default();
        let layers = layers::read(sources, &mut mistakes);
        (check::finish(&layers, sources, &mut mistakes), mistakes)
    }

    /// Whether the settings admit no client by themselves, so that the cluster must store a user or a provider.
    pub fn needs_stored_users(&self) -> bool {
        let has_listener_access =
            self.listeners.mqtt.iter().any(|listener| listener.access.anonymous.is_some());
        !self.allow_anonymous && self.access.password_file.is_none() && !has_listener_access
    }

    /// Checks a settings file like `start --config`, but without flags and environment.
    pub fn check_file(path: &Path) -> Result<Self, Mistakes> {
        Self::load(&Sources { file: Some(path.into()), ..Sources::default() })
    }
}

/// Describes all settings with default and range, for `--help`.
pub fn describe_keys() -> String {
    let mut text = String::from(
        "Settings (key, default, range). As an environment variable, mqtt.replay is HOLDFAST_MQTT_REPLAY:\n",
    );
    for key in KEYS {
        let default = if key.default.is_empty() { "unset" } else { key.default };
        text.push_str(&format!("  {:<30} {:<16} {}\n", key.name, default, key.kind));
    }
    text
}
