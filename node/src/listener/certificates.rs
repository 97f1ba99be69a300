//! Certificates of the listeners: loads files into a TLS configuration, and reloads them when they change.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use holdfast_node_base::cluster_time::TlsDate;
use holdfast_node_base::pem;
use holdfast_node_config::{ClientCertificates, ClusterTls, ListenerTls};
use holdfast_node_transport::{ClientVerifier, Tickets, TlsConfig, TlsFiles, limit_records};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::CertificateDer;
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{RootCertStore, ServerConfig};
use x509_parser::extensions::GeneralName;
use x509_parser::x509::X509Version;

/// Interval between two checks of the files.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Permission of users other than the owner and its group to read a file.
const READABLE_BY_OTHERS: u32 = 0o004;

/// Reason why certificates cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// A file cannot be read.
    #[error("cannot read {path}: {source}")]
    File {
        /// The file.
        path: PathBuf,
        /// Error of the PEM reader.
        source: rustls::pki_types::pem::Error,
    },
    /// The content of a file cannot be used.
    #[error("cannot use {path}: {source}")]
    Content {
        /// The file.
        path: PathBuf,
        /// What is wrong with it, and the way out.
        source: std::io::Error,
    },
    /// A file has no certificate.
    #[error("{0} holds no certificate")]
    Empty(PathBuf),
    /// Any user of the machine can read a private key.
    #[error("every user can read the private key {0}; remove this permission (chmod o-r)")]
    Exposed(PathBuf),
    /// A certificate is invalid, or belongs to another key.
    #[error("cannot use {path}: {source}")]
    Invalid {
        /// The file.
        path: PathBuf,
        /// The error.
        source: rustls::Error,
    },
    /// The authorities or revocation lists for clients cannot be used.
    #[error("cannot use {path}: {source}")]
    Clients {
        /// The file.
        path: PathBuf,
        /// The error.
        source: rustls::client::VerifierBuilderError,
    },
    /// TLS cannot be set up.
    #[error("cannot set up TLS")]
    Tls(#[from] rustls::Error),
}

/// Certificate files of a listener, and the TLS configuration for its new connections.
pub(crate) struct Certificates {
    files: ListenerTls,
    versions: Vec<Option<Version>>,
    current: Arc<TlsConfig>,
    tickets: Arc<Tickets>,
}

/// Changes with each change of a file: inode, size, and time of the last change of content or rights.
type Version = (u64, u64, i64, i64);

impl Certificates {
    /// Loads the files of a listener.
    ///
    /// # Errors
    /// [`CertificateError`] if one of them cannot be used. The caller must not open the listener.
    pub(crate) fn load(files: ListenerTls, tickets: Tickets) -> Result<Self, CertificateError> {
        // Read before the files, so that a file that changes in between is loaded again.
        let versions = versions(&files);
        let tickets = Arc::new(tickets);
        let current = Arc::new(TlsConfig::new(configuration(&files, &tickets)?));
        Ok(Self { files, versions, current, tickets })
    }

    /// TLS configuration for new connections. It is replaced when the files change.
    pub(crate) fn current(&self) -> Arc<TlsConfig> {
        Arc::clone(&self.current)
    }

    /// Reloads the files if one has changed. `None`: nothing has changed. Open connections stay.
    ///
    /// # Errors
    /// [`CertificateError`] if one of them cannot be used. The old ones stay in force until the files change again.
    pub(super) fn reload(&mut self) -> Option<Result<(), CertificateError>> {
        let versions = versions(&self.files);
        if versions == self.versions {
            return None;
        }
        self.versions = versions;
        Some(configuration(&self.files, &self.tickets).map(|config| self.current.replace(config)))
    }
}

