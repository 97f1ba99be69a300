//! Authentication on the link: mutual TLS 1.3 with a private authority, or the development identity.
//!
//! Invariant: 0-RTT and session resumption are off, so each connection shows a certificate and nothing can be
//! replayed.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use holdfast_log::NodeId;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{CryptoProvider, aws_lc_rs, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, RootCertStore, SignatureScheme};

use super::cert::{node_of_dns_name, node_of_uri};
use super::hello::AllowedNodes;
use crate::files::pem;
use crate::time::TlsDate;

/// Source of the link's certificates.
#[derive(Clone, Debug)]
pub enum Certificates {
    /// Certificates from files. Changed files are loaded again.
    Files(CertFiles),
    /// A certificate that is generated at the start. Any certificate of a peer is accepted, so only loopback
    /// addresses are allowed.
    Development,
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
    /// The development certificate cannot be generated.
    #[error("cannot generate a development certificate")]
    Development(#[from] rcgen::Error),
    /// The development identity was to be used beyond loopback.
    #[error("{0} is not a loopback address: the cluster link needs certificates ([cluster.tls])")]
    NotLoopback(SocketAddr),
}

/// TLS settings for outgoing and incoming connections.
pub(super) struct Credentials {
    pub client: Arc<QuicClientConfig>,
    pub server: Arc<QuicServerConfig>,
}

/// Modification time and size of each file. Differs after a change.
pub(super) type FileVersions = [Option<(SystemTime, u64)>; 3];

/// ALPN protocol name. The hello negotiates the version.
const ALPN: &[u8] = b"holdfast-link";

impl Certificates {
    /// Reads or generates the certificates.
    pub(super) fn load(&self) -> Result<Credentials, TlsError> {
        match self {
            Self::Files(files) => files.load(),
            Self::Development => development(),
        }
    }

    /// Modification times and sizes of the files.
    pub(super) fn file_versions(&self) -> FileVersions {
        let Self::Files(CertFiles { ca, cert, key }) = self else {
            return FileVersions::default();
        };
        [ca, cert, key].map(|path| {
            let metadata = fs::metadata(path).ok()?;
            Some((metadata.modified().ok()?, metadata.len()))
        })
    }

    /// Refuses addresses beyond loopback for the development identity.
    pub(super) fn check_address(&self, address: SocketAddr) -> Result<(), TlsError> {
        match self {
            Self::Development if !address.ip().is_loopback() => Err(TlsError::NotLoopback(address)),
            _ => Ok(()),
        }
    }

    /// Nodes that the peer's certificate is valid for.
    pub(super) fn allowed_nodes(&self, connection: &quinn::Connection) -> AllowedNodes {
        if matches!(self, Self::Development) {
            return AllowedNodes::Any;
        }
        let chain = connection.peer_identity().and_then(|any| any.downcast::<Vec<CertificateDer<'_>>>().ok());
        AllowedNodes::Only(chain.and_then(|chain| Some(nodes_of(chain.first()?))).unwrap_or_default())
    }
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
        let mut roots = RootCertStore::empty();
        for certificate in read(&self.ca, pem::certificates)? {
            roots.add(certificate)?;
        }
        let roots = Arc::new(roots);
        let chain = read(&self.cert, pem::chain)?;
        let key = read(&self.key, pem::private_key)?;
        let provider = provider();
        let verifier =
            WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone()).build()?;
        let server = Arc::new(AuthorityVerifier { roots, provider });
        credentials(chain, key, (server, verifier))
    }
}

fn read<T>(path: &PathBuf, parse: fn(&[u8]) -> std::io::Result<T>) -> Result<T, TlsError> {
    let bytes = std::fs::read(path).map_err(rustls::pki_types::pem::Error::Io);
    let bytes = bytes.map_err(|source| TlsError::File { path: path.clone(), source })?;
    parse(&bytes).map_err(|source| TlsError::Content { path: path.clone(), source })
}

fn development() -> Result<Credentials, TlsError> {
    let own = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()])?;
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(own.signing_key.serialize_der()));
    let any = Arc::new(AnyCertificateVerifier { provider: provider() });
    credentials(vec![own.cert.der().clone()], key, (any.clone(), any))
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
    })
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

/// Accepts servers with a certificate of the authority, whatever their host name. The hello names the node, and is
/// checked against the certificate.
#[derive(Debug)]
pub(super) struct AuthorityVerifier {
    pub roots: Arc<RootCertStore>,
    pub provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for AuthorityVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let certificate = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&certificate, &self.roots, intermediates, now, algorithms)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, signed, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Accepts any certificate. Only for loopback addresses.
#[derive(Debug)]
struct AnyCertificateVerifier {
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for AnyCertificateVerifier {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, signed, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for AnyCertificateVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, signed, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
