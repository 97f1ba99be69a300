//! Authentication on the link: mutual TLS 1.3 with a private authority, or with that of a link key.
//!
//! Invariant: 0-RTT and session resumption are off, so each connection shows a certificate and nothing can be
//! replayed.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use holdfast_log::NodeId;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use rustls::client::Resumption;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{CertificateError, RootCertStore};

use super::cert::{node_of_dns_name, node_of_uri};
use super::hello::AllowedNodes;
use super::key::{self, Readers};
use super::verifiers::AuthorityVerifier;
use crate::files::pem;
use crate::time::{self, TlsDate};

/// Source of the link's certificates.
#[derive(Clone, Debug)]
pub enum Certificates {
    /// Certificates from files. Changed files are loaded again.
    Files(CertFiles),
    /// Like [`Certificates::Key`], with the key that the nodes of one user on one machine share. Only loopback addresses are
    /// allowed, because the operator has not asked for a link to other machines.
    LoopbackKey(PathBuf),
    /// A certificate that the node issues itself with the first link key in this file. A changed file is loaded again.
    Key(PathBuf),
}

/// Certificate files of a node, in PEM format.
#[derive(Clone, Debug)]
pub struct CertFiles {
    /// Trusted authorities. Two during a change of the authority.
    pub ca: PathBuf,
    /// Certificate of this node, with its intermediate certificates.
    pub cert: PathBuf,
    /// Private key of this node.
    pub key: PathBuf,
}

/// Reasons why the certificates cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error("cannot read {path}")]
    File {
        /// The file.
        path: PathBuf,
        /// Error of the PEM reader.
        source: rustls::pki_types::pem::Error,
    },
    /// The content of a file cannot be used.
    #[error("cannot use {path}")]
    Content {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        source: std::io::Error,
    },
    /// The key does not match the certificate, or one of them is invalid.
    #[error("the certificates of the cluster link cannot be used")]
    Rustls(#[from] rustls::Error),
    /// The file of the authorities has no usable certificate.
    #[error("the certificates of the cluster link cannot be used")]
    Authority(#[from] rustls::client::VerifierBuilderError),
    /// The cipher suite of QUIC's initial packets is missing.
    #[error("the certificates of the cluster link cannot be used")]
    Quic(#[from] quinn::crypto::rustls::NoInitialCipherSuite),
    /// The generated key was to be used beyond loopback.
    #[error(
        "{0} is not a loopback address: the cluster link needs certificates ([cluster.tls]) or a key (--link-key-file)"
    )]
    NotLoopback(SocketAddr),
    /// None of the trusted authorities has signed the node's own certificate.
    #[error(
        "{cert} is not signed by a CA in {ca}; install the ca.pem that was created together with the node certificates, \
         and not the one for clients"
    )]
    OtherAuthority {
        /// File of the certificate.
        cert: PathBuf,
        /// File of the authorities.
        ca: PathBuf,
    },
}

/// TLS settings for outgoing and incoming connections.
pub(super) struct Credentials {
    pub client: Arc<QuicClientConfig>,
    pub server: Arc<QuicServerConfig>,
    /// Ids of the link keys. The first one has signed the node's certificate.
    pub key_ids: Vec<String>,
    /// Why the node would not trust its own certificate. Its peers may still do so.
    pub flaw: Option<TlsError>,
    /// The authorities of the link keys, against which open connections are checked.
    key_verifier: Option<Arc<AuthorityVerifier>>,
}

/// The version of each file. `None` if it is missing.
pub(super) type FileVersions = Vec<Option<FileVersion>>;

/// Differs after each change of a file, also if two keys change places in a copy that keeps its time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FileVersion {
    inode: u64,
    bytes: u64,
    changed_seconds: i64,
    changed_nanos: i64,
}

/// ALPN protocol name. The hello negotiates the version.
const ALPN: &[u8] = b"holdfast-link";

impl Certificates {
    /// Reads or issues the certificates.
    pub(super) fn load(&self) -> Result<Credentials, TlsError> {
        match self {
            Self::Files(files) => files.load(),
            Self::LoopbackKey(path) => load_keys(path, Readers::OwnUser),
            Self::Key(path) => load_keys(path, Readers::OwnerAndGroup),
        }
    }

    /// Checks the files as a start does, and that the node would trust its own certificate.
    ///
    /// # Errors
    /// [`TlsError`] with the first fault.
    pub fn check(&self) -> Result<(), TlsError> {
        self.load()?.flaw.map_or(Ok(()), Err)
    }

    /// The files.
    pub fn paths(&self) -> Vec<&Path> {
        match self {
            Self::Files(CertFiles { ca, cert, key }) => vec![ca, cert, key],
            Self::LoopbackKey(path) | Self::Key(path) => vec![path],
        }
    }

    pub(super) fn file_versions(&self) -> FileVersions {
        let version = |path| {
            let file = fs::metadata(path).ok()?;
            Some(FileVersion {
                inode: file.ino(),
                bytes: file.size(),
                changed_seconds: file.ctime(),
                changed_nanos: file.ctime_nsec(),
            })
        };
        self.paths().into_iter().map(version).collect()
    }

    /// Refuses addresses beyond loopback for the generated key.
    pub(super) fn check_address(&self, address: SocketAddr) -> Result<(), TlsError> {
        match self {
            Self::LoopbackKey(_) if !address.ip().is_loopback() => Err(TlsError::NotLoopback(address)),
            _ => Ok(()),
        }
    }

