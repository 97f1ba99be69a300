//! Secrets that the node generates: API tokens, cookies of logins, and the key of the operator. Only their digests are
//! stored.

use std::fmt::{self, Write as _};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;

/// File in the data directory with a secret for commands on the same machine. Who can read it could change all data of the
/// node anyway.
pub const OPERATOR_KEY_FILE: &str = "operator.key";
/// Mode of the file: only its owner reads it.
const OPERATOR_KEY_MODE: u32 = 0o600;
/// Start of every secret, so that tools which search for secrets find them.
const PREFIX: &str = "hf_";
/// Random bytes of a secret.
const SECRET_BYTES: usize = 32;

/// SHA-256 of a secret. A secret has 256 random bits, so it needs no slow hash.
#[derive(Clone, Copy)]
pub struct SecretDigest([u8; 32]);

impl fmt::Debug for SecretDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretDigest(***)")
    }
}

impl PartialEq for SecretDigest {
    fn eq(&self, other: &Self) -> bool {
        verify_slices_are_equal(&self.0, &other.0).is_ok()
    }
}

impl SecretDigest {
    /// Digest of a secret.
    pub fn of(secret: &str) -> Self {
        let mut bytes = [0; 32];
        bytes.copy_from_slice(digest(&SHA256, secret.as_bytes()).as_ref());
        Self(bytes)
    }

    /// The digest as 64 hexadecimal digits.
    pub fn to_hex(self) -> String {
        self.0.iter().fold(String::new(), |mut text, byte| {
            write!(text, "{byte:02x}").expect("a string takes everything");
            text
        })
    }

    /// Whether `hex` is this digest.
    pub fn is(self, hex: &str) -> bool {
        verify_slices_are_equal(self.to_hex().as_bytes(), hex.as_bytes()).is_ok()
    }
}

/// Generates a secret of 256 random bits.
///
/// # Errors
/// The system gives no random numbers.
pub fn generate_secret() -> Result<String, getrandom::Error> {
    let mut bytes = [0; SECRET_BYTES];
    getrandom::fill(&mut bytes)?;
    Ok(format!("{PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(bytes)))
}

/// The key for commands on this machine.
#[derive(Debug)]
pub struct OperatorKey {
    /// Its digest.
    pub digest: SecretDigest,
    /// Its file. The node keeps it open, so that a command finds it among the files of the process that it calls.
    pub file: File,
}

/// Generates a new key for commands on this machine, and writes it into the data directory.
///
/// # Errors
/// [`io::Error`] if it cannot be written, or the system gives no random numbers.
pub fn write_operator_key(dir: &Path) -> io::Result<OperatorKey> {
    let secret = generate_secret()?;
    let (path, new) = (dir.join(OPERATOR_KEY_FILE), dir.join(format!("{OPERATOR_KEY_FILE}.new")));
    match fs::remove_file(&new) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = OpenOptions::new().write(true).create_new(true).mode(OPERATOR_KEY_MODE).open(&new)?;
    writeln!(file, "{secret}")?;
    fs::rename(new, path)?;
    Ok(OperatorKey { digest: SecretDigest::of(&secret), file })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn each_start_writes_a_new_key_that_only_its_owner_can_read() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join(OPERATOR_KEY_FILE);
        let first = write_operator_key(dir.path()).expect("written").digest;
        let second = write_operator_key(dir.path()).expect("written again").digest;
        let text = fs::read_to_string(&path).expect("it is there");
        assert!(first != second && SecretDigest::of(text.trim_end()) == second);
        assert_eq!(fs::metadata(&path).expect("it is there").permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path()).expect("a folder").count(), 1, "nothing else is left");
    }

    #[test]
    fn a_secret_is_found_by_its_digest_which_does_not_show_it() {
        let (one, other) = (generate_secret().expect("random"), generate_secret().expect("random"));
        assert!(one != other && one.starts_with("hf_") && one.len() == 46, "{one}");
        let digest = SecretDigest::of(&one);
        assert!(digest == SecretDigest::of(&one) && digest != SecretDigest::of(&other));
        assert!(digest.is(&digest.to_hex()) && !digest.is(&SecretDigest::of(&other).to_hex()));
        assert_eq!(format!("{digest:?}"), "SecretDigest(***)");
    }
}
