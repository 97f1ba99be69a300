//! Certificates and keys of listeners and bridges.

use base64::prelude::*;
use holdfast_node_base::pem;
use toml::Table;
use x509_parser::parse_x509_certificate;

use super::conf::{Directive, Section};
use super::roots::{Roots, unreadable};
use super::settings::{Settings, inside};
use crate::report::Outcome;
use crate::source::read_bytes;

/// The content of the file that a directive names.
pub(super) fn content(directive: &Directive, roots: Roots<'_>) -> Option<Vec<u8>> {
    let path = roots.locate(&directive.value);
    directive.ok(read_bytes(&path).map_err(|error| unreadable(&path, &error)))
}

/// The certificates of a file, or those of a `capath` that OpenSSL finds by their hashed names. In DER.
pub(super) fn certificates(directive: &Directive, roots: Roots<'_>) -> Vec<Vec<u8>> {
    let path = roots.locate(&directive.value);
    let files = if directive.name.ends_with("capath") {
        directive.ok(roots.files_in(&path, |extension| extension.parse::<u8>().is_ok())).unwrap_or_default()
    } else {
        vec![path]
    };
    let found = files.iter().filter_map(|file| {
        directive.ok(read_bytes(file)
            .and_then(|bytes| pem::certificates(&bytes))
            .map_err(|error| unreadable(file, &error)))
    });
    found.flatten().map(|certificate| certificate.to_vec()).collect()
}

pub(super) fn to_pem(certificates: &[Vec<u8>]) -> Vec<u8> {
    let lines =
        |der: &[u8]| String::from_iter(der.chunks(48).map(|line| BASE64_STANDARD.encode(line) + "\n"));
    String::from_iter(
        certificates
            .iter()
            .map(|der| format!("-----BEGIN CERTIFICATE-----\n{}-----END CERTIFICATE-----\n", lines(der))),
    )
    .into()
}

/// Adds the intermediate certificates among the authorities, as OpenSSL does for a single certificate.
fn complete(chain: &mut Vec<Vec<u8>>, authorities: &[Vec<u8>]) {
    let is_issuer =
        |upper: &[u8], lower: &[u8]| match (parse_x509_certificate(upper), parse_x509_certificate(lower)) {
            (Ok((_, upper)), Ok((_, lower))) => {
                upper.subject() == lower.issuer() && upper.subject() != upper.issuer()
            }
            _ => false,
        };
    while let Some(issuer) = chain
        .last()
        .and_then(|last| authorities.iter().find(|upper| !chain.contains(upper) && is_issuer(upper, last)))
    {
        chain.push(issuer.clone());
    }
}

/// The settings of a listener for TLS; empty if it has none. `None`: a directive has an error.
pub(super) fn of_listener(section: &Section, roots: Roots<'_>, settings: &mut Settings) -> Option<Table> {
    let (mut table, required) =
        (Table::new(), section.get("require_certificate").filter(|directive| directive.is_on()));
    let (Some(cert), Some(key)) = (section.get("certfile"), section.get("keyfile")) else {
        section
            .all("tls_version")
            .for_each(|version| version.mark(Outcome::NotNeeded, "the listener has no TLS"));
        return section
            .get("certfile keyfile cafile capath")
            .or(required)
            .map_or(Some(table), |directive| directive.ok(Err("TLS needs both certfile and keyfile")));
    };
    let mut copy = |directives: &[&Directive], name, content| {
        let path = settings.add_file("tls", name, content);
        directives.iter().for_each(|directive| {
            directive.taken(format!("copied to {path}; renew it there"));
        });
        inside(&path)
    };
    let (mut chain, named) = (
        certificates(cert, roots),
        Vec::from_iter(["cafile", "capath"].into_iter().filter_map(|name| section.get(name))),
    );
    let is_needed = |directive: &&&Directive| required.is_some() || roots.locate(&directive.value).is_file();
    let authorities =
        Vec::from_iter(named.iter().filter(is_needed).flat_map(|directive| certificates(directive, roots)));
    if chain.len() == 1 {
        complete(&mut chain, &authorities);
        named.iter().filter(|_| chain.len() > 1).for_each(|directive| {
            directive.taken("its intermediate certificates follow that of the server");
        });
    }
    table.insert("cert".into(), vec![copy(&[cert], "server.pem", to_pem(&chain))].into());
    table.insert("key".into(), vec![copy(&[key], "server.key", content(key, roots)?)].into());
    if let Some(version) = section.get("tls_version").filter(|version| version.word() == "tlsv1.3") {
        version.taken("tls_version_min");
        table.insert("tls_version_min".into(), "1.3".into());
    }
    if let Some(required) = required {
        required.taken("client_certificate").ok(authorities
            .first()
            .ok_or("cafile and capath contain no CA certificate; a capath needs `openssl rehash`"))?;
        table.insert("client_certificate".into(), "required".into());
        table.insert("client_ca".into(), copy(&named, "client-ca.pem", to_pem(&authorities)).into());
        if let Some(crl) = section.get("crlfile") {
            table.insert("client_crl".into(), copy(&[crl], "client.crl", content(crl, roots)?).into());
        }
    } else {
        mark_missing_identity(section);
    }
    Some(table)
}

/// Without `require_certificate` mosquitto asks for no certificate, and then refuses each client for the lack of a name in it.
fn mark_missing_identity(section: &Section) {
    let text = "without `require_certificate true` mosquitto admits nobody on this listener, and Holdfast admits clients \
        without a certificate; add that line, or remove the listener";
    let directives = ["use_identity_as_username", "use_subject_as_username"].map(|name| section.get(name));
    for directive in directives.into_iter().flatten().filter(|directive| directive.is_on()) {
        directive.mark(Outcome::NeedsConsent, text);
    }
}