    /// Nodes that the peer's certificate is valid for.
    pub(super) fn allowed_nodes(&self, connection: &quinn::Connection) -> AllowedNodes {
        match self {
            Self::LoopbackKey(_) | Self::Key(_) => AllowedNodes::Any,
            Self::Files(_) => {
                AllowedNodes::Only(peer_chain(connection).first().map(nodes_of).unwrap_or_default())
            }
        }
    }
}

impl Credentials {
    /// Whether the link key that has admitted the other end is no longer trusted. Connections outlast a change of certificate files.
    pub(super) fn has_revoked(&self, connection: &quinn::Connection) -> bool {
        let Some(verifier) = &self.key_verifier else { return false };
        let chain = peer_chain(connection);
        chain.split_first().is_none_or(|(leaf, rest)| verifier.verify(leaf, rest, now()).is_err())
    }
}

fn peer_chain(connection: &quinn::Connection) -> Vec<CertificateDer<'static>> {
    let chain =
        connection.peer_identity().and_then(|any| any.downcast::<Vec<CertificateDer<'static>>>().ok());
    chain.map(|chain| *chain).unwrap_or_default()
}

fn now() -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_millis(time::date()))
}

/// Nodes that a certificate names.
fn nodes_of(certificate: &CertificateDer<'_>) -> Vec<NodeId> {
    let Ok(parsed) = webpki::EndEntityCert::try_from(certificate) else { return Vec::new() };
    let by_uri = parsed.valid_uri_names().filter_map(node_of_uri);
    by_uri.chain(parsed.valid_dns_names().filter_map(node_of_dns_name)).collect()
}

impl CertFiles {
    /// Nodes that the certificate names.
    ///
    /// # Errors
    /// [`TlsError::File`] if the certificate file cannot be read. The caller must not start the node.
    pub fn nodes(&self) -> Result<Vec<NodeId>, TlsError> {
        Ok(read(&self.cert, pem::chain)?.first().map(nodes_of).unwrap_or_default())
    }

    fn load(&self) -> Result<Credentials, TlsError> {
        let verifier = authority_verifier(read(&self.ca, pem::certificates)?)?;
        let chain = read(&self.cert, pem::chain)?;
        let key = read(&self.key, pem::private_key)?;
        let verified = chain.split_first().map(|(leaf, rest)| verifier.verify(leaf, rest, now()));
        // Two authorities of `holdfast cert new` have the same name, so only the signature differs.
        let has_other_authority = matches!(
            verified,
            Some(Err(rustls::Error::InvalidCertificate(
                CertificateError::UnknownIssuer | CertificateError::BadSignature
            )))
        );
        let flaw = has_other_authority
            .then(|| TlsError::OtherAuthority { cert: self.cert.clone(), ca: self.ca.clone() });
        Ok(Credentials { flaw, ..credentials(chain, key, both_directions(&verifier)?)? })
    }
}

fn load_keys(path: &Path, readers: Readers) -> Result<Credentials, TlsError> {
    let unusable = |source| TlsError::Content { path: path.to_owned(), source };
    let authorities = key::read_authorities(path, readers).map_err(unusable)?;
    let (certificate, key) =
        authorities[0].issue().map_err(|error| unusable(std::io::Error::other(error)))?;
    let verifier = authority_verifier(authorities.iter().map(|authority| authority.certificate.clone()))?;
    let credentials = credentials(vec![certificate], key, both_directions(&verifier)?)?;
    let key_ids = authorities.into_iter().map(|authority| authority.id).collect();
    Ok(Credentials { key_ids, key_verifier: Some(verifier), ..credentials })
}

fn authority_verifier(
    authorities: impl IntoIterator<Item = CertificateDer<'static>>,
) -> Result<Arc<AuthorityVerifier>, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in authorities {
        roots.add(certificate)?;
    }
    Ok(Arc::new(AuthorityVerifier { roots: Arc::new(roots), provider: provider() }))
}

/// Adds the verifier of clients that trusts the same authorities.
fn both_directions(of_server: &Arc<AuthorityVerifier>) -> Result<Verifiers, TlsError> {
    let of_client =
        WebPkiClientVerifier::builder_with_provider(of_server.roots.clone(), provider()).build()?;
    Ok((of_server.clone(), of_client))
}

fn read<T>(path: &PathBuf, parse: fn(&[u8]) -> std::io::Result<T>) -> Result<T, TlsError> {
    let bytes = std::fs::read(path).map_err(rustls::pki_types::pem::Error::Io);
    let bytes = bytes.map_err(|source| TlsError::File { path: path.clone(), source })?;
    parse(&bytes).map_err(|source| TlsError::Content { path: path.clone(), source })
}

type Verifiers = (Arc<dyn ServerCertVerifier>, Arc<dyn ClientCertVerifier>);

fn credentials(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    (of_server, of_client): Verifiers,
) -> Result<Credentials, TlsError> {
    let mut client = rustls::ClientConfig::builder_with_details(provider(), Arc::new(TlsDate))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(of_server)
        .with_client_auth_cert(chain.clone(), key.clone_key())?;
    client.alpn_protocols = vec![ALPN.to_vec()];
    client.resumption = Resumption::disabled();
    let mut server = rustls::ServerConfig::builder_with_details(provider(), Arc::new(TlsDate))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(of_client)
        .with_single_cert(chain, key)?;
    server.alpn_protocols = vec![ALPN.to_vec()];
    server.send_tls13_tickets = 0;
    Ok(Credentials {
        client: Arc::new(QuicClientConfig::try_from(client)?),
        server: Arc::new(QuicServerConfig::try_from(server)?),
        key_ids: Vec::new(),
        flaw: None,
        key_verifier: None,
    })
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}
