//! Creates a private certificate authority, the node certificates of a cluster, and certificates for MQTT over TLS.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use holdfast_log::NodeId;
use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType,
};
use rustls::pki_types::CertificateDer;

use crate::files::{pem, text};

const NODE_URI: &str = "holdfast://node/";

/// Reasons why the certificates were not created.
#[derive(Debug, thiserror::Error)]
pub enum CertError {
    /// A file exists and may be in use.
    #[error("{0} already exists and will not be overwritten")]
    Exists(PathBuf),
    /// A file or folder cannot be written.
    #[error("cannot write {path}")]
    Io {
        /// The file or folder.
        path: PathBuf,
        /// Error of the operating system.
        source: io::Error,
    },
    /// A file of the authority cannot be read.
    #[error("cannot read {path}")]
    Read {
        /// The file.
        path: PathBuf,
        /// Error of the operating system.
        source: io::Error,
    },
    /// The key in the folder of an authority belongs to none of its certificates.
    #[error("{0}/ca.key is not the key of {0}/ca.pem; use the two files that were created together")]
    OtherKey(PathBuf),
    /// A key or certificate cannot be generated.
    #[error("cannot generate a certificate")]
    Make(#[from] rcgen::Error),
}

/// The folder of the authority that signs a certificate. Its files are `ca.pem` and `ca.key`.
#[derive(Clone, Copy, Debug)]
pub enum Authority<'a> {
    /// The files must exist.
    Existing(&'a Path),
    /// They are created if both are missing.
    CreatedIfMissing(&'a Path),
}

/// The holder of a certificate.
#[derive(Clone, Copy, Debug)]
pub enum Subject<'a> {
    /// A node on the link. Its files are `node-N.pem` and `node-N.key`.
    Node(NodeId),
    /// Listeners that clients reach under these DNS names and IP addresses: `server.pem` and `server.key`.
    Server(&'a [String]),
    /// The MQTT client of this name: `NAME.pem` and `NAME.key`.
    Client(&'a str),
}

/// The result of [`issue`].
#[derive(Debug)]
pub struct Issued {
    /// The paths of all new files.
    pub files: Vec<PathBuf>,
    /// Whether the authority was created, so that nobody trusts it yet.
    pub has_new_authority: bool,
}

/// Writes `ca.pem`, `ca.key`, and `node-N.pem` and `node-N.key` for each node from 1 to `nodes`, into `dir`.
/// Returns the paths.
///
/// Keys are readable by the owner only. Certificates do not expire: the holder of `ca.key` can replace them at any
/// time, and running nodes load the new files. No node needs `ca.key`, so keep it elsewhere.
///
/// # Errors
/// [`CertError`] if one of the files exists or cannot be written. Existing files are never overwritten; the caller
/// can choose another folder.
pub fn write_files(dir: &Path, nodes: u16) -> Result<Vec<PathBuf>, CertError> {
    let mut files = Vec::new();
    let ca_key = generate_key()?;
    let ca = authority("Holdfast cluster CA")?;
    let certificate = ca.self_signed(&ca_key)?;
    files.push((dir.join("ca.pem"), certificate.pem(), PUBLIC));
    files.push((dir.join("ca.key"), ca_key.serialize_pem(), SECRET));
    let issuer = Issuer::new(ca, ca_key);
    for node in 1..=nodes {
        let key = generate_key()?;
        let certificate = node_params(NodeId::new(node.into()))?.signed_by(&key, &issuer)?;
        files.push((dir.join(format!("node-{node}.pem")), certificate.pem(), PUBLIC));
        files.push((dir.join(format!("node-{node}.key")), key.serialize_pem(), SECRET));
    }
    if let Some((path, ..)) = files.iter().find(|(path, ..)| path.exists()) {
        return Err(CertError::Exists(path.clone()));
    }
    fs::create_dir_all(dir).map_err(|source| CertError::Io { path: dir.to_owned(), source })?;
    files.into_iter().map(|(path, text, mode)| write(path, &text, mode)).collect()
}

/// Writes a certificate to `dir`, with a copy of `ca.pem` and, at last, its key. The key of the authority stays in its folder.
///
/// # Errors
/// [`CertError`] if `dir` has the certificate or another authority, or a file cannot be read or written. Existing files are never
/// overwritten.
pub fn issue(authority: Authority<'_>, dir: &Path, subject: Subject<'_>) -> Result<Issued, CertError> {
    let (name, mut params) = subject.name_and_params()?;
    let [certificate_path, key_path] = ["pem", "key"].map(|end| dir.join(format!("{name}.{end}")));
    if let Some(path) = [&certificate_path, &key_path].into_iter().find(|path| path.exists()) {
        return Err(CertError::Exists(path.clone()));
    }
    let mut files = authority.create_if_missing()?;
    let has_new_authority = !files.is_empty();
    let ca = read(authority.folder().join("ca.pem"))?;
    let issuer = issuer_of(authority.folder(), &ca)?;
    fs::create_dir_all(dir).map_err(|source| CertError::Io { path: dir.to_owned(), source })?;
    let copy = dir.join("ca.pem");
    if !text::read(&copy).is_ok_and(|found| found == ca) {
        files.push(write(copy, &ca, PUBLIC)?);
    }
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.use_authority_key_identifier_extension = true;
    let key = generate_key()?;
    let certificate = params.signed_by(&key, &issuer)?;
    files.push(write(certificate_path, &certificate.pem(), PUBLIC)?);
    files.push(write(key_path, &key.serialize_pem(), SECRET)?);
    Ok(Issued { files, has_new_authority })
}

/// Issues a certificate for [`Subject::Server`] with the authority of `dir`. Returns the paths of all new files.
///
/// # Errors
/// As in [`issue`].
pub fn write_server_files(dir: &Path, hosts: &[String]) -> Result<Vec<PathBuf>, CertError> {
    Ok(issue(Authority::CreatedIfMissing(dir), dir, Subject::Server(hosts))?.files)
}

/// The same for [`Subject::Client`].
///
/// # Errors
/// As in [`issue`].
pub fn write_client_files(dir: &Path, name: &str) -> Result<Vec<PathBuf>, CertError> {
    Ok(issue(Authority::CreatedIfMissing(dir), dir, Subject::Client(name))?.files)
}

impl Subject<'_> {
    /// The name of its files without their extensions, and the content of its certificate.
    fn name_and_params(self) -> Result<(String, CertificateParams), CertError> {
        match self {
            Self::Node(node) => Ok((format!("node-{}", node.get()), node_params(node)?)),
            Self::Server(hosts) => {
                let mut params = params_for(hosts)?;
                params
                    .distinguished_name
                    .push(DnType::CommonName, hosts.first().map_or("server", String::as_str));
                params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
                Ok(("server".to_owned(), params))
            }
            Self::Client(name) => {
                let mut params = params_for(&[])?;
                params.distinguished_name.push(DnType::CommonName, name);
                params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
                Ok((name.to_owned(), params))
            }
        }
    }
}

impl<'a> Authority<'a> {
    /// The folder.
    pub fn folder(self) -> &'a Path {
        let (Self::Existing(dir) | Self::CreatedIfMissing(dir)) = self;
        dir
    }

    /// Returns the files of the authority if they are new.
    fn create_if_missing(self) -> Result<Vec<PathBuf>, CertError> {
        let Self::CreatedIfMissing(dir) = self else { return Ok(Vec::new()) };
        let [ca_path, key_path] = ["ca.pem", "ca.key"].map(|name| dir.join(name));
        if ca_path.exists() || key_path.exists() {
            return Ok(Vec::new());
        }
        fs::create_dir_all(dir).map_err(|source| CertError::Io { path: dir.to_owned(), source })?;
        let key = generate_key()?;
        let certificate = authority("Holdfast CA")?.self_signed(&key)?.pem();
        Ok(vec![write(ca_path, &certificate, PUBLIC)?, write(key_path, &key.serialize_pem(), SECRET)?])
    }
}

/// The authority of a folder. `ca` is its `ca.pem`, which has two certificates during a change of the authority.
fn issuer_of(dir: &Path, ca: &str) -> Result<Issuer<'static, KeyPair>, CertError> {
    let unusable = |name: &str, source| CertError::Read { path: dir.join(name), source };
    let key = pem::private_key(read(dir.join("ca.key"))?.as_bytes())
        .map_err(|source| unusable("ca.key", source))?;
    let key = KeyPair::try_from(&key)?;
    let certificates = pem::certificates(ca.as_bytes()).map_err(|source| unusable("ca.pem", source))?;
    // Any key signs, but nobody could verify the signature of another one.
    let has_key = |der: &&CertificateDer<'_>| {
        x509_parser::parse_x509_certificate(der)
            .is_ok_and(|(_, parsed)| *parsed.public_key().subject_public_key.data == *key.public_key_raw())
    };
    let certificate = certificates.iter().find(has_key).ok_or_else(|| CertError::OtherKey(dir.to_owned()))?;
    Ok(Issuer::from_ca_cert_der(certificate, key)?)
}

