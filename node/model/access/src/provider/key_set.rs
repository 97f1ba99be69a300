//! Keys of an issuer of tokens, and key sets that are read from an address.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use hyper::Uri;
use jsonwebtoken::dangerous::insecure_decode_claims;
use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::jwk::AlgorithmParameters;
use jsonwebtoken::{DecodingKey, Validation, crypto, decode, decode_header};
use serde::Deserialize;
use serde_json::Value;

use super::ProviderAnswer;
use super::claims::Claims;
use super::jwk::parse_jwk;

/// Interval between two reads of a key set.
const READ_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// The same after a token with an unknown key, or after a read that failed.
const SOON: Duration = Duration::from_secs(30);
/// The same until the first read succeeds: no client can connect before.
const AT_ONCE: Duration = Duration::from_secs(1);
/// Time for which keys count while their address cannot be read.
const KEYS_TIME: Duration = Duration::from_secs(24 * 60 * 60);

/// A key, and the algorithms that it is for. The header of a token cannot choose an algorithm of another kind of key.
pub(super) struct Key {
    key: DecodingKey,
    validation: Validation,
}

impl Key {
    pub(super) fn new(key: DecodingKey) -> Self {
        let mut validation = Validation::new_for_family(key.family());
        // The provider checks the audience, and the times by the clock of the cluster.
        validation.required_spec_claims.clear();
        validation.validate_exp = false;
        validation.validate_aud = false;
        Self { key, validation }
    }

    /// The claims of a token that this key has signed.
    pub(super) fn verified_claims(&self, token: &[u8]) -> Result<Claims, Error> {
        match decode(token, &self.key, &self.validation) {
            // The library cannot read a list in `sub`, which holds the rules of some brokers.
            Err(error) if matches!(error.kind(), ErrorKind::Json(_)) && self.has_signed(token) => {
                insecure_decode_claims(token)
            }
            decoded => decoded.map(|token| token.claims),
        }
    }

    fn has_signed(&self, token: &[u8]) -> bool {
        let parts = str::from_utf8(token).ok().and_then(|text| text.rsplit_once('.'));
        let (Some((message, signature)), Ok(header)) = (parts, decode_header(token)) else { return false };
        self.validation.algorithms.contains(&header.alg)
            && crypto::verify(signature, message.as_bytes(), &self.key, header.alg).unwrap_or(false)
    }

    /// A public key of a set. `None`: it is for something else, of an unknown kind, or a secret, which does not belong there.
    fn of_set(key: Value) -> Option<(Option<String>, Self)> {
        let key = parse_jwk(key)?;
        if matches!(key.algorithm, AlgorithmParameters::OctetKey(_)) {
            return None;
        }
        let mut found = Self::new(DecodingKey::from_jwk(&key).ok()?);
        if let Some(algorithm) = key.common.key_algorithm {
            let named = serde_json::to_value(algorithm).and_then(serde_json::from_value);
            found.validation.algorithms = vec![named.ok()?];
        }
        Some((key.common.key_id, found))
    }
}

/// The public keys at an address.
pub struct KeySet {
    url: Uri,
    state: Mutex<State>,
}

#[derive(Clone, Default)]
struct State {
    /// With their names.
    keys: Vec<(Option<String>, Arc<Key>)>,
    /// Time of the last read that has succeeded.
    read_at: Option<Instant>,
    /// Time of the last read.
    asked_at: Option<Instant>,
    /// Whether a token has named a key that is not in the set.
    is_incomplete: bool,
}

#[derive(Deserialize)]
struct Document {
    keys: Vec<Value>,
}

impl KeySet {
    pub(super) fn new(url: Uri) -> Self {
        Self { url, state: Mutex::default() }
    }

    /// Address of the keys.
    pub fn url(&self) -> &Uri {
        &self.url
    }

    /// Takes over what another set has read from the same address.
    pub(super) fn keep_keys_of(&self, old: &Self) {
        if self.url == old.url {
            let state = old.lock().clone();
            *self.lock() = state;
        }
    }

    /// Whether the keys must be read now. The caller reads them.
    pub fn begin_read(&self) -> bool {
        let mut state = self.lock();
        let interval = match state.read_at {
            None => AT_ONCE,
            Some(read_at) if state.is_incomplete || state.asked_at > Some(read_at) => SOON,
            Some(_) => READ_INTERVAL,
        };
        let is_due = state.asked_at.is_none_or(|at| at.elapsed() >= interval);
        if is_due {
            state.asked_at = Some(Instant::now());
            state.is_incomplete = false;
        }
        is_due
    }

    /// Replaces the keys.
    ///
    /// # Errors
    /// A description of the fault. The old keys stay.
    pub fn replace(&self, document: &[u8]) -> Result<(), String> {
        let document: Document = serde_json::from_slice(document).map_err(|error| error.to_string())?;
        let keys: Vec<_> = document.keys.into_iter().filter_map(Key::of_set).collect();
        if keys.is_empty() {
            return Err("it has no public key that can verify tokens".to_owned());
        }
        let mut state = self.lock();
        state.keys = keys.into_iter().map(|(name, key)| (name, Arc::new(key))).collect();
        state.read_at = Some(Instant::now());
        Ok(())
    }

    /// The key with this name. A token without one can only be meant for a single key.
    ///
    /// # Errors
    /// The answer for the client: there is no such key, or the keys cannot be read.
    pub(super) fn find(&self, name: Option<&str>) -> Result<Arc<Key>, ProviderAnswer> {
        let mut state = self.lock();
        if state.read_at.is_none_or(|at| at.elapsed() > KEYS_TIME) {
            let reason = "the key set has not been read, or not for a day";
            return Err(ProviderAnswer::Unavailable(reason.into()));
        }
        let found = match (name, &state.keys[..]) {
            (None, [(_, only)]) => Some(only),
            (None, _) => None,
            (Some(name), keys) => {
                keys.iter().find(|(own, _)| own.as_deref() == Some(name)).map(|(_, key)| key)
            }
        };
        if let Some(key) = found {
            return Ok(Arc::clone(key));
        }
        state.is_incomplete = true;
        Err(ProviderAnswer::Skipped("the key of the token is not in the key set".into()))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn key(name: &str) -> Value {
        // The example of RFC 8037, appendix A.2.
        json!({ "kty": "OKP", "crv": "Ed25519", "kid": name, "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo" })
    }

    #[test]
    fn keys_are_found_by_name_and_secrets_do_not_count() {
        let set = KeySet::new(Uri::from_static("http://x/keys"));
        assert!(set.begin_read() && !set.begin_read());
        assert!(matches!(set.find(Some("a")), Err(ProviderAnswer::Unavailable(_))));
        let secret = json!({ "kty": "oct", "kid": "s", "k": "a2VscA" });
        let other = json!({ "kty": "new", "kid": "n" });
        let document = |keys: &[Value]| json!({ "keys": keys }).to_string().into_bytes();
        assert!(
            set.replace(&document(&[secret.clone(), other.clone()])).is_err() && set.replace(b"{}").is_err()
        );
        set.replace(&document(&[secret, key("a"), other])).expect("a good key");
        assert!(set.find(Some("a")).is_ok() && set.find(None).is_ok());
        assert!(matches!(set.find(Some("s")), Err(ProviderAnswer::Skipped(_))));
        set.replace(&document(&[key("a"), key("b")])).expect("good keys");
        assert!(set.find(Some("b")).is_ok() && set.find(None).is_err());
    }
}
