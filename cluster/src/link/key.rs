//! The link key: one secret for all nodes of a cluster, from which each node derives the same certificate authority.
//!
//! A key is one line of its file: [`PREFIX`], then 32 random bytes and four bytes of checksum in hexadecimal.
//!
//! Invariant: no error and no `Debug` output has any part of the file. The derivation never changes, because nodes of
//! different releases must arrive at the same authority.

use std::fs::{self, DirBuilder, File, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::Path;

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::signature::Ed25519KeyPair;
use aws_lc_rs::{hkdf, rand};
use rcgen::{Issuer, KeyPair, PKCS_ED25519};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use super::cert::{self, CertError};
use crate::files::text;

/// Start of a key. The digit is the version of format and derivation.
pub const PREFIX: &str = "holdfast-link-key-1:";
const SECRET_BYTES: usize = 32;
const CHECKSUM_BYTES: usize = 4;
/// Bytes of the hash of an authority's public key that operators compare.
const ID_BYTES: usize = 4;
/// Keys in one file: the one that signs, and one that it replaces or that will replace it.
const KEYS_MAX: usize = 2;
const FILE_BYTES_MAX: u64 = 16 << 10;
/// Inputs of HKDF-SHA-256 (RFC 5869) beside the key.
const SALT: &[u8] = b"holdfast link key";
const INFO: &[u8] = b"ca ed25519 v1";
/// Bits of a file's mode.
const ANY_FOR_GROUP_OR_OTHERS: u32 = 0o077;
const READABLE_BY_OTHERS: u32 = 0o004;
const SEARCHABLE_BY_OTHERS: u32 = 0o001;
/// Mode of the directories that are created for a key.
const PRIVATE_DIRECTORY: u32 = 0o700;

/// Who may have access to a file of keys.
#[derive(Clone, Copy, Debug)]
pub(super) enum Readers {
    /// The user of this process alone. Nobody has named the file, so another user may have put it there.
    OwnUser,
    /// Its owner and its group.
    OwnerAndGroup,
}

/// A link key.
#[derive(PartialEq, Eq)]
struct LinkKey([u8; SECRET_BYTES]);

/// The certificate authority of a link key.
pub(super) struct KeyAuthority {
    /// Public name of the key. It tells keys apart, and authenticates nothing.
    pub id: String,
    pub certificate: CertificateDer<'static>,
    issuer: Issuer<'static, KeyPair>,
}

/// Writes a new key to a file that only its owner can read. Returns the id of the key.
///
/// # Errors
/// [`CertError`] if the file exists or cannot be written. An existing file is never overwritten.
pub fn write_file(path: &Path) -> Result<String, CertError> {
    let mut key = LinkKey([0; SECRET_BYTES]);
    rand::fill(&mut key.0).map_err(|_| rcgen::Error::RingUnspecified)?;
    let id = key.authority()?.id;
    cert::write(path.to_owned(), &format!("{}\n", key.line()), cert::SECRET)?;
    Ok(id)
}

/// Writes a new key unless the file exists. Of several processes that do so at once, all get the same complete file.
///
/// # Errors
/// [`CertError`] if the file or its directory cannot be created.
pub fn create_if_missing(path: &Path) -> Result<(), CertError> {
    if path.exists() {
        return Ok(());
    }
    let failed = |source| CertError::Io { path: path.to_owned(), source };
    if let Some(dir) = path.parent() {
        DirBuilder::new().recursive(true).mode(PRIVATE_DIRECTORY).create(dir).map_err(failed)?;
    }
    let draft = path.with_extension(uuid::Uuid::new_v4().to_string());
    // Unlike a rename, a link does not replace the key of a faster process.
    let linked = write_file(&draft).and_then(|_| match fs::hard_link(&draft, path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(failed(error)),
        _ => Ok(()),
    });
    // It is missing if the write has failed.
    let _ = fs::remove_file(&draft);
    linked
}

/// The authorities of the one or two keys in a file, in its order.
pub(super) fn read_authorities(path: &Path, readers: Readers) -> io::Result<Vec<KeyAuthority>> {
    // Opening a pipe could block, and its content would be gone at the next check.
    if !path.metadata()?.is_file() {
        return Err(invalid("it is not a regular file"));
    }
    let file = File::open(path)?;
    let mut bytes = Vec::new();
    (&file).take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    let keys = parse(&bytes)?;
    readers.check(path, &file.metadata()?)?;
    keys.iter().map(|key| key.authority().map_err(io::Error::other)).collect()
}

impl Readers {
    /// Refuses a file that further users have access to. Each of them could be a node.
    fn check(self, path: &Path, file: &Metadata) -> io::Result<()> {
        match self {
            Self::OwnUser if file.uid() != rustix::process::geteuid().as_raw() => {
                Err(invalid("it belongs to another user; name a key with --link-key-file"))
            }
            Self::OwnUser if file.mode() & ANY_FOR_GROUP_OR_OTHERS != 0 => {
                Err(invalid("other users have access to it; run `chmod 600` on it"))
            }
            Self::OwnerAndGroup if file.mode() & READABLE_BY_OTHERS != 0 && is_reachable_by_others(path)? => {
                Err(invalid("every user of this machine can read it; run `chmod o-r` on it"))
            }
            _ => Ok(()),
        }
    }
}

/// Whether every user may pass through all directories above a file.
fn is_reachable_by_others(path: &Path) -> io::Result<bool> {
    let is_searchable = |dir: &Path| dir.metadata().is_ok_and(|dir| dir.mode() & SEARCHABLE_BY_OTHERS != 0);
    Ok(path.canonicalize()?.ancestors().skip(1).all(is_searchable))
}

fn parse(bytes: &[u8]) -> io::Result<Vec<LinkKey>> {
    const CREATE: &str = "`holdfast cert key` creates one";
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(invalid(format!("it is too large for a file of link keys; {CREATE}")));
    }
    let text =
        text::decode(bytes).map_err(|_| invalid(format!("it is binary, and no link key; {CREATE}")))?;
    let mut keys = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.trim().to_ascii_lowercase();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if !line.starts_with(PREFIX) && !PREFIX.starts_with(&line) {
            return Err(invalid(format!(
                "line {number} is no link key, and a passphrase cannot be one; {CREATE}"
            )));
        }
        let key = LinkKey::of_line(&line).ok_or_else(|| {
            invalid(format!("the key in line {number} is cut or changed; copy the file again"))
        })?;
        if !keys.contains(&key) {
            keys.push(key);
        }
    }
    match keys.len() {
        0 => Err(invalid(format!("it has no link key; {CREATE}"))),
        1..=KEYS_MAX => Ok(keys),
        count => Err(invalid(format!("it has {count} link keys, and at most {KEYS_MAX} are allowed"))),
    }
}