/// URI by which a certificate names a node.
pub(super) fn node_uri(node: NodeId) -> String {
    format!("{NODE_URI}{}", node.get())
}

/// Node that a URI of [`node_uri`] names. `None` for any other URI.
pub(super) fn node_of_uri(uri: &str) -> Option<NodeId> {
    let number: u64 = uri.strip_prefix(NODE_URI)?.parse().ok()?;
    let node = NodeId::new(number);
    (number != 0 && node_uri(node) == uri).then_some(node)
}

/// Node that the DNS name `node-N.holdfast.invalid` names, for issuers that cannot write a URI, such as Helm. `None` for any
/// other name. No host has such a name (RFC 6761, 6.4).
pub(super) fn node_of_dns_name(name: &str) -> Option<NodeId> {
    let number = name.strip_prefix("node-")?.strip_suffix(".holdfast.invalid")?;
    node_of_uri(&format!("{NODE_URI}{number}"))
}

/// A certificate is valid from 1970, so also for a peer whose clock is not set.
fn params_for(hosts: &[String]) -> Result<CertificateParams, CertError> {
    let mut params = CertificateParams::new(hosts)?;
    params.not_before = rcgen::date_time_ymd(1970, 1, 1);
    Ok(params)
}

pub(super) fn authority(name: &str) -> Result<CertificateParams, CertError> {
    let mut params = params_for(&[])?;
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

fn node_params(node: NodeId) -> Result<CertificateParams, CertError> {
    let mut params = link_params(&format!("Holdfast node {}", node.get()))?;
    params.subject_alt_names = vec![SanType::URI(Ia5String::try_from(node_uri(node))?)];
    Ok(params)
}

/// A certificate for both ends of a connection between nodes.
pub(super) fn link_params(name: &str) -> Result<CertificateParams, CertError> {
    let mut params = params_for(&[])?;
    params.distinguished_name.push(DnType::CommonName, name);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

fn read(path: PathBuf) -> Result<String, CertError> {
    text::read(&path).map_err(|source| CertError::Read { path, source })
}

pub(super) fn write(path: PathBuf, text: &str, mode: u32) -> Result<PathBuf, CertError> {
    let written = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(&path)
        .and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_all()));
    match written {
        Ok(()) => Ok(path),
        Err(source) if source.kind() == io::ErrorKind::AlreadyExists => Err(CertError::Exists(path)),
        Err(source) => Err(CertError::Io { path, source }),
    }
}

