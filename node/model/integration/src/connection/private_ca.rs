//! Verifies a server against the CAs that an operator has named. It also takes the certificates that PostgreSQL's manual
//! makes with `openssl`, which webpki refuses for their form.
//!
//! Invariant: the server proves that it has the key of a valid certificate, which is in the operator's file or issued by it.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{
    CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use webpki::RawPublicKeyEntity;
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

#[derive(Debug)]
pub(super) struct PrivateCaVerifier {
    pub(super) roots: RootCertStore,
    /// The certificates of `roots`.
    pub(super) certificates: Vec<CertificateDer<'static>>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
    pub(super) skip_name_check: bool,
}

impl PrivateCaVerifier {
    /// The server's certificate, if it is self-signed and is itself in the file.
    fn pinned<'a>(&self, leaf: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
        self.certificates.iter().find(|known| known[..] == leaf[..])?;
        parse(leaf).filter(|parsed| parsed.subject() == parsed.issuer())
    }

    /// Whether a CA of the file has signed a certificate itself, and has no limits that would need a check.
    fn has_issued(&self, leaf: &X509Certificate<'_>) -> bool {
        self.certificates.iter().filter_map(|der| parse(der)).any(|issuer| {
            issuer.is_ca()
                && issuer.subject() == leaf.issuer()
                && matches!(issuer.name_constraints(), Ok(None))
                && has_signed(
                    &issuer,
                    leaf.tbs_certificate.as_ref(),
                    &leaf.signature_value.data,
                    self.algorithms.all,
                )
        })
    }
}

impl ServerCertVerifier for PrivateCaVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let name_check = if let Some(parsed) = self.pinned(leaf) {
            check_validity(&parsed, now)?;
            check_pinned_name(leaf, &parsed, name)
        } else if let Some(parsed) = version_1(leaf) {
            if !self.has_issued(&parsed) {
                return Err(CertificateError::UnknownIssuer.into());
            }
            check_validity(&parsed, now)?;
            // It has only a Common Name, as the CA's certificates for clients do.
            Err(CertificateError::NotValidForName.into())
        } else {
            let parsed = ParsedCertificate::try_from(leaf)?;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &self.roots,
                intermediates,
                now,
                self.algorithms.all,
            )?;
            verify_server_name(&parsed, name)
        };
        if !self.skip_name_check {
            name_check?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(parsed) = version_1(leaf) else {
            return crypto::verify_tls12_signature(message, leaf, signed, &self.algorithms);
        };
        let is_valid = self.algorithms.mapping.iter().any(|(scheme, algorithms)| {
            *scheme == signed.scheme && has_signed(&parsed, message, signed.signature(), algorithms)
        });
        is_valid.then(HandshakeSignatureValid::assertion).ok_or(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(parsed) = version_1(leaf) else {
            return crypto::verify_tls13_signature(message, leaf, signed, &self.algorithms);
        };
        let key = SubjectPublicKeyInfoDer::from(parsed.public_key().raw);
        crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    let (rest, parsed) = X509Certificate::from_der(der).ok()?;
    rest.is_empty().then_some(parsed)
}

fn version_1(der: &[u8]) -> Option<X509Certificate<'_>> {
    parse(der).filter(|parsed| parsed.version() == X509Version::V1 && parsed.extensions().is_empty())
}

fn has_signed(
    signer: &X509Certificate<'_>,
    message: &[u8],
    signature: &[u8],
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> bool {
    let key = SubjectPublicKeyInfoDer::from(signer.public_key().raw);
    let Ok(key) = RawPublicKeyEntity::try_from(&key) else { return false };
    algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
}

fn check_validity(leaf: &X509Certificate<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    let is_for_servers =
        leaf.extended_key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.server_auth));
    if now < leaf.validity().not_before.timestamp() {
        Err(CertificateError::NotValidYet)
    } else if now > leaf.validity().not_after.timestamp() {
        Err(CertificateError::Expired)
    } else if is_for_servers {
        Ok(())
    } else {
        Err(CertificateError::InvalidPurpose)
    }
}

/// The Common Name counts if there is no alternative name. RFC 6125, 6.4.4.
fn check_pinned_name(
    leaf: &CertificateDer<'_>,
    parsed: &X509Certificate<'_>,
    name: &ServerName<'_>,
) -> Result<(), Error> {
    if !matches!(parsed.subject_alternative_name(), Ok(None)) {
        return verify_server_name(&ParsedCertificate::try_from(leaf)?, name);
    }
    let common_name = parsed.subject().iter_common_name().next().and_then(|field| field.as_str().ok());
    let is_same = common_name.is_some_and(|text| text.eq_ignore_ascii_case(&name.to_str()));
    is_same.then_some(()).ok_or(CertificateError::NotValidForName.into())
}
