//! JSON Web Tokens: signature, claims, and the rights that they give.

use std::fmt;

use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ED25519, ParsedPublicKey, RsaParameters,
    VerificationAlgorithm,
};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{AlgorithmFamily, DecodingKey, decode, decode_header};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use utoipa::ToSchema;

use super::fault::{ProviderFault, check_secret_name};
use super::key_set::{Key, KeySet};
use super::secrets::Secrets;
use super::service::url;
use super::{Identity, ProviderAnswer};
use crate::template::Names;

/// Difference between the clock of the issuer and that of this node that is tolerated for a new token. Unit: ms.
const CLOCK_SKEW: u64 = 60_000;
/// The end of the year 9999, ms since 1970. A later `exp` is a mistake, such as milliseconds for seconds.
const EXPIRY_MAX: u64 = 253_402_300_800_000;

/// Settings for tokens. Exactly one key is there.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TokenSettings {
    /// File in `access.secrets_dir` with the shared secret of HMAC signatures.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_file: Option<String>,
    /// Public key of the issuer, in PEM format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub public_key: Option<String>,
    /// Address of the public keys of the issuer (a JSON Web Key Set).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jwks_url: Option<String>,
    /// Where the client sends its token.
    #[serde(default)]
    #[schema(default = "password")]
    pub token_in: TokenPlace,
    /// Claims that the token must have, with their values. `${client_id}` and `${user}` stand for names of the client.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub claims: Map<String, Value>,
}

/// Field of the CONNECT packet that has the token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum TokenPlace {
    /// The password.
    #[default]
    Password,
    /// The user name.
    UserName,
}

/// Verifies tokens.
pub struct Tokens {
    keys: Keys,
    place: TokenPlace,
    claims: Map<String, Value>,
}

enum Keys {
    One(Key),
    Set(KeySet),
}

impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tokens").field("place", &self.place).finish_non_exhaustive()
    }
}

impl TokenSettings {
    /// Refuses a `public_key` that is private, or that can never verify a token. A stored provider is not checked like this:
    /// as an unusable one it would refuse the clients of later providers too.
    #[doc(hidden)]
    pub fn check_new_key(&self) -> Result<(), ProviderFault> {
        let Some(pem) = &self.public_key else { return Ok(()) };
        if is_private_key(pem) {
            return Err(ProviderFault::PrivateKey);
        }
        let key = public_key(pem)?;
        let bytes = key.try_get_as_bytes().map_err(|_| ProviderFault::PublicKey)?;
        let fits =
            |algorithm: &'static dyn VerificationAlgorithm| ParsedPublicKey::new(algorithm, bytes).is_ok();
        let can_verify = match key.family() {
            AlgorithmFamily::Rsa => {
                RsaParameters::public_modulus_len(bytes).is_ok_and(|bits| (2_048..=8_192).contains(&bits))
            }
            AlgorithmFamily::Ec => fits(&ECDSA_P256_SHA256_FIXED) || fits(&ECDSA_P384_SHA384_FIXED),
            _ => fits(&ED25519),
        };
        can_verify.then_some(()).ok_or(ProviderFault::PublicKey)
    }

    pub(super) fn check(&self) -> Result<(), ProviderFault> {
        match (&self.secret_file, &self.public_key, &self.jwks_url) {
            (Some(name), None, None) => check_secret_name(name),
            (None, Some(pem), None) => public_key(pem).map(|_| ()),
            (None, None, Some(address)) => url(address).map(|_| ()),
            _ => Err(ProviderFault::Key),
        }
    }
}

/// A public key of any kind.
fn public_key(pem: &str) -> Result<DecodingKey, ProviderFault> {
    let pem = pem.as_bytes();
    DecodingKey::from_rsa_pem(pem)
        .or_else(|_| DecodingKey::from_ec_pem(pem))
        .or_else(|_| DecodingKey::from_ed_pem(pem))
        .map_err(|_| ProviderFault::PublicKey)
}

/// Whether a text in PEM format has a private key.
pub fn is_private_key(pem: &str) -> bool {
    pem.contains("PRIVATE KEY")
}

impl Tokens {
    /// Prepares the settings with the secrets of this node.
    ///
    /// # Errors
    /// [`ProviderFault`]: the provider is not available on this node.
    pub(super) fn new(settings: &TokenSettings, secrets: &Secrets) -> Result<Self, ProviderFault> {
        let keys = match (&settings.secret_file, &settings.public_key, &settings.jwks_url) {
            (Some(name), ..) => {
                let missing = || ProviderFault::NoSecret(name.clone());
                let secret = secrets.get(name).ok_or_else(missing)?;
                Keys::One(Key::new(DecodingKey::from_secret(secret).map_err(|_| missing())?))
            }
            (None, Some(pem), _) => Keys::One(Key::new(public_key(pem)?)),
            (None, None, Some(address)) => Keys::Set(KeySet::new(url(address)?)),
            (None, None, None) => return Err(ProviderFault::Key),
        };
        Ok(Self { keys, place: settings.token_in, claims: settings.claims.clone() })
    }

    /// The key set that must be read from time to time.
    pub fn key_set(&self) -> Option<&KeySet> {
        match &self.keys {
            Keys::One(_) => None,
            Keys::Set(set) => Some(set),
        }
    }

    /// The token of a client. `None`: it has sent none.
    pub fn find<'a>(&self, user: Option<&'a str>, password: Option<&'a [u8]>) -> Option<&'a [u8]> {
        let token = match self.place {
            TokenPlace::Password => password?,
            TokenPlace::UserName => user?.as_bytes(),
        };
        // Most passwords are no tokens, which shows without a key.
        decode_header(token).is_ok().then_some(token)
    }

