//! The certificate authorities of the system, or those of `SSL_CERT_FILE` and `SSL_CERT_DIR`.
//!
//! They are kept in memory, because the threads that connect to targets and services must not wait for a file.

use std::sync::{Arc, PoisonError, RwLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

static ROOTS: RwLock<Option<Arc<RootCertStore>>> = RwLock::new(None);

/// Reads the files. A node does so before it starts those threads, and later on a thread that may hang.
pub fn load() {
    let found = rustls_native_certs::load_native_certs();
    let has_failed = found.certs.is_empty() && !found.errors.is_empty();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);
    let mut current = ROOTS.write().unwrap_or_else(PoisonError::into_inner);
    if !has_failed || current.is_none() {
        *current = Some(Arc::new(roots));
    }
}

/// The authorities of the last [`load`]. A command has none before its first use.
pub(super) fn roots() -> Arc<RootCertStore> {
    loop {
        if let Some(roots) = &*ROOTS.read().unwrap_or_else(PoisonError::into_inner) {
            return Arc::clone(roots);
        }
        load();
    }
}

/// Verifies each server by the authorities of that moment, so a running integration learns of a new one.
#[derive(Debug)]
pub(super) struct SystemCaVerifier(pub(super) WebPkiSupportedAlgorithms);

impl ServerCertVerifier for SystemCaVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let certificate = ParsedCertificate::try_from(end_entity)?;
        verify_server_cert_signed_by_trust_anchor(&certificate, &roots(), intermediates, now, self.0.all)?;
        verify_server_name(&certificate, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, certificate, signed, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, certificate, signed, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
