//! Requests to the password-hashing pool, and their results.

use std::fmt;
use std::sync::{Arc, Weak};

use holdfast_node_access::logins::Stranger;
use holdfast_node_access::{Credential, FoundCredential};
use holdfast_node_access::{Method, Names, PasswordHash, Provider, ProviderAnswer};
use holdfast_node_state::access::{AccessChange, AccessKind};

use crate::ConnectionKey;

/// Request to verify the secret of a client.
pub struct SecretCheck {
    /// Worker of the connection.
    pub worker: u32,
    /// The connection.
    pub connection: ConnectionKey,
    /// The secret.
    pub secret: Secret,
    /// Where it comes from, if it was never verified.
    pub stranger: Option<Stranger>,
    /// Lives as long as the client waits for the result.
    pub attempt: Weak<()>,
}

/// A secret of a client, and what it is verified by.
pub enum Secret {
    /// A password.
    Password {
        /// The hashes by one of which it is verified. Empty: there is no such user. Then the check waits for its turn like any
        /// other, so that the client cannot tell.
        hashes: Box<[Arc<PasswordHash>]>,
        /// The password; `None`: the client has sent none.
        password: Option<Arc<[u8]>>,
    },
    /// A signed token.
    Token(Box<TokenCheck>),
    /// A verified password whose hash is weak. No client waits for the result.
    Rehash(Box<FoundCredential>, Arc<[u8]>),
}

/// A signed token that is to be verified.
pub struct TokenCheck {
    /// The provider that verifies it.
    pub provider: Arc<Provider>,
    /// The token.
    pub token: Box<[u8]>,
    /// User name of the client.
    pub user: Option<Box<str>>,
    /// Client Identifier.
    pub client_id: Arc<str>,
    /// Wall time of the CONNECT, ms since 1970.
    pub now: u64,
}

/// Result of a [`SecretCheck`].
#[derive(Clone, Debug, PartialEq)]
pub enum SecretResult {
    /// The hash with this index has verified the password.
    Correct(usize),
    /// It is not the password, or there is no such user.
    Wrong,
    /// The provider has decided about the token.
    Answered(ProviderAnswer),
    /// Too many requests are waiting.
    Busy,
    /// Others from the same address have sent too many wrong secrets meanwhile, so it was not verified.
    AddressMustWait,
    /// The change that replaces a weak hash; `None`: the system gives no random numbers.
    Rehashed(Option<Box<AccessChange>>),
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(***)")
    }
}

impl fmt::Debug for SecretCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SecretCheck").field("connection", &self.connection).finish_non_exhaustive()
    }
}

impl SecretCheck {
    /// Verifies the secret. Takes as long as the hashes ask for.
    pub fn run(&self) -> SecretResult {
        match &self.secret {
            Secret::Password { password: None, .. } => SecretResult::Wrong,
            Secret::Password { hashes, password: Some(password) } => {
                let found = hashes.iter().position(|hash| hash.verify(password));
                found.map_or(SecretResult::Wrong, SecretResult::Correct)
            }
            Secret::Rehash(found, password) => SecretResult::Rehashed(rehash(found, password)),
            Secret::Token(check) => SecretResult::Answered(check.run()),
        }
    }

    /// Whether it takes so long that others must not wait for it. Whether a name is unknown must not show under load either, so
    /// an unknown user counts as slow.
    pub fn is_slow(&self) -> bool {
        match &self.secret {
            Secret::Password { hashes, .. } => hashes.is_empty() || hashes.iter().any(|hash| hash.is_slow()),
            Secret::Token(_) => false,
            Secret::Rehash(..) => true,
        }
    }

    /// The check of an unknown user for the same client.
    pub fn without_hashes(&self) -> Self {
        let secret = Secret::Password { hashes: [].into(), password: None };
        Self { secret, stranger: None, attempt: self.attempt.clone(), ..*self }
    }

    /// Whether a hash is computed.
    pub fn hashes(&self) -> bool {
        matches!(&self.secret, Secret::Password { hashes, .. } if !hashes.is_empty())
    }
}

impl TokenCheck {
    fn run(&self) -> ProviderAnswer {
        let names = Names { user: self.user.as_deref(), client_id: &self.client_id, common_name: None };
        match self.provider.method() {
            Method::Token(tokens) => tokens.verify(&self.token, names, self.now),
            _ => ProviderAnswer::Unavailable("the provider does not verify tokens".into()),
        }
    }
}

/// The secret counts as unchanged, so clients stay. Any other change of the credential wins.
fn rehash(found: &FoundCredential, password: &[u8]) -> Option<Box<AccessChange>> {
    let (password, replaced_hash) =
        (Some(PasswordHash::of_chosen(password).ok()?.to_text()), found.password()?.fingerprint());
    let document =
        serde_json::to_string(&Credential { password, replaced_hash, ..found.credential.clone() }).ok()?;
    Some(
        AccessChange::new(AccessKind::Credential, found.id.row_name(), Some(document))
            .expecting(Some(found.version))
            .into(),
    )
}