    /// Verifies a token. `names` are those of the CONNECT packet; `now` is the wall time, ms since 1970.
    pub fn verify(&self, token: &[u8], names: Names<'_>, now: u64) -> ProviderAnswer {
        let decoded = match &self.keys {
            Keys::One(Key { key, validation }) => decode::<Map<String, Value>>(token, key, validation),
            Keys::Set(set) => {
                match set.find(decode_header(token).ok().and_then(|header| header.kid).as_deref()) {
                    Ok(found) => decode(token, &found.key, &found.validation),
                    Err(answer) => return answer,
                }
            }
        };
        let claims = match decoded {
            Ok(token) => token.claims,
            Err(error) => {
                let reason = match error.kind() {
                    ErrorKind::InvalidAlgorithm => "the token has an algorithm of another kind of key",
                    ErrorKind::InvalidSignature => "the signature of the token is wrong",
                    _ => "the token cannot be read",
                };
                return ProviderAnswer::Skipped(reason.into());
            }
        };
        // The token stands in its place, so it is no name.
        let user = names.user.filter(|_| self.place == TokenPlace::Password);
        match self.identity(&claims, Names { user, ..names }, now) {
            Ok(identity) => ProviderAnswer::Success(Box::new(identity)),
            Err(reason) => ProviderAnswer::Skipped(reason.into()),
        }
    }

    fn identity(&self, claims: &Map<String, Value>, names: Names<'_>, now: u64) -> Result<Identity, String> {
        let expires_at = expiry(claims, now)?;
        for (name, required) in &self.claims {
            let required = fill(required, names);
            let is_met = match claims.get(name) {
                Some(Value::Array(found)) if !required.is_array() => found.contains(&required),
                found => found == Some(&required),
            };
            if !is_met {
                return Err(format!("the claim `{name}` of the token is missing or has another value"));
            }
        }
        // The name that the client has sent counts only if the token names it too.
        let is_verified = self.claims.values().any(|required| required == "${user}");
        let claimed = names.user.filter(|_| is_verified);
        let user = claims.get("sub").and_then(Value::as_str).or(claimed).filter(|name| !name.is_empty());
        let user = user.ok_or("the token has no `sub`, and no required claim is `${user}`")?;
        Ok(Identity {
            subject: user.into(),
            user: Some(user.into()),
            roles: roles(claims)?,
            rules: rules(claims)?,
            expires_at: Some(expires_at),
            ..Identity::default()
        })
    }
}

/// Checks the times of a token, and returns when its client must authenticate again, ms since 1970.
fn expiry(claims: &Map<String, Value>, now: u64) -> Result<u64, String> {
    // NumericDate may have a fraction. RFC 7519, section 2. As a float it is exact to the microsecond.
    let time =
        |name: &str| claims.get(name).and_then(Value::as_f64).map(|seconds| (seconds * 1_000.0) as u64);
    let expires_at = time("exp").ok_or("the token has no `exp`")?;
    if expires_at > EXPIRY_MAX {
        return Err("`exp` of the token is no time in seconds since 1970".to_owned());
    }
    if expires_at <= now {
        return Err("the token has expired".to_owned());
    }
    if claims.contains_key("nbf") && time("nbf").is_none_or(|from| from > now + CLOCK_SKEW) {
        return Err("the token is not valid yet".to_owned());
    }
    Ok(expires_at)
}

/// A required value with the names of the client.
fn fill(value: &Value, names: Names<'_>) -> Value {
    match value.as_str() {
        Some("${client_id}") => names.client_id.into(),
        Some("${user}") => names.user.into(),
        _ => value.clone(),
    }
}

/// The claim `roles`: names of roles.
fn roles(claims: &Map<String, Value>) -> Result<Option<Vec<Box<str>>>, String> {
    let Some(roles) = claims.get("roles") else { return Ok(None) };
    let names = roles.as_array().and_then(|roles| {
        roles.iter().map(|role| role.as_str().map(Into::into)).collect::<Option<Vec<Box<str>>>>()
    });
    names.map(Some).ok_or_else(|| "the claim `roles` of the token is no list of names".to_owned())
}

/// The claims `pub` and `sub`, which are lists of Topic Filters, and `acl`, which has such lists as `pub`, `sub` and `all`, or
/// is a list of rules as in a role.
fn rules(claims: &Map<String, Value>) -> Result<Option<Value>, String> {
    let acl = claims.get("acl");
    if let Some(rules @ Value::Array(_)) = acl {
        return Ok(Some(json!({ "rules": rules })));
    }
    let lists = match acl {
        Some(Value::Object(lists)) => lists,
        Some(_) => return Err("the claim `acl` of the token is neither lists of topics nor rules".to_owned()),
        None => claims,
    };
    let mut rules = Vec::new();
    let mut has_any = acl.is_some();
    for (name, action) in [("pub", "publish"), ("sub", "subscribe"), ("all", "both")] {
        let topics = match lists.get(name) {
            None => continue,
            // Outside of `acl`, `sub` is the subject if it is a text, and `all` has no meaning.
            Some(_) if acl.is_none() && name == "all" => continue,
            Some(Value::String(_)) if acl.is_none() && name == "sub" => continue,
            Some(topics) => topics.as_array(),
        };
        let topics = topics.ok_or_else(|| format!("the claim `{name}` of the token is no list of topics"))?;
        has_any = true;
        rules.extend(topics.iter().map(|topic| json!({ "allow": action, "topic": topic })));
    }
    Ok(has_any.then(|| json!({ "rules": rules })))
}
