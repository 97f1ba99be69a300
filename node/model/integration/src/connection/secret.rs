//! Secrets of integrations: files in `access.secrets_dir`, or sealed texts in the settings.

use std::fmt;

use holdfast_node_access::check_secret_name;
use serde::{Deserialize, Serialize};

use crate::failure::Failure;
use crate::sealing::SEALED_PREFIX;

/// The name of a file in `access.secrets_dir`, or a sealed secret. It cannot lead out of that directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct SecretName(String);

impl TryFrom<String> for SecretName {
    type Error = &'static str;

    fn try_from(name: String) -> Result<Self, Self::Error> {
        if name.starts_with(SEALED_PREFIX) {
            return Ok(Self(name));
        }
        // The error does not repeat the name: somebody may have written the secret in its place.
        check_secret_name(&name).map_err(|_| "expected the plain name of a file in `access.secrets_dir`")?;
        Ok(Self(name))
    }
}

impl SecretName {
    /// The name.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// A secret. It prints as `***`, and cannot be serialized.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretValue(Box<[u8]>);

impl From<Box<[u8]>> for SecretValue {
    fn from(bytes: Box<[u8]>) -> Self {
        Self(bytes)
    }
}

impl SecretValue {
    /// Its bytes.
    pub fn expose(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for SecretValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// Gives templates the secrets that they name.
pub trait SecretSource {
    /// The present value of a secret.
    ///
    /// # Errors
    /// A [`Failure`] of the class `Misconfigured` if this node does not have it.
    fn secret(&self, name: &SecretName) -> Result<SecretValue, Failure>;
}
