//! Verifies a client in the TLS handshake. webpki decides wherever it can read certificate and revocation lists.

use std::sync::Arc;

use rustls::client::VerifierBuilderError;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertRevocationListError, CertificateError, DigitallySignedStruct, DistinguishedName, Error,
    RootCertStore, SignatureScheme,
};
use webpki::{OwnedCertRevocationList, RawPublicKeyEntity};

use super::client_certificate::{ClientAuthorities, is_version_1, parse};
use super::x509::RevocationList;

/// The verifier of one listener.
#[derive(Debug)]
pub struct ClientVerifier {
    /// Its authorities and revocation lists.
    pub authorities: Arc<ClientAuthorities>,
    webpki: Arc<dyn ClientCertVerifier>,
    /// Whether `webpki` has the revocation lists. It has all or none.
    webpki_has_lists: bool,
    algorithms: WebPkiSupportedAlgorithms,
    is_optional: bool,
}

impl ClientVerifier {
    /// `roots` are made of `certificates`. `is_optional`: a client need not show a certificate.
    pub fn new(
        roots: RootCertStore,
        certificates: Vec<CertificateDer<'static>>,
        encoded_lists: Vec<CertificateRevocationListDer<'static>>,
        is_optional: bool,
    ) -> Result<Self, VerifierBuilderError> {
        let (mut lists, mut revoked) = (Vec::new(), Vec::new());
        for der in &encoded_lists {
            let version_2 = OwnedCertRevocationList::from_der(der).ok();
            let list = RevocationList::parse(der).filter(|list| list.is_complete || version_2.is_some());
            lists.push(list.ok_or(CertRevocationListError::ParseError)?);
            revoked.extend(version_2.map(Into::into));
        }
        let (roots, provider) = (Arc::new(roots), aws_lc_rs::default_provider());
        let (algorithms, webpki_has_lists) =
            (provider.signature_verification_algorithms, revoked.len() == lists.len());
        let builder = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::new(provider));
        let webpki = builder.with_crls(encoded_lists.into_iter().filter(|_| webpki_has_lists)).build()?;
        let authorities =
            Arc::new(ClientAuthorities { roots, algorithms: algorithms.all, revoked, lists, certificates });
        Ok(Self { authorities, webpki, webpki_has_lists, algorithms, is_optional })
    }
}

fn key_of_version_1(certificate: &CertificateDer<'_>) -> Option<SubjectPublicKeyInfoDer<'static>> {
    Some(parse(certificate).ok().filter(is_version_1)?.public_key().raw.to_vec().into())
}

/// rustls has a variant for a critical extension that webpki does not handle, but passes that error on as any other.
fn with_own_variant(error: Error) -> Error {
    if let Error::InvalidCertificate(CertificateError::Other(other)) = &error
        && matches!(other.0.downcast_ref(), Some(webpki::Error::UnsupportedCriticalExtension))
    {
        return CertificateError::UnhandledCriticalExtension.into();
    }
    error
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        !self.is_optional
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.webpki.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if !self.authorities.needs_direct_path(leaf) {
            let verified = self.webpki.verify_client_cert(leaf, others, now).map_err(with_own_variant)?;
            if self.webpki_has_lists {
                return Ok(verified);
            }
        }
        self.authorities
            .path(leaf, others, now)?
            .iter()
            .try_for_each(|step| self.authorities.check_revocation(step))?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(key) = key_of_version_1(leaf) else {
            return self.webpki.verify_tls12_signature(message, leaf, signed);
        };
        let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
        // In TLS 1.2 a scheme of ECDSA does not name the curve.
        let of_scheme = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = of_scheme.flat_map(|(_, algorithms)| *algorithms);
        if algorithms.any(|algorithm| key.verify_signature(*algorithm, message, signed.signature()).is_ok()) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match key_of_version_1(leaf) {
            Some(key) => verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms),
            None => self.webpki.verify_tls13_signature(message, leaf, signed),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki.supported_verify_schemes()
    }
}
