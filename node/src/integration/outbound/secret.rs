//! Secrets of integrations: files in `access.secrets_dir`, or texts in the settings.

use std::fmt;

use serde::de::Error;
use serde::{Deserialize, Serialize};

use crate::access::check_secret_name;
use crate::integration::failure::InvalidSetting;
use crate::integration::sealing::SEALED_PREFIX;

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
pub struct SecretValue(pub(super) Box<[u8]>);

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

impl<'de> Deserialize<'de> for SecretValue {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // The usual error would repeat the value.
        let text =
            String::deserialize(deserializer).map_err(|_| D::Error::custom("a secret must be a text"))?;
        Ok(Self(text.into_bytes().into()))
    }
}

/// The place of a secret: a setting such as `password`, or the file that `password_file` names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SecretSource {
    /// The setting itself.
    Inline(SecretValue),
    /// A file.
    File(SecretName),
}

impl SecretSource {
    /// The one of the settings `field` and `field_file` that is set.
    ///
    /// # Errors
    /// [`InvalidSetting`] if both are set, or neither.
    pub fn one_of(
        field: &str,
        inline: &Option<SecretValue>,
        file: &Option<SecretName>,
    ) -> Result<Self, InvalidSetting> {
        match (inline, file) {
            (Some(value), None) => Ok(Self::Inline(value.clone())),
            (None, Some(name)) => Ok(Self::File(name.clone())),
            _ => Err(InvalidSetting::new(field, format!("set either it or `{field}_file`"))),
        }
    }
}