/// The faults of all files of a listener. [`Certificates::load`] stops at the first.
pub(crate) fn listener_certificate_faults(files: &ListenerTls) -> Vec<CertificateError> {
    let mut faults = Vec::new();
    for (cert, key) in &files.pairs {
        let unreadable = [read(cert, pem::certificates).err(), read(key, pem::private_key).err()];
        if unreadable.iter().all(Option::is_none) {
            faults.extend(pair(cert, key).err());
        }
        faults.extend(unreadable.into_iter().flatten());
    }
    if let ClientCertificates::Optional { ca, crl } | ClientCertificates::Required { ca, crl } =
        &files.clients
    {
        let of_lists = crl.as_deref().and_then(|crl| read(crl, pem::revocation_lists).err());
        faults.extend(verifier(ca, crl.as_deref().filter(|_| of_lists.is_none()), false).err());
        faults.extend(of_lists);
    }
    faults
}

/// The files of the cluster link that cannot be read or parsed.
pub(crate) fn link_certificate_faults(files: &ClusterTls) -> Vec<CertificateError> {
    let faults = [
        read(&files.ca, pem::certificates).err(),
        read(&files.cert, pem::chain).err(),
        read(&files.key, pem::private_key).err(),
    ];
    faults.into_iter().flatten().collect()
}

fn versions(files: &ListenerTls) -> Vec<Option<Version>> {
    let pairs = files.pairs.iter().flat_map(|(cert, key)| [cert, key]);
    let of_clients = match &files.clients {
        ClientCertificates::None => None,
        ClientCertificates::Optional { ca, crl } | ClientCertificates::Required { ca, crl } => {
            Some([Some(ca), crl.as_ref()])
        }
    };
    let paths = pairs.chain(of_clients.into_iter().flatten().flatten());
    let version = |path: &PathBuf| {
        let file = fs::metadata(path).ok()?;
        Some((file.ino(), file.size(), file.ctime(), file.ctime_nsec()))
    };
    paths.map(version).collect()
}

fn configuration(files: &ListenerTls, tickets: &Arc<Tickets>) -> Result<TlsFiles, CertificateError> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let keys = files.pairs.iter().map(|(cert, key)| pair(cert, key));
    let resolver = Arc::new(BySni(keys.collect::<Result<_, _>>()?));
    let versions = if files.requires_tls_1_3 { &[&rustls::version::TLS13] } else { rustls::DEFAULT_VERSIONS };
    // No early data: it could be replayed.
    let builder =
        ServerConfig::builder_with_details(provider, Arc::new(TlsDate)).with_protocol_versions(versions)?;
    let mut clients = None;
    let mut config = match &files.clients {
        ClientCertificates::None => {
            let mut config = builder.with_no_client_auth().with_cert_resolver(resolver);
            config.ticketer = Arc::<Tickets>::clone(tickets);
            config.send_tls13_tickets = 1;
            config
        }
        ClientCertificates::Optional { ca, crl } | ClientCertificates::Required { ca, crl } => {
            let optional = matches!(files.clients, ClientCertificates::Optional { .. });
            let verifier = Arc::new(verifier(ca, crl.as_deref(), optional)?);
            clients = Some(Arc::clone(&verifier.authorities));
            let mut config = builder.with_client_cert_verifier(verifier).with_cert_resolver(resolver);
            // Without resumption each connection shows a certificate, which may have expired or been revoked.
            config.send_tls13_tickets = 0;
            config
        }
    };
    if let Some(bytes) = files.record_bytes_max {
        limit_records(&mut config, bytes);
    }
    config.session_storage = Arc::new(NoServerSessionStorage {});
    Ok(TlsFiles { server: Arc::new(config), clients })
}

fn verifier(ca: &Path, crl: Option<&Path>, optional: bool) -> Result<ClientVerifier, CertificateError> {
    let (mut roots, certificates) = (RootCertStore::empty(), read(ca, pem::certificates)?);
    // Of version 1 only a root is an authority.
    let is_old_leaf = |der| {
        x509_parser::parse_x509_certificate(der).is_ok_and(|(_, parsed)| {
            parsed.version() == X509Version::V1 && parsed.subject() != parsed.issuer()
        })
    };
    for certificate in certificates.iter().filter(|der| !is_old_leaf(der)) {
        roots
            .add(certificate.clone())
            .map_err(|source| CertificateError::Invalid { path: ca.to_owned(), source })?;
    }
    let lists = crl.map_or(Ok(Vec::new()), |crl| read(crl, pem::revocation_lists))?;
    let has_roots = !roots.is_empty();
    let verifier = ClientVerifier::new(roots, certificates, lists, optional);
    verifier.map_err(|source| CertificateError::Clients {
        path: crl.filter(|_| has_roots).unwrap_or(ca).to_owned(),
        source,
    })
}

