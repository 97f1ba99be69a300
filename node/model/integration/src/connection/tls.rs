//! TLS towards a target: its settings, and the reasons for a failed handshake. Verification cannot be turned off.

use std::sync::Arc;

use holdfast_node_base::cluster_time::TlsDate;
use holdfast_node_base::pem;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::sign::SingleCertAndKey;
use rustls::{CertificateError, ClientConfig, RootCertStore, SupportedProtocolVersion};
use serde::{Deserialize, Serialize};

use super::private_ca::PrivateCaVerifier;
use super::secret::{SecretName, SecretValue};
use super::system_ca::{self, SystemCaVerifier};
use crate::failure::{Failure, InvalidSetting};

/// The table `tls` of an integration. All files are PEM or DER.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsSettings {
    /// The authorities that may have signed the target's certificate; unset: those of the system.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<SecretName>,
    /// The client certificate, followed by its chain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cert_file: Option<SecretName>,
    /// The private key of the client certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_file: Option<SecretName>,
    /// Whether a certificate of `ca_file` may be for another host name.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_name_check: bool,
}

impl TlsSettings {
    /// Checks the settings without reading a file.
    ///
    /// # Errors
    /// [`InvalidSetting`] if only one of certificate and key is set, or `skip_name_check` without `ca_file`.
    pub fn check(&self) -> Result<(), InvalidSetting> {
        if self.cert_file.is_some() != self.key_file.is_some() {
            return Err(InvalidSetting::new("tls", "set both `cert_file` and `key_file`, or neither"));
        }
        if self.skip_name_check && self.ca_file.is_none() {
            let reason = "it needs `ca_file`, because anybody can get a certificate from a public CA";
            return Err(InvalidSetting::new("tls.skip_name_check", reason));
        }
        Ok(())
    }
}

/// What a client offers in its handshake.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsProtocol {
    /// Whether TLS 1.2 is refused.
    pub requires_1_3: bool,
    /// Name of the application protocol. RFC 7301.
    pub alpn: Option<String>,
}

/// The contents of the files of [`TlsSettings`].
#[derive(Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// Content of `ca_file`.
    pub ca: Option<SecretValue>,
    /// Content of `cert_file`.
    pub cert: Option<SecretValue>,
    /// Content of `key_file`.
    pub key: Option<SecretValue>,
    /// As in the settings. It has no effect without `ca`.
    pub skip_name_check: bool,
}

impl TlsFiles {
    /// The configuration of a client with these files.
    pub fn config(&self) -> Result<ClientConfig, Failure> {
        self.with_versions(rustls::DEFAULT_VERSIONS)
    }

    /// The same with another handshake.
    pub fn config_for(&self, protocol: &TlsProtocol) -> Result<ClientConfig, Failure> {
        let mut config = if protocol.requires_1_3 {
            self.with_versions(&[&rustls::version::TLS13])
        } else {
            self.config()
        }?;
        config.alpn_protocols.extend(protocol.alpn.clone().map(String::into_bytes));
        Ok(config)
    }

    fn with_versions(&self, versions: &[&'static SupportedProtocolVersion]) -> Result<ClientConfig, Failure> {
        let unusable = |error| Failure::misconfigured(format!("the files of `tls` cannot be used: {error}"));
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let verifier = self.verifier(provider.signature_verification_algorithms)?;
        let builder =
            ClientConfig::builder_with_details(provider, Arc::new(TlsDate)).with_protocol_versions(versions);
        let builder = builder.map_err(unusable)?.dangerous().with_custom_certificate_verifier(verifier);
        let (Some(cert), Some(key)) = (&self.cert, &self.key) else {
            return Ok(builder.with_no_client_auth());
        };
        let key = pem::private_key(key.expose()).map_err(invalid("key_file"))?;
        let key = pem::certificates(cert.expose())
            .and_then(|all| pem::certified_key(&all, &key))
            .map_err(invalid("cert_file"))?;
        Ok(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))))
    }

    fn verifier(
        &self,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Result<Arc<dyn ServerCertVerifier>, Failure> {
        let none_found = || Failure::misconfigured("no CA certificate was found: check `tls.ca_file`");
        let Some(ca) = &self.ca else {
            if system_ca::roots().is_empty() {
                return Err(none_found());
            }
            return Ok(Arc::new(SystemCaVerifier(algorithms)));
        };
        let certificates = pem::certificates(ca.expose()).map_err(invalid("ca_file"))?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        if roots.is_empty() {
            return Err(none_found());
        }
        Ok(Arc::new(PrivateCaVerifier {
            roots,
            certificates,
            algorithms,
            skip_name_check: self.skip_name_check,
        }))
    }
}

fn invalid(field: &str) -> impl Fn(std::io::Error) -> Failure {
    move |error| Failure::misconfigured(format!("`tls.{field}` cannot be used: {error}"))
}

/// The failure for an error of a connection to `server`. An error of TLS needs an operator, any other may pass.
///
/// With TLS 1.3 a server refuses a client certificate after the handshake, so any read may return such an error.
pub fn connection_failure(server: &impl std::fmt::Display, error: &std::io::Error) -> Failure {
    use CertificateError as Fault;
    let fault = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        None => return Failure::unavailable(format!("the connection to {server} failed: {error}")),
        Some(rustls::Error::InvalidCertificate(fault)) => fault,
        Some(other) => return Failure::misconfigured(format!("TLS with {server} failed: {other}")),
    };
    let reason = match fault {
        Fault::UnknownIssuer | Fault::BadSignature => {
            "is signed by an unknown certificate authority".to_owned()
        }
        Fault::Expired | Fault::ExpiredContext { .. } => "has expired".to_owned(),
        Fault::NotValidYet | Fault::NotValidYetContext { .. } => "is not valid yet".to_owned(),
        Fault::NotValidForName | Fault::NotValidForNameContext { .. } => {
            "is for another host name; with a CA of your own, an integration can set `tls.skip_name_check`, \
             and a PostgreSQL provider `skip_name_check`"
                .to_owned()
        }
        other => format!("is invalid: {other}"),
    };
    Failure::misconfigured(format!("the certificate of {server} {reason}"))
}
