//! Listeners for MQTT and Kafka clients. Addresses are bound and certificates loaded first; clients are accepted when the node
//! serves.

use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use holdfast_node_access::hosts::Hosts;
use holdfast_node_admin::{LocalNode, LocalNodeCell};
use holdfast_node_channel::Request;
use holdfast_node_channel::kafka::{Endpoint, KafkaRequest};
use holdfast_node_channel::sockets::Sockets;
use holdfast_node_channel::ticket_keys::TicketKeys;
use holdfast_node_config::{
    ClientCertificates, Config, HTTP_LISTENER, Listener, ListenerDescription, ListenerKind, ListenerTls,
    NodeDescription,
};
use holdfast_node_kafka::ListenerConfig;
use holdfast_node_transport::{PATH, Tickets, TlsConfig, TransportConfig, WebSocketRules};
use socket2::{Domain, Socket, TcpKeepalive, Type};

use super::NodeError;
use super::access::warn_if_no_client_can_connect;
use super::file_check::all_mistakes;
use super::threads::NodeChannels;
use crate::listener::{self, AcceptRate, Certificates, MqttListener, Rules, Watcher};

/// Maximum number of connections that the kernel queues until they are accepted. The kernel has a limit of its own.
const BACKLOG: i32 = 4_096;
/// Number of unanswered TCP keep-alive probes after which a connection is closed. They are a quarter of the keep-alive
/// time apart.
const KEEP_ALIVE_PROBES: u32 = 4;

/// Listeners whose addresses are bound.
pub(super) struct Reserved {
    sockets: Vec<Socket>,
    certificates: Vec<(String, Certificates)>,
    /// Layers of each listener, by its number. Those for the HTTP port follow the configured ones.
    pub(super) transports: Arc<[TransportConfig]>,
    /// TLS of the HTTP server, if it uses TLS.
    pub(super) http: Option<Arc<TlsConfig>>,
    /// The keys of the session tickets of all listeners.
    pub(super) ticket_keys: Arc<TicketKeys>,
    /// Gets the listeners for the HTTP server when they are open.
    pub(super) node: LocalNodeCell,
    /// Its settings and listeners, from [`Reserved::describe`] on.
    description: NodeDescription,
}

/// Listeners that accept clients.
pub(super) struct Open {
    listeners: Vec<(ListenerKind, MqttListener)>,
    watcher: Option<Watcher>,
}

impl Reserved {
    /// Binds the addresses and loads the certificates. `hosts` are the names of this node.
    ///
    /// # Errors
    /// [`NodeError`] if an address is in use, or a certificate cannot be used.
    pub(super) fn new(config: &Config, hosts: &Hosts) -> Result<Self, NodeError> {
        let listeners = &config.listeners.mqtt;
        let sockets =
            listeners.iter().map(|listener| reserve(listener, listeners)).collect::<Result<_, _>>()?;
        let mut certificates = Vec::new();
        let mut transports = Vec::new();
        let ticket_keys = Arc::default();
        for listener in listeners {
            let tls = load(&listener.name, listener.tls.as_ref(), &ticket_keys, &mut certificates)?;
            let websocket = listener.kind.is_websocket().then(|| {
                Arc::new(WebSocketRules {
                    secure: listener.kind.is_secure(),
                    hosts: hosts.clone(),
                    origins: listener.origins.clone(),
                    upgrades_any_origin: !listener.has_origins,
                    path: listener.path.clone(),
                    head_bytes_max: listener.header_bytes_max,
                    forwarded_from: listener.forwarded_from.clone(),
                })
            });
            transports.push(TransportConfig {
                name: listener.name.clone(),
                proxy: !listener.proxy_from.is_empty(),
                trusts_proxy_certificate: listener.access.user_from_certificate && tls.is_none(),
                tls,
                websocket,
                clients: listener.connections_max.map(|max| Sockets::new(max, max)),
            });
        }
        let (name, websocket) = (HTTP_LISTENER.to_owned(), Some(Arc::default()));
        transports.push(TransportConfig { name, websocket, ..TransportConfig::default() });
        let http = load("http", config.http.tls.as_ref(), &ticket_keys, &mut certificates)?;
        let (node, description) = Default::default();
        Ok(Self {
            sockets,
            certificates,
            transports: transports.into(),
            http,
            ticket_keys,
            node,
            description,
        })
    }

