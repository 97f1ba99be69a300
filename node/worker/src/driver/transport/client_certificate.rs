//! Certificates of clients: names of the verified chain, and whether a certificate was revoked since the handshake.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use holdfast_node_access::ClientCertificate;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};
use rustls::{DistinguishedName, RootCertStore};
use webpki::{CertRevocationList, EndEntityCert, KeyUsage};
use x509_parser::prelude::{FromDer, X509Certificate, X509Name};

/// Authorities and revocation lists for the certificates of clients.
pub struct ClientAuthorities {
    /// The authorities.
    pub roots: Arc<RootCertStore>,
    /// Algorithms of signatures that are accepted.
    pub algorithms: &'static [&'static dyn SignatureVerificationAlgorithm],
    /// The revocation lists.
    pub revoked: Vec<CertRevocationList<'static>>,
}

impl fmt::Debug for ClientAuthorities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientAuthorities").field("roots", &self.roots.len()).finish_non_exhaustive()
    }
}

impl ClientAuthorities {
    /// Names, serial number and expiry of a certificate that the handshake has verified. `None`: its chain cannot be verified
    /// again, so the names must not be used. A client may send certificates that do not belong to the chain; those do not
    /// count.
    pub(super) fn describe(&self, chain: &[CertificateDer<'_>]) -> Option<ClientCertificate> {
        let (own, others) = chain.split_first()?;
        let end = EndEntityCert::try_from(own).ok()?;
        let (algorithms, roots, usage) = (self.algorithms, &self.roots.roots, KeyUsage::client_auth());
        let path =
            end.verify_for_usage(algorithms, roots, others, UnixTime::now(), usage, None, None).ok()?;
        let (_, parsed) = X509Certificate::from_der(own).ok()?;
        let mut names = vec![common_name(parsed.subject())];
        for certificate in path.intermediate_certificates() {
            let der = certificate.der();
            let (_, parsed) = X509Certificate::from_der(&der).ok()?;
            names.push(common_name(parsed.subject()));
        }
        let authority = DistinguishedName::in_sequence(&path.anchor().subject);
        let (_, authority) = X509Name::from_der(authority.as_ref()).ok()?;
        names.push(common_name(&authority));
        // Who signed a subject with several Common Names may have checked any of them.
        if parsed.subject().iter_common_name().count() > 1 {
            names.clear();
        }
        let expires_at = u64::try_from(parsed.validity().not_after.timestamp()).ok()?;
        let expires_at = Duration::from_secs(expires_at).as_millis().try_into().ok()?;
        Some(ClientCertificate { names, serial: hexadecimal(end.serial()).into(), expires_at })
    }

    /// Whether one of these certificates is in a revocation list.
    pub(super) fn is_revoked(&self, chain: &[CertificateDer<'_>]) -> bool {
        chain.iter().filter_map(|certificate| EndEntityCert::try_from(certificate).ok()).any(|certificate| {
            let of_issuer = self.revoked.iter().filter(|list| list.issuer() == certificate.issuer());
            // A damaged list is refused when it is loaded.
            let mut found = of_issuer.map(|list| list.find_serial(certificate.serial()));
            found.any(|found| !matches!(found, Ok(None)))
        })
    }
}

fn common_name(name: &X509Name<'_>) -> Option<Box<str>> {
    name.iter_common_name().last()?.as_str().ok().map(Into::into)
}

fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
