//! Hashes of passwords, in the forms that mosquitto writes: `$6$` (salted SHA-512), `$7$` (PBKDF2) and `$argon2id$`.

use std::fmt::{self, Write};
use std::num::NonZeroU32;

use argon2::{Algorithm, Argon2, Params, Version};
use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{Context, SHA512};
use aws_lc_rs::pbkdf2::{self, PBKDF2_HMAC_SHA512};
use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE_NO_PAD};

use crate::foreign_hash::ForeignHash;
use crate::hash_text::{HashFault, decode};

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

/// Hash of a password. Its `Debug` output contains neither salt nor digest.
#[derive(Clone, PartialEq, Eq)]
pub struct PasswordHash {
    method: Method,
    salt: Box<[u8]>,
    digest: Box<[u8]>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Method {
    /// It has its own salt and digest.
    Foreign(Box<ForeignHash>),
    Sha512,
    Pbkdf2 {
        iterations: NonZeroU32,
    },
    Argon2id {
        kib: u32,
        passes: u32,
        lanes: u32,
    },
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
        let parts: Vec<&str> = text.strip_prefix('$').unwrap_or_default().split('$').collect();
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
            _ => {
                return Ok(Self {
                    method: Method::Foreign(ForeignHash::parse(text)?.into()),
                    salt: [].into(),
                    digest: [].into(),
                });
            }
        };
        let digest_bytes = if matches!(method, Method::Argon2id { .. }) { 16..=64 } else { 64..=64 };
        if salt.len() < 8 || !digest_bytes.contains(&digest.len()) {
            return Err(HashFault::Damaged);
        }
        Ok(Self { method, salt, digest })
    }

    /// Whether this is the password. Takes the same time for a wrong one.
    ///
    /// An empty password is never right, as in mosquitto, whose `mosquitto_passwd` hashes one all the same.
    pub fn verify(&self, password: &[u8]) -> bool {
        self.is_hash_of(password) && !password.is_empty()
    }

    fn is_hash_of(&self, password: &[u8]) -> bool {
        let expected = &*self.digest;
        match self.method {
            Method::Foreign(ref hash) => hash.verify(password),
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
            Method::Foreign(ref hash) => hash.is_slow(),
            Method::Sha512 => false,
            Method::Pbkdf2 { iterations } => iterations.get() > 1_000,
            Method::Argon2id { .. } => true,
        }
    }

    pub(crate) fn foreign(&self) -> Option<&ForeignHash> {
        if let Method::Foreign(hash) = &self.method { Some(hash) } else { None }
    }

    /// Whether it is replaced at the first good login.
    pub fn is_weak(&self) -> bool {
        self.foreign().is_some_and(ForeignHash::is_weak)
    }

    /// A text by which a repeated import knows a replaced hash. `None`: that text would help to guess the password.
    pub fn fingerprint(&self) -> Option<String> {
        let hash = self.foreign().filter(|hash| hash.has_long_salt())?;
        Some(BASE64_STANDARD.encode(&sha512(hash.text.as_bytes(), b"").as_ref()[..18]))
    }

    /// Hashes a password that a person has chosen: with a slow method, because it may be easy to guess.
    pub fn of_chosen(password: &[u8]) -> Result<Self, getrandom::Error> {
        let mut salt = [0; SALT_BYTES];
        getrandom::fill(&mut salt)?;
        Ok(Self::with_salt(password, salt))
    }

    /// The same with a salt that follows from a text, which no other user of any cluster has.
    pub fn of_imported(password: &[u8], unique: &str) -> Self {
        Self::with_salt(
            password,
            *sha512(unique.as_bytes(), b"salt").as_ref().first_chunk().expect("a digest is longer"),
        )
    }

    fn with_salt(password: &[u8], salt: [u8; SALT_BYTES]) -> Self {
        let mut digest = vec![0; 32];
        let cost = Params::new(ARGON2_KIB, ARGON2_PASSES, 1, Some(digest.len())).expect("valid constants");
        let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, cost);
        argon2.hash_password_into(password, &salt, &mut digest).expect("valid lengths");
        let method = Method::Argon2id { kib: ARGON2_KIB, passes: ARGON2_PASSES, lanes: 1 };
        Self { method, salt: salt.into(), digest: digest.into() }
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
            Method::Foreign(ref hash) => return hash.text.to_string(),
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
