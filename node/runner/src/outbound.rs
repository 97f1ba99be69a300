//! Connections from this node to targets: name resolution, address checks, TLS and secrets.

use std::fmt::Debug;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_ingress::MessageLimits;
use holdfast_node_integration::connection::connector::{self, Route};
use holdfast_node_integration::connection::proxy::Proxy;
use holdfast_node_integration::connection::secret::{SecretName, SecretSource, SecretValue};
use holdfast_node_integration::connection::server::Server;
use holdfast_node_integration::connection::tls::{TlsFiles, TlsProtocol, TlsSettings, connection_failure};
use holdfast_node_integration::failure::{Failure, Steps};
use holdfast_node_integration::sealing::{SEALED_PREFIX, SealingKey};
use rustls::ClientConfig;
use tokio::io::DuplexStream;

use holdfast_node_integration::connection::addresses::AddressRules;
use holdfast_node_integration::connection::connector::Stream;

/// The targets of a simulation, which take the place of names, sockets and TLS.
pub trait SimulatedTargets: Debug + Send + Sync {
    /// Opens a connection to a server.
    ///
    /// # Errors
    /// The error that a socket would have.
    fn connect(&self, server: &Server) -> std::io::Result<DuplexStream>;
}

/// The address rules and secrets of a node. Clones share them.
#[derive(Clone, Debug)]
pub struct Outbound {
    rules: Arc<AddressRules>,
    sealing_key: Option<Arc<SealingKey>>,
    own_addresses: Arc<Mutex<Vec<SocketAddr>>>,
    pub(crate) shared: Arc<SharedState>,
    pub(crate) message_limits: MessageLimits,
    has_secrets_dir: bool,
    proxy: Option<Proxy>,
    simulated_targets: Option<Arc<dyn SimulatedTargets>>,
}

impl Outbound {
    /// Connects under these rules, with the secrets that the node has at the time.
    pub fn new(rules: AddressRules, shared: Arc<SharedState>) -> Self {
        Self {
            rules: Arc::new(rules),
            sealing_key: None,
            own_addresses: Arc::default(),
            shared,
            message_limits: MessageLimits::default(),
            has_secrets_dir: true,
            proxy: None,
            simulated_targets: None,
        }
    }

    /// The same with the key of `access.key_file`.
    pub fn with_sealing_key(self, key: Option<SealingKey>) -> Self {
        Self { sealing_key: key.map(Arc::new), ..self }
    }

    /// The same for a node with or without `access.secrets_dir`.
    pub fn with_secrets_dir(self, has_secrets_dir: bool) -> Self {
        Self { has_secrets_dir, ..self }
    }

    /// The same with the limits of this node for republished messages and replies.
    pub fn with_message_limits(self, message_limits: MessageLimits) -> Self {
        Self { message_limits, ..self }
    }

    /// The same for a node of a simulation.
    pub fn with_simulated_targets(self, targets: Arc<dyn SimulatedTargets>) -> Self {
        Self { simulated_targets: Some(targets), ..self }
    }

    /// Whether `access.secrets_dir` is set.
    pub fn has_secrets_dir(&self) -> bool {
        self.has_secrets_dir
    }

    /// The same for an integration with this proxy.
    pub(crate) fn through(&self, proxy: Option<&Proxy>) -> Self {
        Self { proxy: proxy.cloned(), ..self.clone() }
    }

    /// The key of `access.key_file`.
    pub fn sealing_key(&self) -> Option<&SealingKey> {
        self.sealing_key.as_deref()
    }

