//! Certificates of clients: the path to their authority, its names, and revocation.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use holdfast_node_access::ClientCertificate;
use holdfast_node_base::cluster_time::TlsDate;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime};
use rustls::{CertificateError, RootCertStore};
use webpki::{CertRevocationList, EndEntityCert, KeyUsage};
use x509_parser::prelude::{FromDer, X509Certificate, X509Name, X509Version};

use super::x509::{RevocationList, is_signed_by};

/// Authorities and revocation lists for the certificates of clients.
pub struct ClientAuthorities {
    /// The authorities.
    pub roots: Arc<RootCertStore>,
    /// Algorithms of signatures that are accepted.
    pub algorithms: &'static [&'static dyn SignatureVerificationAlgorithm],
    /// The revocation lists of version 2.
    pub revoked: Vec<CertRevocationList<'static>>,
    /// All revocation lists, also those of version 1.
    pub lists: Vec<RevocationList>,
    /// The certificates of `roots`.
    pub certificates: Vec<CertificateDer<'static>>,
}

impl fmt::Debug for ClientAuthorities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientAuthorities").field("roots", &self.roots.len()).finish_non_exhaustive()
    }
}

/// A certificate of a verified path, and the key that has signed it.
pub(super) struct PathStep {
    certificate: CertificateDer<'static>,
    issuer_key: SubjectPublicKeyInfoDer<'static>,
}

pub(super) fn parse<'a>(der: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, CertificateError> {
    let parsed = X509Certificate::from_der(der).ok().filter(|(rest, _)| rest.is_empty());
    Ok(parsed.ok_or(CertificateError::BadEncoding)?.1)
}

pub(super) fn is_version_1(certificate: &X509Certificate<'_>) -> bool {
    certificate.version() == X509Version::V1 && certificate.extensions().is_empty()
}

impl ClientAuthorities {
    /// Whether a client's certificate is one that webpki refuses for its form: of version 1, or marked as an authority, as
    /// `openssl req -x509` does by default.
    pub(super) fn needs_direct_path(&self, leaf: &CertificateDer<'_>) -> bool {
        parse(leaf).is_ok_and(|parsed| is_version_1(&parsed) || parsed.is_ca())
    }

    /// The path from a client's certificate to an authority, without that. Revocation is not checked.
    pub(super) fn path(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<Vec<PathStep>, CertificateError> {
        if self.needs_direct_path(leaf) {
            return Ok(vec![PathStep {
                issuer_key: self.direct_issuer(leaf, now)?,
                certificate: leaf.clone().into_owned(),
            }]);
        }
        let end = EndEntityCert::try_from(leaf).map_err(|_| CertificateError::BadEncoding)?;
        let path = end.verify_for_usage(
            self.algorithms,
            &self.roots.roots,
            others,
            now,
            KeyUsage::client_auth(),
            None,
            None,
        );
        let path = path.map_err(|_| CertificateError::UnknownIssuer)?;
        let certificates =
            [leaf.clone()].into_iter().chain(path.intermediate_certificates().map(|issuer| issuer.der()));
        let keys = path.intermediate_certificates().map(|issuer| issuer.subject_public_key_info());
        let steps = certificates.zip(keys.chain([webpki::spki_for_anchor(path.anchor())]));
        Ok(steps
            .map(|(certificate, issuer_key)| PathStep { certificate: certificate.into_owned(), issuer_key })
            .collect())
    }

    /// The key of the configured authority that has signed a valid certificate itself.
    fn direct_issuer(
        &self,
        der: &CertificateDer<'_>,
        now: UnixTime,
    ) -> Result<SubjectPublicKeyInfoDer<'static>, CertificateError> {
        let (leaf, now) = (parse(der)?, i64::try_from(now.as_secs()).unwrap_or(i64::MAX));
        let known: Vec<_> = self.certificates.iter().filter_map(|der| parse(der).ok()).collect();
        let key =
            |issuer: &X509Certificate<'_>| SubjectPublicKeyInfoDer::from(issuer.public_key().raw.to_vec());
        let issuer = known.iter().find(|issuer| {
            // Of version 1 only a root is an authority.
            (issuer.is_ca() || is_version_1(issuer) && issuer.subject() == issuer.issuer())
                && issuer.subject() == leaf.issuer()
                && leaf.signature == leaf.signature_algorithm
                && is_signed_by(der, &key(issuer), self.algorithms)
        });
        let issuer = issuer.ok_or(CertificateError::UnknownIssuer)?;
        let upwards = std::iter::successors(Some(issuer), |below| {
            known.iter().find(|above| above.subject() == below.issuer())
        });
        if upwards.take(known.len()).chain([&leaf]).any(|above| !matches!(above.name_constraints(), Ok(None)))
        {
            Err(CertificateError::ApplicationVerificationFailure)
        } else if !leaf
            .extended_key_usage()
            .is_ok_and(|usage| usage.is_none_or(|usage| usage.value.client_auth))
        {
            Err(CertificateError::InvalidPurpose)
        } else if leaf.extensions().iter().any(|one| one.critical && one.parsed_extension().unsupported()) {
            Err(CertificateError::UnhandledCriticalExtension)
        } else if now < leaf.validity().not_before.timestamp() {
            Err(CertificateError::NotValidYet)
        } else if now > leaf.validity().not_after.timestamp() {
            Err(CertificateError::Expired)
        } else {
            Ok(key(issuer))
        }
    }

    /// Checks that the issuer of a certificate has signed a complete list, and that no list has the certificate.
    pub(super) fn check_revocation(&self, step: &PathStep) -> Result<(), CertificateError> {
        let certificate = parse(&step.certificate)?;
        let mut complete =
            self.lists.iter().filter(|list| list.is_complete && list.issuer == certificate.issuer().as_raw());
        if self.lists.iter().any(|list| list.contains(&certificate)) {
            Err(CertificateError::Revoked)
        } else if self.lists.is_empty()
            || complete.any(|list| is_signed_by(&list.der, &step.issuer_key, self.algorithms))
        {
            Ok(())
        } else {
            Err(CertificateError::UnknownRevocationStatus)
        }
    }

    /// Names, serial number and expiry of a certificate that the handshake has verified. `None`: its chain cannot be verified
    /// again, so the names must not be used. A client may send certificates that do not belong to the chain; those do not
    /// count.
    pub(super) fn describe(&self, chain: &[CertificateDer<'_>]) -> Option<ClientCertificate> {
        let (leaf, others) = chain.split_first()?;
        let parsed = parse(leaf).ok()?;
        let mut names = vec![common_name(parsed.subject())];
        for step in self.path(leaf, others, TlsDate::now()).ok()? {
            names.push(common_name(parse(&step.certificate).ok()?.issuer()));
        }
        // Who signed a subject with several Common Names may have checked any of them.
        if parsed.subject().iter_common_name().count() > 1 {
            names.clear();
        }
        let expires_at = u64::try_from(parsed.validity().not_after.timestamp()).ok()?;
        let expires_at = Duration::from_secs(expires_at).as_millis().try_into().ok()?;
        Some(ClientCertificate { names, serial: hexadecimal(parsed.raw_serial()).into(), expires_at })
    }

    /// Whether one of these certificates is in a revocation list.
    pub(super) fn is_revoked(&self, chain: &[CertificateDer<'_>]) -> bool {
        let mut parsed = chain.iter().filter_map(|certificate| parse(certificate).ok());
        if parsed.any(|certificate| self.lists.iter().any(|list| list.contains(&certificate))) {
            return true;
        }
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
