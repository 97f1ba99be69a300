//! TLS to a node whose certificate is in a local file: that of its settings, or of `--node-cert`.
//!
//! The node's certificate has the names that clients use, and seldom a loopback address. So the command verifies no name and no
//! CA. It requires the very certificate that the file has, and the proof that the server has its key.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use holdfast_node_base::pem;
use holdfast_node_config::{Config, Sources};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, ClientConnection, DigitallySignedStruct, OtherError, SignatureScheme};
use ureq::unversioned::transport::{ConnectionDetails, Connector, Transport};

use crate::tls_transport::TlsTransport;

/// Variable of the environment with the settings file of a node.
const CONFIG_VARIABLE: &str = "HOLDFAST_CONFIG";

/// Variable of the environment for the setting `http.tls`.
const TLS_VARIABLE: &str = "HOLDFAST_HTTP_TLS";

/// Settings files of a node in the working directory, and of the one of the Debian package.
const CONFIG_FILES: [&str; 2] = ["holdfast.toml", "/etc/holdfast/holdfast.toml"];

/// Connects with TLS to a server that has one of the node's certificates.
#[derive(Clone, Debug)]
pub(crate) struct LocalTls {
    /// The files of `tls.cert`. Each handshake reads them, because a certificate may be renewed during a long command.
    files: Vec<PathBuf>,
    /// What has named the files, for errors.
    source: &'static str,
    algorithms: WebPkiSupportedAlgorithms,
}

impl LocalTls {
    /// Reads the settings of the node on this machine. `None`: there are none with `http.tls`.
    pub(crate) fn from_settings() -> Option<Self> {
        let named = std::env::var_os(CONFIG_VARIABLE).map(PathBuf::from);
        let files = named.map_or_else(|| CONFIG_FILES.map(PathBuf::from).to_vec(), |named| vec![named]);
        let existing = files.into_iter().filter(|file| file.is_file()).map(Some);
        let environment_alone = std::env::var_os(TLS_VARIABLE).map(|_| None);
        let tls = existing.chain(environment_alone).find_map(|file| {
            // A mistake in another setting must not keep a command from the node that runs.
            let sources = Sources { file, ..Sources::default() }.with_environment();
            Config::load_with_mistakes(&sources).0?.http.tls
        })?;
        let files = tls.pairs.into_iter().map(|(certificate, _)| certificate).collect();
        Some(Self::new(files, "tls.cert of this machine's node"))
    }

    /// Accepts the certificate in the file of `--node-cert`.
    pub(crate) fn of_file(file: PathBuf) -> Self {
        Self::new(vec![file], "--node-cert")
    }

    fn new(files: Vec<PathBuf>, source: &'static str) -> Self {
        Self { files, source, algorithms: aws_lc_rs::default_provider().signature_verification_algorithms }
    }

    fn check(&self, presented: &CertificateDer<'_>) -> io::Result<()> {
        let mut cause = format!(
            "the server has another certificate than {}; a running node needs five seconds to read a new one",
            self.source
        );
        for file in &self.files {
            match std::fs::read(file).and_then(|bytes| pem::certificates(&bytes)) {
                Ok(own) if own.iter().any(|own| own[..] == presented[..]) => return Ok(()),
                Ok(_) => {}
                Err(error) => cause = format!("cannot verify the node with {}: {error}", file.display()),
            }
        }
        Err(io::Error::other(format!(
            "{cause}. To verify it by its CA, use --http https://HOST:PORT --ca FILE"
        )))
    }

    fn client(&self) -> Result<ClientConnection, rustls::Error> {
        let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self.clone()))
            .with_no_client_auth();
        // An address is not sent as SNI, so the node presents its first certificate.
        ClientConnection::new(Arc::new(config), ServerName::from(std::net::Ipv4Addr::LOCALHOST))
    }
}

impl ServerCertVerifier for LocalTls {
    fn verify_server_cert(
        &self,
        presented: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.check(presented).map_err(|error| rustls::Error::Other(OtherError(Arc::new(error))))?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl<Tcp: Transport> Connector<Tcp> for LocalTls {
    type Out = TlsTransport<Tcp>;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        tcp: Option<Tcp>,
    ) -> Result<Option<Self::Out>, ureq::Error> {
        let Some(tcp) = tcp else { return Ok(None) };
        let connection = self.client().map_err(io::Error::other)?;
        let transport =
            TlsTransport::handshake(connection, tcp, details).map_err(|error| match tls_error(&error) {
                Some(rustls::Error::Other(cause)) => io::Error::other(cause.to_string()),
                _ => error,
            })?;
        Ok(Some(transport))
    }
}

fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

/// Whether a handshake has failed because the server does not use TLS.
pub(crate) fn is_plain_server(error: &ureq::Error) -> bool {
    matches!(error, ureq::Error::Io(error) if matches!(tls_error(error), Some(rustls::Error::InvalidMessage(_))))
}