    /// Describes the node for the admin API. Other nodes reach it at `advertised` (`HOST:PORT`).
    pub(super) fn describe(&mut self, config: &Config, advertised: &str, http: SocketAddr) {
        let host = advertised.rsplit_once(':').filter(|_| !config.cluster.seeds.is_empty());
        let scheme = if config.http.tls.is_some() { "https" } else { "http" };
        let http_url = if http.ip().is_unspecified() {
            host.map(|(host, _)| format!("{scheme}://{host}:{}/", http.port()))
        } else {
            Some(format!("{scheme}://{http}/"))
        };
        let listeners =
            config.listeners.mqtt.iter().zip(&self.sockets).filter(|(listener, _)| !listener.kind.is_kafka());
        self.description = NodeDescription {
            http_url,
            settings: config.settings.clone(),
            listeners: listeners.map(|(listener, socket)| describe(listener, socket)).collect(),
            host: host.map(|(host, _)| host.to_owned()),
            ca: config.http.ca.is_some(),
        };
    }

    /// The Kafka listeners, with the addresses that they name to their clients.
    pub(super) fn kafka(&self, config: &Config) -> Vec<ListenerConfig> {
        let all = (0..).zip(config.listeners.mqtt.iter().zip(&self.sockets));
        let listeners =
            all.filter(|(_, (listener, _))| listener.kind.is_kafka()).map(|(number, (listener, socket))| {
                let bound = describe(listener, socket).address;
                let (host, port) = listener.advertise.clone().unwrap_or((bound.ip().to_string(), None));
                let endpoint = Endpoint {
                    name: listener.name.clone(),
                    host,
                    port: port.unwrap_or(bound.port()).into(),
                    tls: listener.kind.is_secure(),
                };
                ListenerConfig { number, endpoint, connections_max: listener.connections_max }
            });
        listeners.collect()
    }

    /// Starts to accept clients. All listeners share `sockets` and `rate`.
    ///
    /// # Errors
    /// [`NodeError`] if an address is in use after all, or a thread cannot be started.
    pub(super) fn open(
        self,
        config: &Config,
        channels: &NodeChannels,
        sockets: &Arc<Sockets>,
        rate: &AcceptRate,
    ) -> Result<Open, NodeError> {
        warn_if_no_client_can_connect(config, &rate.shared);
        let (workers, mut listeners) = (&channels.workers, Vec::new());
        let endpoints = self.kafka(config).into_iter().map(|listener| listener.endpoint).collect();
        for (number, (socket, listener)) in (0..).zip(self.sockets.into_iter().zip(&config.listeners.mqtt)) {
            let rules = Rules {
                number,
                name: listener.name.clone(),
                proxy_from: listener.proxy_from.clone(),
                opening: self.transports[usize::from(number)].opening(),
                rate: rate.clone(),
            };
            let socket = listen(socket, listener, config.mqtt.tcp_keep_alive)?;
            let threads =
                if listener.kind.is_kafka() { vec![Arc::clone(&channels.kafka)] } else { workers.clone() };
            let opened = listener::open(socket, rules, threads, Arc::clone(sockets));
            listeners.push((listener.kind, opened.map_err(NodeError::Thread)?));
        }
        channels.inbox.send_one(Request::Kafka(KafkaRequest::Advertise(endpoints).into()));
        let number = u16::try_from(listeners.len()).expect("the listeners have such numbers");
        self.node.set(LocalNode {
            config: config.clone(),
            description: self.description,
            find_mistakes: all_mistakes,
            connect: listener::connect_to_worker(number, workers.to_vec(), Arc::clone(sockets), rate.clone()),
        });
        let watcher = if self.certificates.is_empty() {
            None
        } else {
            Some(listener::watch(self.certificates, &rate.shared).map_err(NodeError::Thread)?)
        };
        Ok(Open { listeners, watcher })
    }
}

impl Open {
    /// Addresses of the listeners of a kind, in the order of the configuration.
    pub(super) fn addresses(&self, kind: ListenerKind) -> Vec<SocketAddr> {
        self.listeners
            .iter()
            .filter(|(own, _)| *own == kind)
            .filter_map(|(_, listener)| listener.address())
            .collect()
    }

    /// Checks the files of the certificates at once.
    pub(super) fn check_certificates(&self) {
        self.watcher.iter().for_each(Watcher::wake);
    }