fn read<T>(path: &Path, parse: fn(&[u8]) -> std::io::Result<T>) -> Result<T, CertificateError> {
    let bytes = fs::read(path).map_err(rustls::pki_types::pem::Error::Io);
    let bytes = bytes.map_err(|source| CertificateError::File { path: path.to_owned(), source })?;
    parse(&bytes).map_err(|source| CertificateError::Content { path: path.to_owned(), source })
}

/// A certificate and the DNS names that it is valid for.
#[derive(Debug)]
struct Named {
    names: Vec<String>,
    key: Arc<CertifiedKey>,
}

fn pair(cert: &Path, key: &Path) -> Result<Named, CertificateError> {
    let (chain, private) = (read(cert, pem::certificates)?, read(key, pem::private_key)?);
    if fs::metadata(key).is_ok_and(|file| file.mode() & READABLE_BY_OTHERS != 0) {
        return Err(CertificateError::Exposed(key.to_owned()));
    }
    let key = pem::certified_key(&chain, &private)
        .map_err(|source| CertificateError::Content { path: cert.to_owned(), source })?;
    Ok(Named { names: dns_names(&key.cert[0]), key: Arc::new(key) })
}

/// The names in lower case. Without alternative names it is the Common Name, as for OpenSSL.
fn dns_names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Ok((_, parsed)) = x509_parser::parse_x509_certificate(certificate) else { return Vec::new() };
    let Ok(Some(alternative)) = parsed.subject_alternative_name() else {
        return parsed
            .subject()
            .iter_common_name()
            .filter_map(|name| Some(name.as_str().ok()?.to_ascii_lowercase()))
            .collect();
    };
    let names = alternative.value.general_names.iter();
    names
        .filter_map(|name| {
            if let GeneralName::DNSName(name) = name { Some(name.to_ascii_lowercase()) } else { None }
        })
        .collect()
}

/// What clients must know about the certificate of a listener.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct CertificateSummary {
    /// Its first DNS name.
    pub(crate) name: Option<String>,
    /// Whether a CA of `holdfast cert` has issued it.
    pub(crate) has_own_ca: bool,
}

/// Summarizes the first certificate of a listener. `None`: it cannot be read.
pub(crate) fn summarize_certificate(files: &ListenerTls) -> Option<CertificateSummary> {
    let (path, _) = files.pairs.first()?;
    let chain = read(path, pem::certificates).ok()?;
    let leaf = chain.first()?;
    let (_, parsed) = x509_parser::parse_x509_certificate(leaf).ok()?;
    let mut issuers = parsed.issuer().iter_common_name().filter_map(|name| name.as_str().ok());
    let has_own_ca = issuers.any(|name| name.starts_with("Holdfast "));
    Some(CertificateSummary { name: dns_names(leaf).into_iter().next(), has_own_ca })
}

/// Chooses the certificate by the name that the client asks for (SNI), else the first one.
#[derive(Debug)]
struct BySni(Vec<Named>);

impl ResolvesServerCert for BySni {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let usable = |named: &&Named| named.key.key.choose_scheme(hello.signature_schemes()).is_some();
        let asked = hello.server_name().map(str::to_ascii_lowercase);
        let of_name = |named: &&Named| {
            asked.as_deref().is_some_and(|asked| named.names.iter().any(|name| matches_name(name, asked)))
        };
        let found = self.0.iter().filter(usable).find(of_name).or_else(|| self.0.iter().find(usable));
        found.or(self.0.first()).map(|named| Arc::clone(&named.key))
    }
}