impl LinkKey {
    /// `None` unless the line is exactly that of a key, with its checksum.
    fn of_line(line: &str) -> Option<Self> {
        let digits = line.strip_prefix(PREFIX)?;
        let mut key = Self([0; SECRET_BYTES]);
        for (at, byte) in key.0.iter_mut().enumerate() {
            *byte = u8::from_str_radix(digits.get(2 * at..2 * at + 2)?, 16).ok()?;
        }
        (key.line() == line).then_some(key)
    }

    fn line(&self) -> String {
        let start = format!("{PREFIX}{}", hex(&self.0));
        let checksum = short_hash(start.as_bytes(), CHECKSUM_BYTES);
        start + &checksum
    }

    fn authority(&self) -> Result<KeyAuthority, CertError> {
        let unspecified = |_| rcgen::Error::RingUnspecified;
        let mut seed = [0; SECRET_BYTES];
        let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, SALT).extract(&self.0);
        extracted
            .expand(&[INFO], hkdf::HKDF_SHA256)
            .and_then(|output| output.fill(&mut seed))
            .map_err(unspecified)?;
        let pair =
            Ed25519KeyPair::from_seed_unchecked(&seed).map_err(|_| rcgen::Error::CouldNotParseKeyPair)?;
        let pkcs8 = pair.to_pkcs8v1().map_err(unspecified)?;
        let key =
            KeyPair::from_pkcs8_der_and_sign_algo(&PrivatePkcs8KeyDer::from(pkcs8.as_ref()), &PKCS_ED25519)?;
        let id = short_hash(key.public_key_raw(), ID_BYTES);
        let params = cert::authority(&format!("Holdfast link key {id}"))?;
        let certificate = params.self_signed(&key)?.der().clone();
        Ok(KeyAuthority { id, certificate, issuer: Issuer::new(params, key) })
    }
}

impl KeyAuthority {
    /// Issues a certificate for a new private key. It names no node: whoever has the link key can be any.
    pub(super) fn issue(&self) -> Result<(CertificateDer<'static>, PrivateKeyDer<'static>), CertError> {
        let key = cert::generate_key()?;
        let certificate = cert::link_params("Holdfast node")?.signed_by(&key, &self.issuer)?;
        Ok((certificate.der().clone(), PrivatePkcs8KeyDer::from(key.serialize_der()).into()))
    }
}

