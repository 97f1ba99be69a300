//! What the texts of all password hashes have in common.

use base64::prelude::*;

/// Reason why a text is not a valid hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HashFault {
    /// The format is unknown.
    #[error(
        "has no supported password hash; a hash begins with $6$, $7$, $argon2id$, $2a$ or PBKDF2$; `holdfast passwd` and mosquitto_passwd create such hashes"
    )]
    Unknown,
    /// The format is known, but the content is invalid.
    #[error("has a password hash that is damaged or cut off")]
    Damaged,
    /// Verifying it would take too long.
    #[error(
        "has a password hash that costs too much time or memory to verify; the maximum is cost 14 for bcrypt and 2,000,000 iterations for PBKDF2"
    )]
    Costly,
}

/// Decodes Base64 with or without padding.
pub(crate) fn decode(text: &str) -> Result<Box<[u8]>, HashFault> {
    let bytes = BASE64_STANDARD_NO_PAD.decode(text.trim_end_matches('='));
    Ok(bytes.map_err(|_| HashFault::Damaged)?.into())
}
