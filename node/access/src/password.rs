//! Hashes of passwords, in the forms that mosquitto writes: `$6$` (salted SHA-512), `$7$` (PBKDF2) and `$argon2id$`.

use std::fmt::{self, Write};
use std::num::NonZeroU32;

use argon2::{Algorithm, Argon2, Params, Version};
use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{Context, SHA512};
use aws_lc_rs::pbkdf2::{self, PBKDF2_HMAC_SHA512};
use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE_NO_PAD};

/// Limits for the cost of one verification. A hash that costs more is refused, because it would delay all other
/// clients.
const ITERATIONS_MAX: u32 = 10_000_000;
const ARGON2_KIB_MAX: u32 = 1024 * 1024;
const ARGON2_PASSES_MAX: u32 = 100;
/// Random bytes of a salt. Mosquitto 2.0 reads no other length.
const SALT_BYTES: usize = 12;
/// Random bytes of a generated password.
const GENERATED_BYTES: usize = 24;
/// Memory and passes for passwords that people choose, as OWASP recommends. Unit of the memory: KiB.
const ARGON2_KIB: u32 = 19_456;
const ARGON2_PASSES: u32 = 2;

/// Reason why a text is not a valid hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HashFault {
    /// The format is unknown.
    #[error(
        "is no password hash that begins with $6$, $7$ or $argon2id$; `holdfast passwd` and mosquitto_passwd create them"
    )]
    Unknown,
    /// The format is known, but the content is invalid.
    #[error("has a password hash that is damaged or cut off")]
    Damaged,
    /// Verifying it would take too long.
    #[error("has a password hash that costs too much time or memory to verify")]
    Costly,
}

/// Hash of a password. Its `Debug` output contains neither salt nor digest.
#[derive(Clone, PartialEq, Eq)]
pub struct PasswordHash {
    method: Method,
    salt: Box<[u8]>,
    digest: Box<[u8]>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Method {
    Sha512,
    Pbkdf2 { iterations: NonZeroU32 },
    Argon2id { kib: u32, passes: u32, lanes: u32 },
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PasswordHash").field("method", &self.method).finish_non_exhaustive()
    }
}

impl PasswordHash {
    /// Parses a hash in the format of a password file.
    ///
    /// # Errors
    /// [`HashFault`] if the hash cannot be used. The caller refuses the file.
    pub fn parse(text: &str) -> Result<Self, HashFault> {
        let parts: Vec<&str> = text.strip_prefix('$').ok_or(HashFault::Unknown)?.split('$').collect();
        let (method, salt, digest) = match parts[..] {
            ["6", salt, digest] => (Method::Sha512, decode(salt)?, decode(digest)?),
            ["7", iterations, salt, digest] => {
                let iterations = iterations.parse().map_err(|_| HashFault::Damaged)?;
                if iterations > NonZeroU32::new(ITERATIONS_MAX).expect("it is more than 0") {
                    return Err(HashFault::Costly);
                }
                (Method::Pbkdf2 { iterations }, decode(salt)?, decode(digest)?)
            }
            ["argon2id", "v=19", cost, salt, digest] => (argon2id(cost)?, decode(salt)?, decode(digest)?),
            ["6" | "7" | "argon2id", ..] => return Err(HashFault::Damaged),
            _ => return Err(HashFault::Unknown),
        };
        let digest_bytes = if matches!(method, Method::Argon2id { .. }) { 16..=64 } else { 64..=64 };
        if salt.len() < 8 || !digest_bytes.contains(&digest.len()) {
            return Err(HashFault::Damaged);
        }
        Ok(Self { method, salt, digest })
    }