const PUBLIC: u32 = 0o644;
pub(super) const SECRET: u32 = 0o600;

/// The default of rcgen is P-384, which makes each handshake slower, and which TLS does not require of a device.
pub(super) fn generate_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn existing_files_are_not_overwritten_and_keys_are_private() {
        let dir = tempfile::tempdir().expect("a folder");
        let out = dir.path().join("certificates");
        let files = write_files(&out, 2).expect("written");
        let names: Vec<_> = files.iter().filter_map(|path| path.file_name()?.to_str()).collect();
        assert_eq!(names, ["ca.pem", "ca.key", "node-1.pem", "node-1.key", "node-2.pem", "node-2.key"]);
        for path in files.iter().filter(|path| path.extension().is_some_and(|end| end == "key")) {
            let mode = fs::metadata(path).expect("there").permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{}", path.display());
        }
        let before = fs::read(out.join("ca.pem")).expect("there");
        assert!(matches!(write_files(&out, 3), Err(CertError::Exists(_))));
        assert_eq!(fs::read(out.join("ca.pem")).expect("there"), before);
        assert!(!out.join("node-3.pem").exists(), "all or nothing");
    }

    #[test]
    fn certificates_of_a_folder_have_one_authority() {
        let dir = tempfile::tempdir().expect("a folder");
        let names = |files: Vec<PathBuf>| -> Vec<String> {
            files
                .iter()
                .map(|path| path.strip_prefix(dir.path()).expect("in it").display().to_string())
                .collect()
        };
        let hosts = ["localhost".to_owned(), "127.0.0.1".to_owned()];
        let files = write_server_files(dir.path(), &hosts).expect("written");
        assert_eq!(names(files), ["ca.pem", "ca.key", "server.pem", "server.key"]);
        let files = write_client_files(dir.path(), "diver").expect("written");
        assert_eq!(names(files), ["diver.pem", "diver.key"]);
        assert!(matches!(write_server_files(dir.path(), &hosts), Err(CertError::Exists(_))));
        fs::remove_file(dir.path().join("ca.key")).expect("it is there");
        assert!(matches!(write_client_files(dir.path(), "eel"), Err(CertError::Read { .. })));
    }

    #[test]
    fn all_keys_are_on_the_curve_p_256() {
        let dir = tempfile::tempdir().expect("a folder");
        let mut files = write_files(&dir.path().join("nodes"), 1).expect("written");
        files.extend(write_server_files(dir.path(), &["localhost".to_owned()]).expect("written"));
        files.extend(write_client_files(dir.path(), "diver").expect("written"));
        files.retain(|path| path.extension().is_some_and(|end| end == "key"));
        assert_eq!(files.len(), 5);
        for path in files {
            let key = KeyPair::from_pem(&fs::read_to_string(&path).expect("there")).expect("a key");
            assert_eq!(key.algorithm(), &PKCS_ECDSA_P256_SHA256, "{}", path.display());
        }
    }

    #[test]
    fn only_the_reserved_dns_name_names_a_node() {
        assert_eq!(node_of_dns_name("node-12.holdfast.invalid"), Some(NodeId::new(12)));
        for name in [
            "node-0.holdfast.invalid",
            "node-01.holdfast.invalid",
            "*.holdfast.invalid",
            "node-1",
            "node-1.holdfast.invalid.example",
        ] {
            assert_eq!(node_of_dns_name(name), None, "{name}");
        }
    }

    #[test]
    fn a_node_uri_round_trips_and_other_uris_are_refused() {
        assert_eq!(node_of_uri(&node_uri(NodeId::new(12))), Some(NodeId::new(12)));
        for uri in ["holdfast://node/0", "holdfast://node/01", "holdfast://node/+1", "holdfast://node/", "x"]
        {
            assert_eq!(node_of_uri(uri), None, "{uri}");
        }
    }
}
