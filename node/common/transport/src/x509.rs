//! Signatures and revocation lists in the forms of X.509 that webpki does not read. It still verifies the signatures.

use std::collections::HashSet;

use rustls::pki_types::{SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};
use webpki::RawPublicKeyEntity;
use x509_parser::asn1_rs::{BitString, Sequence};
use x509_parser::oid_registry::OID_X509_EXT_ISSUER_DISTRIBUTION_POINT;
use x509_parser::prelude::{CertificateRevocationList, FromDer, X509Certificate};

/// Algorithms of signatures that are accepted.
pub(super) type Algorithms = &'static [&'static dyn SignatureVerificationAlgorithm];

/// Whether `key` has signed a certificate or revocation list. RFC 5280, 4.1 and 5.1.
pub(super) fn is_signed_by(der: &[u8], key: &SubjectPublicKeyInfoDer<'_>, algorithms: Algorithms) -> bool {
    let verify = || {
        let parts = Sequence::from_der(der).ok()?.1.content;
        let (rest, _) = Sequence::from_der(&parts).ok()?;
        let signed = &parts[..parts.len() - rest.len()];
        let (rest, algorithm) = Sequence::from_der(rest).ok()?;
        let (_, signature) = BitString::from_der(rest).ok()?;
        let key = RawPublicKeyEntity::try_from(key).ok()?;
        let mut named = algorithms.iter().filter(|known| *known.signature_alg_id() == *algorithm.content);
        Some(named.any(|known| key.verify_signature(*known, signed, &signature.data).is_ok()))
    };
    verify().unwrap_or(false)
}

/// A revocation list of any version. Its signature is not verified yet.
pub struct RevocationList {
    pub(super) der: Vec<u8>,
    pub(super) issuer: Vec<u8>,
    serials: HashSet<Vec<u8>>,
    /// Whether it speaks of all certificates of its issuer, and has no extension that changes its meaning.
    pub(super) is_complete: bool,
}

impl RevocationList {
    pub(super) fn parse(der: &[u8]) -> Option<Self> {
        let (_, list) = CertificateRevocationList::from_der(der).ok()?;
        let entries = || list.iter_revoked_certificates();
        let mut extensions = list.extensions().iter().chain(entries().flat_map(|entry| entry.extensions()));
        Some(Self {
            der: der.to_vec(),
            issuer: list.issuer().as_raw().to_vec(),
            serials: entries().map(|entry| entry.serial().to_bytes_be()).collect(),
            is_complete: !extensions.any(|extension| {
                extension.critical || extension.oid == OID_X509_EXT_ISSUER_DISTRIBUTION_POINT
            }),
        })
    }

    pub(super) fn contains(&self, certificate: &X509Certificate<'_>) -> bool {
        self.issuer == certificate.issuer().as_raw()
            && self.serials.contains(&certificate.serial.to_bytes_be())
    }
}