    /// Whether this is the password. Takes the same time for a wrong one.
    pub fn verify(&self, password: &[u8]) -> bool {
        let expected = &*self.digest;
        match self.method {
            Method::Sha512 => {
                verify_slices_are_equal(sha512(password, &self.salt).as_ref(), expected).is_ok()
            }
            Method::Pbkdf2 { iterations } => {
                pbkdf2::verify(PBKDF2_HMAC_SHA512, iterations, &self.salt, password, expected).is_ok()
            }
            Method::Argon2id { kib, passes, lanes } => {
                let mut found = vec![0; expected.len()];
                let cost = Params::new(kib, passes, lanes, Some(expected.len())).expect("checked by `parse`");
                let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, cost);
                argon2.hash_password_into(password, &self.salt, &mut found).is_ok()
                    && verify_slices_are_equal(&found, expected).is_ok()
            }
        }
    }

    /// Whether verification takes so long that other clients must not wait for it.
    pub fn is_slow(&self) -> bool {
        match self.method {
            Method::Sha512 => false,
            Method::Pbkdf2 { iterations } => iterations.get() > 1_000,
            Method::Argon2id { .. } => true,
        }
    }

    /// Hashes a password that a person has chosen: with a slow method, because it may be easy to guess.
    pub fn of_chosen(password: &[u8]) -> Result<Self, getrandom::Error> {
        let mut salt = [0; SALT_BYTES];
        getrandom::fill(&mut salt)?;
        let mut digest = vec![0; 32];
        let cost = Params::new(ARGON2_KIB, ARGON2_PASSES, 1, Some(digest.len())).expect("valid constants");
        let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, cost);
        argon2.hash_password_into(password, &salt, &mut digest).expect("valid lengths");
        let method = Method::Argon2id { kib: ARGON2_KIB, passes: ARGON2_PASSES, lanes: 1 };
        Ok(Self { method, salt: salt.into(), digest: digest.into() })
    }

    /// Hashes a password of [`generate_password`]: with a fast method, because it cannot be guessed.
    pub fn of_generated(password: &str) -> Result<Self, getrandom::Error> {
        let mut salt = [0; SALT_BYTES];
        getrandom::fill(&mut salt)?;
        let digest = sha512(password.as_bytes(), &salt).as_ref().into();
        Ok(Self { method: Method::Sha512, salt: salt.into(), digest })
    }

    /// The hash in the format that [`PasswordHash::parse`] reads.
    pub fn to_text(&self) -> String {
        let mut text = String::new();
        let engine = match self.method {
            Method::Sha512 => {
                text.push_str("$6$");
                BASE64_STANDARD
            }
            Method::Pbkdf2 { iterations } => {
                write!(text, "$7${iterations}$").expect("a string takes everything");
                BASE64_STANDARD
            }
            Method::Argon2id { kib, passes, lanes } => {
                write!(text, "$argon2id$v=19$m={kib},t={passes},p={lanes}$")
                    .expect("a string takes everything");
                BASE64_STANDARD_NO_PAD
            }
        };
        engine.encode_string(&self.salt, &mut text);
        text.push('$');
        engine.encode_string(&self.digest, &mut text);
        text
    }
}

/// Generates a password for a device: 192 random bits as text.
pub fn generate_password() -> Result<String, getrandom::Error> {
    let mut bytes = [0; GENERATED_BYTES];
    getrandom::fill(&mut bytes)?;
    Ok(BASE64_URL_SAFE_NO_PAD.encode(bytes))
}

fn sha512(password: &[u8], salt: &[u8]) -> aws_lc_rs::digest::Digest {
    let mut context = Context::new(&SHA512);
    context.update(password);
    context.update(salt);
    context.finish()
}

fn argon2id(cost: &str) -> Result<Method, HashFault> {
    let number = |name: &str| -> Option<u32> {
        cost.split(',').find_map(|part| part.strip_prefix(name)?.strip_prefix('=')?.parse().ok())
    };
    let (Some(kib), Some(passes), Some(lanes)) = (number("m"), number("t"), number("p")) else {
        return Err(HashFault::Damaged);
    };
    if kib > ARGON2_KIB_MAX || passes > ARGON2_PASSES_MAX {
        return Err(HashFault::Costly);
    }
    Params::new(kib, passes, lanes, None).map_err(|_| HashFault::Damaged)?;
    Ok(Method::Argon2id { kib, passes, lanes })
}

/// Decodes Base64 with or without padding.
fn decode(text: &str) -> Result<Box<[u8]>, HashFault> {
    let bytes = BASE64_STANDARD_NO_PAD.decode(text.trim_end_matches('='));
    Ok(bytes.map_err(|_| HashFault::Damaged)?.into())
}