/// Whether a certificate for `name` is one for `asked`. `*` stands for the first label.
fn matches_name(name: &str, asked: &str) -> bool {
    match name.strip_prefix("*.") {
        Some(parent) => asked.split_once('.').is_some_and(|(_, rest)| rest == parent),
        None => name == asked,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_stands_for_one_label() {
        for (name, asked, expected) in [
            ("kelp.example", "kelp.example", true),
            ("*.kelp.example", "a.kelp.example", true),
            ("*.kelp.example", "kelp.example", false),
            ("*.kelp.example", "a.b.kelp.example", false),
            ("kelp.example", "a.kelp.example", false),
        ] {
            assert_eq!(matches_name(name, asked), expected, "{name} {asked}");
        }
    }

    #[test]
    fn certificates_are_loaded_again_when_they_change() {
        use std::os::unix::fs::PermissionsExt;

        use holdfast_cluster::link::cert::write_server_files;

        let dir = tempfile::tempdir().expect("a folder");
        let path = |name: &str| dir.path().join(name);
        write_server_files(dir.path(), &["localhost".to_owned()]).expect("written");
        let pairs = vec![(path("server.pem"), path("server.key"))];
        let files = ListenerTls {
            pairs,
            clients: ClientCertificates::None,
            record_bytes_max: None,
            requires_tls_1_3: false,
        };
        let tickets = || Tickets::new(Arc::default(), "mqtts");
        let mut loaded = Certificates::load(files.clone(), tickets()).expect("good files");
        assert!(loaded.reload().is_none());
        let old = fs::read(path("server.pem")).expect("there");
        fs::remove_file(path("server.pem")).expect("there");
        assert!(matches!(loaded.reload(), Some(Err(CertificateError::File { .. }))));
        assert!(loaded.reload().is_none(), "it is tried once");
        fs::write(path("server.pem"), old).expect("written");
        assert!(matches!(loaded.reload(), Some(Ok(()))));
        fs::set_permissions(path("server.key"), fs::Permissions::from_mode(0o644)).expect("set");
        assert!(matches!(Certificates::load(files, tickets()), Err(CertificateError::Exposed(_))));
    }

    #[test]
    fn a_revoked_certificate_is_refused_and_others_are_not() {
        use holdfast_cluster::link::cert::write_client_files;
        use rcgen::{
            CertificateRevocationListParams, Issuer, KeyIdMethod, KeyPair, RevokedCertParams, SerialNumber,
            date_time_ymd,
        };
        use rustls::pki_types::UnixTime;
        use rustls::pki_types::pem::PemObject;
        use rustls::server::danger::ClientCertVerifier;

        let dir = tempfile::tempdir().expect("a folder");
        let path = |name: &str| dir.path().join(name);
        let client = |name: &str| {
            write_client_files(dir.path(), name).expect("written");
            CertificateDer::from_pem_file(path(&format!("{name}.pem"))).expect("a certificate")
        };
        let (diver, eel) = (client("diver"), client("eel"));
        let read = |name: &str| fs::read_to_string(path(name)).expect("there");
        let key = KeyPair::from_pem(&read("ca.key")).expect("a key");
        let issuer = Issuer::from_ca_cert_pem(&read("ca.pem"), key).expect("an authority");
        let serial =
            x509_parser::parse_x509_certificate(&diver).expect("a certificate").1.raw_serial().to_vec();
        let revoked = RevokedCertParams {
            serial_number: SerialNumber::from_slice(&serial),
            revocation_time: date_time_ymd(2025, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2025, 1, 1),
            next_update: date_time_ymd(4000, 1, 1),
            crl_number: SerialNumber::from(1_u64),
            issuing_distribution_point: None,
            revoked_certs: vec![revoked],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let list = list.signed_by(&issuer).expect("signed").pem().expect("text");
        fs::write(path("clients.crl"), list).expect("written");
        let verifier = verifier(&path("ca.pem"), Some(&path("clients.crl")), false).expect("good files");
        let refused = |certificate| verifier.verify_client_cert(certificate, &[], UnixTime::now()).err();
        assert_eq!(refused(&diver), Some(rustls::CertificateError::Revoked.into()));
        assert_eq!(refused(&eel), None);
    }
}
