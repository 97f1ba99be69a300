//! Certificates, revocation lists and private keys, in PEM or DER. Each error says what to do with the file.

use std::io::{Error, Result};

use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use x509_parser::asn1_rs::Sequence;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::text;

/// Whether the bytes are one value in DER, and no text.
pub fn is_der(bytes: &[u8]) -> bool {
    std::str::from_utf8(bytes).is_err() && Sequence::from_der(bytes).is_ok_and(|(rest, _)| rest.is_empty())
}

/// PEM as a strict reader takes it. Text between its sections may have any encoding.
pub fn normalized(bytes: &[u8]) -> String {
    let text = text::decode(bytes).unwrap_or_else(|_| String::from_utf8_lossy(bytes).into_owned());
    // A file without a last line end may have been joined with the next one.
    let text = text.replace('\u{feff}', "").replace("----------BEGIN", "-----\n-----BEGIN");
    text.lines().flat_map(|line| [line.trim(), "\n"]).collect()
}

fn sections<T: PemObject + From<Vec<u8>>>(bytes: &[u8], kind: &str) -> Result<Vec<T>> {
    if is_der(bytes) {
        return Ok(vec![bytes.to_vec().into()]);
    }
    match T::pem_slice_iter(normalized(bytes).as_bytes()).collect::<std::result::Result<Vec<T>, _>>() {
        Ok(all) if all.is_empty() => Err(Error::other(format!("it contains no {kind} in PEM or DER"))),
        Ok(all) => Ok(all),
        Err(_) => Err(Error::other("a PEM section is incomplete or is not valid Base64")),
    }
}

/// The certificates of a file in their order; at least one.
pub fn certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>> {
    let text = (!is_der(bytes)).then(|| normalized(bytes).replace(" TRUSTED CERTIFICATE-", " CERTIFICATE-"));
    let mut all: Vec<CertificateDer<'_>> =
        sections(text.as_ref().map_or(bytes, String::as_bytes), "certificate")?;
    // OpenSSL appends what a certificate is trusted or rejected for.
    let has_trust_settings =
        |der: &mut CertificateDer<'_>| Sequence::from_der(der).is_ok_and(|(rest, _)| !rest.is_empty());
    if all.extract_if(.., has_trust_settings).count() > 0 {
        let reason =
            "certificates with trust settings are not supported; remove them with `openssl x509 -in FILE`";
        if all.is_empty() {
            return Err(Error::other(reason));
        }
        tracing::warn!("{reason}");
    }
    parse(&all)?;
    Ok(all)
}

fn parse<'a>(all: &'a [CertificateDer<'_>]) -> Result<Vec<X509Certificate<'a>>> {
    let invalid = |_| {
        Error::other(
            "it contains data that is not an X.509 certificate; unpack PKCS #12 with `openssl pkcs12 -nodes -in FILE`",
        )
    };
    all.iter().map(|der| Ok(X509Certificate::from_der(der).map_err(invalid)?.1)).collect()
}

/// The revocation lists of a file; at least one.
pub fn revocation_lists(bytes: &[u8]) -> Result<Vec<CertificateRevocationListDer<'static>>> {
    sections(bytes, "revocation list")
}

/// The private key of a file, if TLS can sign with it.
pub fn private_key(bytes: &[u8]) -> Result<PrivateKeyDer<'static>> {
    let text = normalized(bytes);
    let key = if is_der(bytes) {
        PrivateKeyDer::try_from(bytes.to_vec()).map_err(|_| {
            "it is encrypted or is not a key; decrypt it with `openssl pkey -in FILE`, or unpack it with `openssl pkcs12 -nodes -in FILE`"
        })
    } else {
        PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| match text.contains("ENCRYPTED") {
            true => "the key is encrypted; decrypt it with `openssl pkey -in FILE -out NEW`",
            false => "it contains no private key in PEM or DER",
        })
    };
    let key = key.map_err(Error::other)?;
    let unsupported = "the key is not RSA with 2048 to 8192 bits, P-256, P-384, P-521 or Ed25519; make a new key and certificate, for \
        example with `holdfast cert server`, or unpack PKCS #12 with `openssl pkcs12 -nodes -in FILE`";
    any_supported_type(&key).map_err(|_| Error::other(unsupported))?;
    Ok(key)
}

/// The certificates of a file, beginning with the one that has issued none of the others.
pub fn chain(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>> {
    let all = certificates(bytes)?;
    let parsed = parse(&all)?;
    let leaf = parsed.iter().position(|leaf| parsed.iter().all(|other| other.issuer() != leaf.subject()));
    Ok(order_from(leaf.unwrap_or(0), &parsed).map(|at| all[at].clone()).collect())
}

/// A key with its chain, whatever the order and the X.509 version of the certificates.
pub fn certified_key(all: &[CertificateDer<'static>], key: &PrivateKeyDer<'_>) -> Result<CertifiedKey> {
    let (key, parsed) = (any_supported_type(key).map_err(Error::other)?, parse(all)?);
    let leaf = parsed.iter().position(|leaf| key.public_key().as_deref() == Some(leaf.public_key().raw));
    let leaf = leaf.ok_or_else(|| {
        Error::other(
            "none of its certificates matches the private key; use the key that belongs to this certificate",
        )
    })?;
    Ok(CertifiedKey::new(order_from(leaf, &parsed).map(|at| all[at].clone()).collect(), key))
}

/// Indices: the leaf, then the issuer of each, then the rest.
fn order_from(leaf: usize, all: &[X509Certificate<'_>]) -> impl Iterator<Item = usize> + use<> {
    let (mut order, mut last) = (vec![leaf], leaf);
    let mut rest: Vec<usize> = (0..all.len()).filter(|at| *at != leaf).collect();
    while let Some(issuer) = rest.iter().position(|at| all[*at].subject() == all[last].issuer()) {
        last = rest.remove(issuer);
        order.push(last);
    }
    order.into_iter().chain(rest)
}
