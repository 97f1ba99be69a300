//! What can be wrong with the settings of a provider.

/// Why the settings of a provider are refused.
#[derive(Debug, thiserror::Error)]
pub enum ProviderFault {
    /// They are no JSON document of this form.
    #[error("{0}")]
    Json(#[from] serde_json::Error),
    /// There is no method, or more than one.
    #[error("a provider needs exactly one of `basic`, `certificate`, `jwt`, `scram`, `http` and `postgres`")]
    Method,
    /// Its clients have roles of their own.
    #[error("`roles` has no effect with this method: users and certificate rules have roles of their own")]
    Roles,
    /// There is no key for tokens, or more than one.
    #[error("`jwt` needs exactly one of `secret_file`, `public_key` and `jwks_url`")]
    Key,
    /// The public key cannot be used.
    #[error(
        "`jwt.public_key` is not a public key in PEM format (RSA of 2048 to 8192 bits, P-256, P-384 or Ed25519)"
    )]
    PublicKey,
    /// The key is private.
    #[error(
        "`jwt.public_key` contains a private key; get its public key with `openssl pkey -pubout -in FILE`"
    )]
    PrivateKey,
    /// An address cannot be called.
    #[error("\"{0}\" is not a URL of the form http://HOST/PATH or https://HOST/PATH")]
    Url(String),
    /// A setting cannot be used: its name, and the reason.
    #[error("`{0}` {1}")]
    Setting(&'static str, String),
    /// A header of a request is invalid.
    #[error("the header \"{0}\" is invalid")]
    Header(String),
    /// The name of a secret is a path.
    #[error("\"{0}\" is not a plain file name in `access.secrets_dir`")]
    SecretName(String),
    /// This node does not have the secret.
    #[error("there is no file \"{0}\" in `access.secrets_dir` of this node, or it is empty")]
    NoSecret(String),
}

/// Checks the name of a secret: it is a file of one directory, so that no other file can be read through a provider.
///
/// # Errors
/// [`ProviderFault::SecretName`] if it leads elsewhere.
pub fn check_secret_name(name: &str) -> Result<(), ProviderFault> {
    let is_good = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    if name.is_empty() || name.starts_with('.') || !name.chars().all(is_good) {
        return Err(ProviderFault::SecretName(name.to_owned()));
    }
    Ok(())
}