/// The first `length` bytes of the SHA-256, in hexadecimal.
fn short_hash(bytes: &[u8], length: usize) -> String {
    hex(&digest(&SHA256, bytes).as_ref()[..length])
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn invalid(text: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text.into())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn line(byte: u8) -> String {
        LinkKey([byte; SECRET_BYTES]).line()
    }

    fn first_bytes(text: impl AsRef<[u8]>) -> Result<Vec<u8>, String> {
        let keys = parse(text.as_ref()).map_err(|error| error.to_string())?;
        Ok(keys.iter().map(|key| key.0[0]).collect())
    }

    /// The values come from OpenSSL: `openssl kdf HKDF`, `openssl pkey -pubout` and `openssl sha256`.
    #[test]
    fn a_key_has_the_same_line_and_authority_in_every_release() {
        let key = LinkKey([0xab; SECRET_BYTES]);
        assert_eq!(key.line(), format!("holdfast-link-key-1:{}931bff43", "ab".repeat(32)));
        let authority = key.authority().unwrap();
        let (_, parsed) = x509_parser::parse_x509_certificate(&authority.certificate).unwrap();
        assert_eq!(parsed.subject().to_string(), "CN=Holdfast link key b66f1535");
    }

    #[test]
    fn a_new_file_is_private_random_and_never_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("link.key");
        let id = write_file(&path).unwrap();
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert!(matches!(write_file(&path), Err(CertError::Exists(_))));
        assert_eq!(read_authorities(&path, Readers::OwnerAndGroup).unwrap()[0].id, id);
        assert_ne!(write_file(&dir.path().join("other.key")).unwrap(), id);
        assert!(read_authorities(dir.path(), Readers::OwnerAndGroup).is_err());
    }

    #[test]
    fn each_way_to_save_the_file_gives_the_same_keys() {
        let (one, two) = (line(0xa1), line(0xb2));
        let utf16 = format!("\u{feff}{one}\r\n{two}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for saved in [
            format!("{one}\n{two}\n").into_bytes(),
            format!("\u{feff}{one}\r\n\u{feff}{two}\r\n").into_bytes(),
            format!("# new\n\n  {one}\t\n# old\n{}", two.to_uppercase()).into_bytes(),
            format!("{one}\n{two}\n{one}\n").into_bytes(),
            utf16,
        ] {
            assert_eq!(first_bytes(saved), Ok(vec![0xa1, 0xb2]));
        }
    }

    #[test]
    fn each_cut_and_each_changed_digit_is_refused() {
        let (one, two) = (line(0xa1), line(0xb2));
        for length in 1..one.len() {
            assert!(first_bytes(&one[..length]).unwrap_err().contains("line 1 is cut"), "{length}");
            assert!(first_bytes(format!("{one}\n{}", &two[..length])).unwrap_err().contains("line 2 is cut"));
        }
        for at in PREFIX.len()..one.len() {
            let mut changed = one.clone().into_bytes();
            changed[at] = if changed[at] == b'0' { b'1' } else { b'0' };
            assert!(first_bytes(changed).unwrap_err().contains("cut or changed"), "{at}");
        }
    }

    #[test]
    fn other_content_is_refused_and_not_repeated() {
        let three = [line(0xa1), line(0xb2), line(0xc3)].join("\n");
        for (saved, cause) in [
            (b"a1a1 horse battery staple\n".to_vec(), "passphrase"),
            ("a1".repeat(32).into_bytes(), "passphrase"),
            (format!("{PREFIX}a1a\u{fc}").into_bytes(), "cut or changed"),
            (vec![0xa1; 32], "binary"),
            (b"\n# nothing\n".to_vec(), "has no link key"),
            (three.into_bytes(), "has 3 link keys"),
            (vec![b'\n'; 1 << 20], "too large"),
        ] {
            let error = first_bytes(saved).unwrap_err();
            assert!(error.contains(cause) && !error.contains("a1a"), "{error}");
        }
    }

    #[test]
    fn nodes_that_start_at_once_get_one_private_key() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join("share/holdfast/link.key");
        let start = || {
            create_if_missing(&path).expect("created");
            read_authorities(&path, Readers::OwnUser).expect("complete and private").remove(0).id
        };
        let ids = std::thread::scope(|scope| {
            [(); 8].map(|()| scope.spawn(start)).map(|one| one.join().expect("no panic"))
        });
        assert!(ids.iter().all(|id| *id == ids[0]), "{ids:?}");
        assert_eq!(
            dir.path().join("share/holdfast").read_dir().expect("a folder").count(),
            1,
            "no draft is left"
        );
    }
}