    /// The addresses of [`Outbound::set_own_addresses`].
    pub fn own_addresses(&self) -> Vec<SocketAddr> {
        self.own_addresses.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Sets the HTTP and cluster addresses of all nodes. They are never called. An unspecified address stands for all
    /// addresses of this machine.
    pub fn set_own_addresses(&self, addresses: Vec<SocketAddr>) {
        *self.own_addresses.lock().unwrap_or_else(PoisonError::into_inner) = addresses;
    }

    /// The present content of a secret file. The node reads its directory every ten seconds.
    ///
    /// # Errors
    /// A [`Failure`] of the class `Misconfigured` if the file is missing or empty.
    pub fn secret(&self, name: &SecretName) -> Result<SecretValue, Failure> {
        let (files, name) = (self.shared.secrets(), name.as_str());
        if name.starts_with(SEALED_PREFIX) {
            let wrong =
                || Failure::misconfigured("`access.key_file` of this node cannot decrypt a stored secret");
            return self
                .sealing_key()
                .and_then(|key| key.open(name))
                .map(SecretValue::from)
                .ok_or_else(wrong);
        }
        let missing = || format!("there is no file \"{name}\" in `access.secrets_dir`, or it is empty");
        files
            .get(name)
            .map(|bytes| SecretValue::from(Box::from(bytes)))
            .ok_or_else(|| Failure::misconfigured(missing()))
    }

    /// A connector with TLS, or without it if `tls` is `None`. `timeout` limits each step of a connection.
    pub(crate) fn connector(&self, tls: Option<TlsSettings>, timeout: Duration) -> Connector {
        Connector {
            outbound: self.clone(),
            tls,
            protocol: TlsProtocol::default(),
            timeout,
            is_forwarded: false,
            config: Mutex::default(),
        }
    }
}

impl SecretSource for Outbound {
    fn secret(&self, name: &SecretName) -> Result<SecretValue, Failure> {
        Outbound::secret(self, name)
    }
}

/// Opens the connections of one integration.
#[derive(Debug)]
pub struct Connector {
    outbound: Outbound,
    tls: Option<TlsSettings>,
    pub(crate) protocol: TlsProtocol,
    timeout: Duration,
    /// Whether a proxy reads the requests.
    pub(crate) is_forwarded: bool,
    /// The last TLS configuration, and the files that it was made of.
    config: Mutex<Option<(TlsFiles, Arc<ClientConfig>)>>,
}

impl Connector {
    /// The same for HTTP. Most proxies open tunnels only to the port of HTTPS.
    pub(crate) fn for_http(self) -> Self {
        Self { is_forwarded: self.outbound.proxy.is_some() && self.tls.is_none(), ..self }
    }

    /// Resolves the name, checks each address, calls a checked one, and does the TLS handshake.
    ///
    /// # Errors
    /// The [`Failure`] of the step that failed. `steps` has it as well.
    pub async fn connect(&self, server: &Server, steps: &mut Steps) -> Result<Stream, Failure> {
        self.connect_with(server, || self.tls_config(), steps).await
    }

    /// The same for a protocol that begins TLS itself.
    pub(crate) async fn connect_plain(&self, server: &Server, steps: &mut Steps) -> Result<Stream, Failure> {
        self.connect_with(server, || Ok(None), steps).await
    }

    async fn connect_with(
        &self,
        server: &Server,
        tls: impl FnOnce() -> Result<Option<Arc<ClientConfig>>, Failure>,
        steps: &mut Steps,
    ) -> Result<Stream, Failure> {
        if let Some(targets) = &self.outbound.simulated_targets {
            let called =
                async { targets.connect(server).map_err(|error| connection_failure(server, &error)) };
            return steps.run("connect", self.timeout, called).await.map(Stream::Simulated);
        }
        let own = self.outbound.own_addresses();
        let refusal = |address| self.outbound.rules.refusal(address, &own);
        let route = match &self.outbound.proxy {
            None => Route::Direct(server),
            Some(proxy) if self.is_forwarded => Route::Forwarded(proxy, server),
            Some(proxy) => Route::Tunnel(proxy, server),
        };
        connector::connect(route, refusal, tls, self.timeout, steps).await
    }

    /// The TLS configuration for the present files; `None` without TLS. It is a new one after a file has changed.
    ///
    /// # Errors
    /// A [`Failure`] of the class `Misconfigured` if a file is missing or invalid.
    pub fn tls_config(&self) -> Result<Option<Arc<ClientConfig>>, Failure> {
        let Some(tls) = &self.tls else { return Ok(None) };
        let read =
            |name: &Option<SecretName>| name.as_ref().map(|name| self.outbound.secret(name)).transpose();
        let files = TlsFiles {
            ca: read(&tls.ca_file)?,
            cert: read(&tls.cert_file)?,
            key: read(&tls.key_file)?,
            skip_name_check: tls.skip_name_check,
        };
        let mut last = self.config.lock().unwrap_or_else(PoisonError::into_inner);
        if last.as_ref().is_none_or(|(old, _)| *old != files) {
            let config = Arc::new(files.config_for(&self.protocol)?);
            *last = Some((files, config));
        }
        Ok(last.as_ref().map(|(_, config)| Arc::clone(config)))
    }
}
