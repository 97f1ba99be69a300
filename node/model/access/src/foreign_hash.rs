//! Password hashes of EMQX, TBMQ and the plugins of mosquitto. They are verified, and never made.
//!
//! | form | is |
//! |---|---|
//! | `$2a$`, `$2b$`, `$2y$` | bcrypt |
//! | `PBKDF2$sha512$ITERATIONS$SALT$DIGEST` | PBKDF2 of the plugins. Some use the salt as it is written, and some decode it |
//! | `$pbkdf2-sha256$i=ITERATIONS$SALT$DIGEST` | PBKDF2 as a PHC string |
//! | `$sha256$POSITION$SALT$DIGEST` | one hash, with the salt as `prefix`, `suffix` or `either` |
//!
//! Salts and digests are Base64. The functions are `sha1`, `sha256`, `sha384` and `sha512`.

use std::num::NonZeroU32;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::{digest, pbkdf2};

use crate::hash_text::{HashFault, decode};

/// Each is about a second of one core. PBKDF2 does its iterations for each block of the digest.
const BCRYPT_COST_MAX: u32 = 14;
const ITERATIONS_MAX: u64 = 2_000_000;
/// Costs below which a hash is weak. The second is that of NIST SP 800-63B, 5.1.1.2.
const BCRYPT_COST_STRONG: u32 = 10;
const ITERATIONS_STRONG: u32 = 10_000;

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct ForeignHash {
    pub(crate) text: Box<str>,
    method: Method,
    /// The readings of the salt.
    salts: Vec<Box<[u8]>>,
    digest: Box<[u8]>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Method {
    Bcrypt { cost: u32 },
    Pbkdf2 { function: pbkdf2::Algorithm, iterations: NonZeroU32 },
    Single { function: &'static digest::Algorithm, as_prefix: bool, as_suffix: bool },
}

fn functions(name: &str) -> Result<(&'static digest::Algorithm, pbkdf2::Algorithm), HashFault> {
    match name {
        "sha1" => Ok((&digest::SHA1_FOR_LEGACY_USE_ONLY, pbkdf2::PBKDF2_HMAC_SHA1)),
        "sha256" => Ok((&digest::SHA256, pbkdf2::PBKDF2_HMAC_SHA256)),
        "sha384" => Ok((&digest::SHA384, pbkdf2::PBKDF2_HMAC_SHA384)),
        "sha512" => Ok((&digest::SHA512, pbkdf2::PBKDF2_HMAC_SHA512)),
        _ => Err(HashFault::Unknown),
    }
}

impl Method {
    fn bcrypt(text: &str) -> Result<Self, HashFault> {
        match text.parse::<bcrypt::HashParts>().map(|parts| parts.get_cost()) {
            Ok(cost @ 4..=BCRYPT_COST_MAX) => Ok(Self::Bcrypt { cost }),
            Ok(4..) => Err(HashFault::Costly),
            _ => Err(HashFault::Damaged),
        }
    }

    fn pbkdf2(name: &str, iterations: &str, digest: &str) -> Result<Self, HashFault> {
        let ((hash, function), bytes) = (functions(name)?, decode(digest)?.len());
        let iterations: NonZeroU32 =
            iterations.parse().ok().filter(|_| (16..=512).contains(&bytes)).ok_or(HashFault::Damaged)?;
        let work = u64::from(iterations.get()) * bytes.div_ceil(hash.output_len()) as u64;
        if work > ITERATIONS_MAX { Err(HashFault::Costly) } else { Ok(Self::Pbkdf2 { function, iterations }) }
    }
}

impl ForeignHash {
    pub(crate) fn parse(text: &str) -> Result<Self, HashFault> {
        let (method, salts, digest) = match Vec::from_iter(text.split('$'))[..] {
            ["", "2a" | "2b" | "2y", ..] => (Method::bcrypt(text)?, Vec::new(), ""),
            ["PBKDF2", name, iterations, salt, digest] => {
                let salts = decode(salt).into_iter().chain([salt.as_bytes().into()]);
                (Method::pbkdf2(name, iterations, digest)?, salts.collect(), digest)
            }
            ["PBKDF2", ..] => return Err(HashFault::Damaged),
            ["", name, cost, salt, digest] if name.starts_with("pbkdf2-") => {
                let name = &name["pbkdf2-".len()..];
                let iterations = cost.split(',').find_map(|part| part.strip_prefix("i=")).unwrap_or_default();
                (Method::pbkdf2(name, iterations, digest)?, vec![decode(salt)?], digest)
            }
            ["", name, position @ ("prefix" | "suffix" | "either"), salt, digest] => {
                let (function, _) = functions(name)?;
                if decode(digest)?.len() != function.output_len() {
                    return Err(HashFault::Damaged);
                }
                (
                    Method::Single {
                        function,
                        as_prefix: position != "suffix",
                        as_suffix: position != "prefix",
                    },
                    vec![decode(salt)?],
                    digest,
                )
            }
            _ => return Err(HashFault::Unknown),
        };
        Ok(Self { text: text.into(), method, salts, digest: decode(digest)? })
    }

    pub(crate) fn verify(&self, password: &[u8]) -> bool {
        let mut salts = self.salts.iter();
        match self.method {
            Method::Bcrypt { .. } => bcrypt::verify(password, &self.text).unwrap_or(false),
            Method::Pbkdf2 { function, iterations } => {
                salts.any(|salt| pbkdf2::verify(function, iterations, salt, password, &self.digest).is_ok())
            }
            Method::Single { function, as_prefix, as_suffix } => {
                let gives_digest = |parts: [&[u8]; 2]| {
                    verify_slices_are_equal(digest::digest(function, &parts.concat()).as_ref(), &self.digest)
                        .is_ok()
                };
                salts.any(|salt| {
                    as_prefix && gives_digest([salt, password]) || as_suffix && gives_digest([password, salt])
                })
            }
        }
    }

    pub(crate) fn is_slow(&self) -> bool {
        !matches!(self.method, Method::Single { .. })
    }

    pub(crate) fn is_weak(&self) -> bool {
        match self.method {
            Method::Bcrypt { cost } => cost < BCRYPT_COST_STRONG,
            Method::Pbkdf2 { iterations, .. } => iterations.get() < ITERATIONS_STRONG,
            Method::Single { .. } => true,
        }
    }

    /// Whether nobody can guess the salt, which is often hexadecimal text.
    pub(crate) fn has_long_salt(&self) -> bool {
        self.salts.last().is_none_or(|salt| salt.len() >= 16)
    }
}

impl std::fmt::Debug for ForeignHash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("***")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cost_above_the_limit_and_a_short_digest_are_refused() {
        let (bcrypt, digest) = (".".repeat(53), "A".repeat(86));
        for (text, fault) in [
            (format!("$2a$14${bcrypt}"), None),
            (format!("$2a$15${bcrypt}"), Some(HashFault::Costly)),
            (format!("$2a$10${}\u{e4}", &bcrypt[2..]), Some(HashFault::Damaged)),
            (format!("PBKDF2$sha512$2000000$salt${digest}"), None),
            (format!("PBKDF2$sha256$2000000$salt${digest}"), Some(HashFault::Costly)),
            ("PBKDF2$sha512$1$salt$".to_owned(), Some(HashFault::Damaged)),
            (format!("$sha256$prefix$${digest}"), Some(HashFault::Damaged)),
        ] {
            assert_eq!(ForeignHash::parse(&text).err(), fault, "{text}");
        }
    }
}