    /// Stops accepting clients. Returns the threads, which end soon.
    pub(super) fn close(self) -> Vec<JoinHandle<()>> {
        let listeners = self.listeners.into_iter().map(|(_, listener)| listener.close());
        listeners.chain(self.watcher.map(listener::Watcher::close)).collect()
    }
}

fn describe(listener: &Listener, socket: &Socket) -> ListenerDescription {
    let address = socket.local_addr().ok().and_then(|bound| bound.as_socket()).unwrap_or(listener.address);
    let client_certificate = match listener.tls.as_ref().map(|tls| &tls.clients) {
        None | Some(ClientCertificates::None) => "none",
        Some(ClientCertificates::Optional { .. }) => "optional",
        Some(ClientCertificates::Required { .. }) => "required",
    };
    let certificate = listener.tls.as_ref().and_then(listener::summarize_certificate).unwrap_or_default();
    ListenerDescription {
        name: listener.name.clone(),
        kind: listener.kind.name().to_owned(),
        address,
        port: address.port(),
        path: listener.kind.is_websocket().then(|| listener.path.as_deref().unwrap_or(PATH).to_owned()),
        socket: listener.socket.as_ref().map(|path| path.display().to_string()),
        client_certificate: client_certificate.to_owned(),
        proxy: !listener.proxy_from.is_empty(),
        certificate_name: certificate.name,
        own_ca: certificate.has_own_ca,
    }
}

/// What is wrong with the certificates of the listeners: the node does not start with them.
pub(crate) fn certificate_faults(config: &Config) -> Vec<NodeError> {
    let of_listeners = config.listeners.mqtt.iter().map(|one| (one.name.as_str(), one.tls.as_ref()));
    let all = of_listeners.chain([("http", config.http.tls.as_ref())]);
    all.filter_map(|(name, files)| load(name, files, &Arc::default(), &mut Vec::new()).err()).collect()
}

/// Loads the certificates of a listener, and adds them to those that are watched.
///
/// # Errors
/// [`NodeError::ListenerCertificate`] if they cannot be used.
fn load(
    listener: &str,
    files: Option<&ListenerTls>,
    ticket_keys: &Arc<TicketKeys>,
    certificates: &mut Vec<(String, Certificates)>,
) -> Result<Option<Arc<TlsConfig>>, NodeError> {
    let Some(files) = files else { return Ok(None) };
    let loaded = Certificates::load(files.clone(), Tickets::new(Arc::clone(ticket_keys), listener))
        .map_err(|source| NodeError::ListenerCertificate { listener: listener.to_owned(), source })?;
    let current = loaded.current();
    certificates.push((listener.to_owned(), loaded));
    Ok(Some(current))
}

/// Binds an address without listening on it. A client that connects early is refused at once, and can use another node.
fn reserve(listener: &Listener, all: &[Listener]) -> Result<Socket, NodeError> {
    if let Some(path) = &listener.socket {
        return listener::unix::bind(path)
            .map_err(|source| NodeError::UnixSocket { path: path.clone(), source });
    }
    let address = listener.address;
    // [::] includes IPv4, unless another listener has the same port there.
    let only_v6 = address.ip() == Ipv6Addr::UNSPECIFIED
        && address.port() != 0
        && all.iter().any(|other| other.address.is_ipv4() && other.address.port() == address.port());
    let reserved = Socket::new(Domain::for_address(address), Type::STREAM, None).and_then(|socket| {
        socket.set_reuse_address(true)?;
        if address.is_ipv6() {
            socket.set_only_v6(only_v6)?;
        }
        socket.bind(&address.into())?;
        Ok(socket)
    });
    reserved.map_err(|source| NodeError::Listen { listener: listener.kind.name(), address, source })
}

/// Starts to listen. Accepted sockets inherit TCP keep-alive from this one.
fn listen(socket: Socket, listener: &Listener, keep_alive: Option<Duration>) -> Result<Socket, NodeError> {
    let keep_alive = keep_alive.filter(|_| listener.socket.is_none()).map(|time| {
        let between = (time / KEEP_ALIVE_PROBES).max(Duration::from_secs(1));
        TcpKeepalive::new().with_time(time).with_interval(between).with_retries(KEEP_ALIVE_PROBES)
    });
    let set = keep_alive.map_or(Ok(()), |keep_alive| socket.set_tcp_keepalive(&keep_alive));
    set.and_then(|()| socket.listen(BACKLOG)).map_err(|source| NodeError::Listen {
        listener: listener.kind.name(),
        address: listener.address,
        source,
    })?;
    Ok(socket)
}
