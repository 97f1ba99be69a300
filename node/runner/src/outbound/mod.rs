//! Connections from this node to targets: name resolution, address checks, TLS and secrets.

mod addresses;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_integration::connection::secret::{SecretName, SecretSource, SecretValue};
use holdfast_node_integration::connection::server::Server;
use holdfast_node_integration::connection::tls::{TlsFiles, TlsSettings, connection_failure};
use holdfast_node_integration::failure::{Failure, Steps};
use holdfast_node_integration::sealing::{SEALED_PREFIX, SealingKey};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

pub use addresses::AddressRules;

/// The address rules and secrets of a node. Clones share them.
#[derive(Clone, Debug)]
pub struct Outbound {
    rules: Arc<AddressRules>,
    sealing_key: Option<Arc<SealingKey>>,
    own_addresses: Arc<Mutex<Vec<SocketAddr>>>,
    shared: Arc<SharedState>,
}

impl Outbound {
    /// Connects under these rules, with the secrets that the node has at the time.
    pub fn new(rules: AddressRules, shared: Arc<SharedState>) -> Self {
        Self { rules: Arc::new(rules), sealing_key: None, own_addresses: Arc::default(), shared }
    }

    /// The same with the key of `access.key_file`.
    pub fn with_sealing_key(self, key: Option<SealingKey>) -> Self {
        Self { sealing_key: key.map(Arc::new), ..self }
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
                || Failure::misconfigured("`access.key_file` of this node does not open a stored secret");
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
    pub fn connector(&self, tls: Option<TlsSettings>, timeout: Duration) -> Connector {
        Connector { outbound: self.clone(), tls, timeout, config: Mutex::default() }
    }

    /// The addresses of a server that may be called; at least one.
    async fn resolve(&self, server: &Server) -> Result<Vec<SocketAddr>, Failure> {
        let found = tokio::net::lookup_host((server.host.as_str(), server.port)).await;
        let found =
            found.map_err(|error| Failure::unavailable(format!("cannot resolve {server}: {error}")))?;
        let own = self.own_addresses.lock().unwrap_or_else(PoisonError::into_inner);
        let mut failure = Failure::unavailable(format!("{server} has no address"));
        let mut usable = Vec::new();
        for address in found {
            match self.rules.refusal(address, &own) {
                Some(why) => failure = Failure::misconfigured(format!("{address} is not called: {why}")),
                None => usable.push(address),
            }
        }
        if usable.is_empty() { Err(failure) } else { Ok(usable) }
    }
}

impl SecretSource for Outbound {
    fn secret(&self, name: &SecretName) -> Result<SecretValue, Failure> {
        Outbound::secret(self, name)
    }
}

/// A connection to a target.
#[derive(Debug)]
pub enum Stream {
    /// Without TLS.
    Plain(TcpStream),
    /// With TLS, after the handshake.
    Tls(Box<TlsStream<TcpStream>>),
}

/// Reads and writes a connection, with or without TLS.
pub trait StreamIo: AsyncRead + AsyncWrite + Unpin + Send + Sync {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + Sync> StreamIo for T {}

impl Stream {
    /// The connection as one type.
    pub fn into_io(self) -> Box<dyn StreamIo> {
        match self {
            Self::Plain(stream) => Box::new(stream),
            Self::Tls(stream) => stream,
        }
    }
}

/// Opens the connections of one integration.
#[derive(Debug)]
pub struct Connector {
    outbound: Outbound,
    tls: Option<TlsSettings>,
    timeout: Duration,
    /// The last TLS configuration, and the files that it was made of.
    config: Mutex<Option<(TlsFiles, Arc<ClientConfig>)>>,
}

impl Connector {
    /// Resolves the name, checks each address, calls a checked one, and does the TLS handshake.
    ///
    /// # Errors
    /// The [`Failure`] of the step that failed. `steps` has it as well.
    pub async fn connect(&self, server: &Server, steps: &mut Steps) -> Result<Stream, Failure> {
        let addresses = steps.run("resolve", self.timeout, self.outbound.resolve(server)).await?;
        let stream = steps.run("connect", self.timeout, self.call(server, &addresses)).await?;
        let Some(config) = self.tls_config().transpose() else { return Ok(Stream::Plain(stream)) };
        let handshake = async {
            let name = ServerName::try_from(server.host.clone())
                .map_err(|_| Failure::misconfigured(format!("{server} is no valid name for TLS")))?;
            let stream = TlsConnector::from(config?).connect(name, stream).await;
            stream.map_err(|error| connection_failure(server, &error))
        };
        Ok(Stream::Tls(Box::new(steps.run("tls", self.timeout, handshake).await?)))
    }

    /// The TLS configuration for the present files; `None` without TLS. It is a new one after a file has changed.
    ///
    /// # Errors
    /// A [`Failure`] of the class `Misconfigured` if a file is missing or invalid.
    pub fn tls_config(&self) -> Result<Option<Arc<ClientConfig>>, Failure> {
        let Some(tls) = &self.tls else { return Ok(None) };
        let read =
            |name: &Option<SecretName>| name.as_ref().map(|name| self.outbound.secret(name)).transpose();
        let files =
            TlsFiles { ca: read(&tls.ca_file)?, cert: read(&tls.cert_file)?, key: read(&tls.key_file)? };
        let mut last = self.config.lock().unwrap_or_else(PoisonError::into_inner);
        if last.as_ref().is_none_or(|(old, _)| *old != files) {
            let config = Arc::new(files.config()?);
            *last = Some((files, config));
        }
        Ok(last.as_ref().map(|(_, config)| Arc::clone(config)))
    }

    /// Calls the addresses in turn. They share the timeout, so a silent address does not hide the next one.
    async fn call(&self, server: &Server, addresses: &[SocketAddr]) -> Result<TcpStream, Failure> {
        let share = self.timeout / addresses.len().clamp(1, 4) as u32;
        let mut last = std::io::ErrorKind::TimedOut.into();
        for address in addresses {
            let Ok(called) = tokio::time::timeout(share, TcpStream::connect(address)).await else { continue };
            match called.and_then(|stream| stream.set_nodelay(true).map(|()| stream)) {
                Ok(stream) => return Ok(stream),
                Err(error) => last = error,
            }
        }
        Err(connection_failure(server, &last))
    }
}
