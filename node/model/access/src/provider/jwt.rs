//! JSON Web Tokens: signature, claims, and the rights that they give.

use std::fmt;

use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ED25519, ParsedPublicKey, RsaParameters,
    VerificationAlgorithm,
};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{AlgorithmFamily, DecodingKey, decode_header};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;

use super::claims::{
    Claims, RequiredClaim, RolesClaim, RulesClaim, VERIFIED_ENDING, fill, find, is_address,
    is_claim_verified, placeholder, values,
};
use super::connection::{Connection, url};
use super::fault::{ProviderFault, check_secret_name};
use super::key_set::{Key, KeySet};
use super::secrets::Secrets;
use super::{Identity, ProviderAnswer, emqx_acl};
use crate::template::Names;

/// Difference between the clock of the issuer and that of this node that is tolerated for a new token. Unit: ms.
const CLOCK_SKEW: u64 = 60_000;
/// The end of the year 9999, ms since 1970. A later `exp` is a mistake, such as milliseconds for seconds.
const EXPIRY_MAX: u64 = 253_402_300_800_000;

const EXPIRED: &str = "the token has expired";
const UNNAMED_AUDIENCE: &str = "the token has an audience, and the provider names none";
const UNNAMED_RULES: &str = "the token has rules, and the provider does not name their claim";
const UNKNOWN_VERIFICATION: &str = "the token does not say whether the issuer has verified";
/// Beginnings of the reasons for which a whole fleet with genuine tokens may be refused.
pub(super) const NO_GUESSES: [&str; 4] = [EXPIRED, UNNAMED_AUDIENCE, UNNAMED_RULES, UNKNOWN_VERIFICATION];

/// JWT settings. Set exactly one of `secret_file`, `public_key` and `jwks_url`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TokenSettings {
    /// File in `access.secrets_dir` with the shared secret of HMAC signatures.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_file: Option<String>,
    /// Public key of the issuer, in PEM format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub public_key: Option<String>,
    /// URL of the issuer's public keys (a JSON Web Key Set).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jwks_url: Option<String>,
    /// Whether all of `jwks_url` is a secret, which exports and plans leave out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub secret_url: bool,
    /// Where the client sends its token.
    #[serde(default)]
    #[schema(default = "password")]
    pub token_in: TokenPlace,
    /// Claims that the token must have, with their values. `${client_id}` and `${user}` stand for the client id and the user name.
    /// A token with `aud` is accepted only if that claim is required, here or in `require`.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub claims: Map<String, Value>,
    /// More required claims: nested claims, and claims that must have any or all of several values.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub require: Vec<RequiredClaim>,
    /// The claim that holds the user name. Default: `sub`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_claim: Option<String>,
    /// The claim that holds the role names. `true` stands for `roles`. By default no roles are taken from the token.
    /// If you give the name, the claim may also be a string with one role.
    #[serde(default, deserialize_with = "RolesClaim::given", skip_serializing_if = "Option::is_none")]
    pub roles_claim: Option<RolesClaim>,
    /// The claims that rules are taken from. A token that has rules in another of these claims is refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules_claims: Option<Vec<RulesClaim>>,
    /// CA certificates for `jwks_url`, in PEM format. Default: the system's CA certificates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// An HTTP proxy for requests to `jwks_url`, as `http://HOST:PORT`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy: Option<String>,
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
    settings: Box<TokenSettings>,
    connection: Connection,
}

enum Keys {
    One(Key),
    Set(KeySet),
}

impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tokens").field("place", &self.settings.token_in).finish_non_exhaustive()
    }
}

impl TokenSettings {
    /// Refuses a `public_key` that is private, or that can never verify a token.
    fn check_new_key(&self) -> Result<(), ProviderFault> {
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

    /// The checks of [`super::ProviderDocument::check_new`].
    pub(super) fn check_new(&self) -> Result<(), ProviderFault> {
        self.check_new_key()?;
        self.connection()?.check()?;
        if self.jwks_url.is_none() && (self.ca.is_some() || self.proxy.is_some()) {
            return Err(ProviderFault::Setting(
                "jwks_url",
                "is missing, so `ca` and `proxy` have no effect".to_owned(),
            ));
        }
        if self.require.iter().any(|required| required.any_of.is_empty() && required.all_of.is_empty()) {
            return Err(ProviderFault::Setting(
                "require",
                "needs values in `any_of` or `all_of` for each claim".to_owned(),
            ));
        }
        let mut values = self
            .claims
            .values()
            .chain(self.require.iter().flat_map(|required| required.any_of.iter().chain(&required.all_of)));
        match values.find(|value| placeholder(value).is_none() && value.to_string().contains("${")) {
            Some(value) => Err(ProviderFault::Setting(
                "jwt",
                format!("has {value}; its placeholders are ${{client_id}} and ${{user}}, as whole values"),
            )),
            None => Ok(()),
        }
    }

    /// The values that `aud` is compared with.
    fn audiences(&self) -> impl Iterator<Item = &Value> {
        let required = self.require.iter().filter(|required| required.claim == "aud");
        let listed = required.flat_map(|required| required.any_of.iter().chain(&required.all_of));
        self.claims.get("aud").into_iter().chain(listed)
    }

    /// Whether it accepts only tokens that were issued for it. With a placeholder, the client would choose the audience.
    fn has_fixed_audience(&self) -> bool {
        self.audiences().next().is_some() && self.audiences().all(|value| placeholder(value).is_none())
    }

    /// Whether it takes the usual claims without naming them, as a stored provider with an audience did before
    /// feature level 18. Since then such a provider is always stored with `rules_claims`.
    pub(super) fn implies_claims(&self) -> bool {
        self.rules_claims.is_none() && self.has_fixed_audience()
    }

    fn taken_roles_claim(&self) -> Option<&str> {
        match &self.roles_claim {
            Some(RolesClaim::Named(name)) => Some(name),
            Some(RolesClaim::Switch(is_on)) => is_on.then_some("roles"),
            None => self.implies_claims().then_some("roles"),
        }
    }

    fn taken_rules_claims(&self) -> &[RulesClaim] {
        if self.implies_claims() {
            &RulesClaim::ALL
        } else {
            self.rules_claims.as_deref().unwrap_or_default()
        }
    }

    /// The claims that it takes roles and rules from.
    pub fn permission_claims(&self) -> Vec<&str> {
        let of_rules = self.taken_rules_claims().iter().map(|claim| claim.name());
        self.taken_roles_claim().into_iter().chain(of_rules).collect()
    }

    /// Refuses a token that was issued for others, or whose rules would be ignored.
    fn check_unnamed(&self, claims: &Claims) -> Result<(), String> {
        // RFC 7519, 4.1.3. An audience that the settings name is compared like any required claim.
        if claims.get("aud").is_some_and(|audience| !audience.is_null()) && self.audiences().next().is_none()
        {
            return Err(format!(
                r#"{UNNAMED_AUDIENCE}; if the token is meant for this broker, add "claims": {{"aud": "AUDIENCE"}} to `jwt`"#
            ));
        }
        // Without its rules the client would get the roles of the provider, which may allow more.
        let is_unnamed =
            |claim: &RulesClaim| claim.value(claims).is_some() && !self.taken_rules_claims().contains(claim);
        match RulesClaim::ALL.into_iter().find(is_unnamed).map(RulesClaim::name) {
            Some(name) => Err(format!(r#"{UNNAMED_RULES}; add "rules_claims": ["{name}"] to `jwt`"#)),
            None => Ok(()),
        }
    }

    /// The names of the roles in a token. `None`: those of the provider apply.
    fn roles(&self, claims: &Claims) -> Result<Option<Vec<Box<str>>>, String> {
        let Some(claim) = self.taken_roles_claim() else { return Ok(None) };
        let roles = match &self.roles_claim {
            Some(RolesClaim::Named(_)) => values(claims, claim).map(Value::Array),
            _ => claims.get(claim).cloned(),
        };
        if roles.as_ref().is_some_and(Value::is_string) {
            return Err(format!(
                "the claim `{claim}` of the token is not a list of names; set jwt.roles_claim to \"{claim}\" to take a string as one role"
            ));
        }
        let names = roles.map(serde_json::from_value).transpose();
        names
            .map_err(|_| format!("the claim `{claim}` of the token is not a list of names (jwt.roles_claim)"))
    }

    /// The claims on which these settings base the admission, the name or the roles of a client.
    fn named_claims(&self) -> impl Iterator<Item = &String> {
        let roles = match &self.roles_claim {
            Some(RolesClaim::Named(name)) => Some(name),
            _ => None,
        };
        let required = self.require.iter().map(|required| &required.claim);
        self.claims.keys().chain(required).chain(&self.user_claim).chain(roles)
    }

    /// The named claims that hold an address, and count only if it is verified. Settings that name the flag decide themselves.
    fn address_claims(&self) -> impl Iterator<Item = &String> {
        let has_named_flag =
            |claim: &str| self.named_claims().any(|named| named.strip_suffix(VERIFIED_ENDING) == Some(claim));
        self.named_claims().filter(move |claim| is_address(claim) && !has_named_flag(claim))
    }

    /// Refuses a token with an address that anybody could have entered at the issuer.
    fn check_addresses(&self, claims: &Claims) -> Result<(), String> {
        for claim in self.address_claims().filter(|claim| find(claims, claim).is_some()) {
            match is_claim_verified(claims, claim) {
                Some(false) => {
                    return Err(format!(
                        "the issuer has not verified the claim `{claim}` ({claim}_verified)"
                    ));
                }
                None => {
                    return Err(format!(
                        r#"{UNKNOWN_VERIFICATION} `{claim}`; if nobody can choose it, add {{"claim": "{claim}_verified", "any_of": [true, null]}} to jwt.require"#
                    ));
                }
                Some(true) => {}
            }
        }
        Ok(())
    }

    fn connection(&self) -> Result<Connection, ProviderFault> {
        Connection::new(self.ca.as_deref(), self.proxy.as_deref())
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
    let pem = &holdfast_node_base::pem::normalized(pem.as_bytes()).into_bytes();
    DecodingKey::from_rsa_pem(pem)
        .or_else(|_| DecodingKey::from_ec_pem(pem))
        .or_else(|_| DecodingKey::from_ed_pem(pem))
        .map_err(|_| ProviderFault::PublicKey)
}

/// Whether the bytes have the form of a token.
pub fn is_jwt(bytes: &[u8]) -> bool {
    decode_header(bytes).is_ok()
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
        Ok(Self { keys, settings: Box::new(settings.clone()), connection: settings.connection()? })
    }

    /// The way to its key set.
    pub fn connection(&self) -> &Connection {
        &self.connection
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
        let token = match self.settings.token_in {
            TokenPlace::Password => password?,
            TokenPlace::UserName => user?.as_bytes(),
        };
        // Most passwords are no tokens, which shows without a key.
        is_jwt(token).then_some(token)
    }

    /// Verifies a token. `names` are those of the CONNECT packet; `now` is the wall time, ms since 1970.
    pub fn verify(&self, token: &[u8], names: Names<'_>, now: u64) -> ProviderAnswer {
        let decoded = match &self.keys {
            Keys::One(key) => key.verified_claims(token),
            Keys::Set(set) => {
                match set.find(decode_header(token).ok().and_then(|header| header.kid).as_deref()) {
                    Ok(found) => found.verified_claims(token),
                    Err(answer) => return answer,
                }
            }
        };
        let claims = match decoded {
            Ok(claims) => claims,
            Err(error) => {
                let reason = match error.kind() {
                    ErrorKind::InvalidAlgorithm => {
                        "the token uses an algorithm that does not match the type of the key"
                    }
                    ErrorKind::InvalidSignature => "the signature of the token is wrong",
                    _ => "the token cannot be read",
                };
                return ProviderAnswer::Skipped(reason.into());
            }
        };
        // The token stands in its place, so it is no name.
        let user = names.user.filter(|_| self.settings.token_in == TokenPlace::Password);
        match self.identity(&claims, Names { user, ..names }, now) {
            Ok(identity) => ProviderAnswer::Success(Box::new(identity)),
            Err(reason) => ProviderAnswer::Skipped(reason.into()),
        }
    }

    fn identity(&self, claims: &Claims, names: Names<'_>, now: u64) -> Result<Identity, String> {
        let expires_at = expiry(claims, now)?;
        self.settings.check_addresses(claims)?;
        for (name, required) in &self.settings.claims {
            let required = fill(required, names);
            let is_met = match claims.get(name) {
                Some(Value::Array(found)) if !required.is_array() => found.contains(&required),
                found => found == Some(&required),
            };
            if !is_met {
                return Err(format!(
                    "the claim `{name}` of the token is missing or has the wrong value (jwt.claims; jwt.require takes lists, scopes and nested claims)"
                ));
            }
        }
        if let Some(RequiredClaim { claim, .. }) =
            self.settings.require.iter().find(|required| !required.is_met(claims, names))
        {
            return Err(format!(
                "the claim `{claim}` of the token is missing or has the wrong value (jwt.require)"
            ));
        }
        self.settings.check_unnamed(claims)?;
        // The name that the client has sent counts only if the token names it too.
        let is_verified =
            self.settings.claims.values().any(|required| placeholder(required) == Some("${user}"));
        let claimed = names.user.filter(|_| is_verified && self.settings.user_claim.is_none());
        let claim = self.settings.user_claim.as_deref().unwrap_or("sub");
        let user = find(claims, claim).and_then(Value::as_str).or(claimed).filter(|name| !name.is_empty());
        let user = user.ok_or_else(|| {
            format!("the token has no `{claim}`; jwt.user_claim selects the claim that holds the user name")
        })?;
        Ok(Identity {
            subject: user.into(),
            user: Some(user.into()),
            roles: self.settings.roles(claims)?,
            rules: rules(claims, Names { user: Some(user), ..names })?,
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
        return Err("`exp` of the token is not a time in seconds since 1970".to_owned());
    }
    if expires_at <= now {
        return Err(EXPIRED.to_owned());
    }
    if claims.contains_key("nbf") && time("nbf").is_none_or(|from| from > now + CLOCK_SKEW) {
        return Err("the token is not valid yet".to_owned());
    }
    Ok(expires_at)
}

/// The claim `acl`, or without it the lists of Topic Filters `pub` and `sub`.
fn rules(claims: &Claims, names: Names<'_>) -> Result<Option<Value>, String> {
    if let Some(acl) = RulesClaim::Acl.value(claims) {
        return emqx_acl::rules(acl, names).map(Some);
    }
    let list = |claim: RulesClaim| Some((claim.name().to_owned(), claim.value(claims)?.clone()));
    let lists: Claims = [RulesClaim::Pub, RulesClaim::Sub].into_iter().filter_map(list).collect();
    (!lists.is_empty()).then(|| emqx_acl::rules(&lists.into(), names)).transpose()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Whether the client gets roles and rules from its token. `None`: it is refused.
    fn taken(mut settings: Value, mut claims: Value) -> Option<(bool, bool)> {
        settings["jwks_url"] = "http://localhost/keys".into();
        claims["sub"] = "ann".into();
        claims["exp"] = 9.into();
        let tokens = Tokens::new(&serde_json::from_value(settings).unwrap(), &Secrets::default()).unwrap();
        let names = Names { user: None, client_id: "wiki", common_name: None };
        let identity = tokens.identity(claims.as_object().unwrap(), names, 0).ok()?;
        Some((identity.roles.is_some(), identity.rules.is_some()))
    }

    #[test]
    fn a_stored_provider_keeps_its_claims_only_with_an_audience_that_no_client_chooses() {
        let both = json!({ "aud": "wiki", "roles": ["backend"], "pub": ["a"] });
        let required = json!({ "require": [{ "claim": "aud", "any_of": ["wiki", "b"] }] });
        assert_eq!(taken(required, both.clone()), Some((true, true)));
        assert_eq!(taken(json!({ "claims": { "aud": "wiki" } }), both.clone()), Some((true, true)));
        let chosen = json!({ "claims": { "aud": "${client_id}" } });
        assert_eq!(taken(chosen.clone(), both), None);
        assert_eq!(taken(chosen, json!({ "aud": "wiki", "roles": ["backend"] })), Some((false, false)));
    }

    #[test]
    fn an_address_without_its_flag_is_refused() {
        let settings = json!({ "user_claim": "app/email" });
        let address = json!({ "app/email": "ann@plant.example" });
        assert!(taken(settings, address).is_none());
    }

    #[test]
    fn unnamed_rules_and_an_unnamed_audience_are_refused() {
        let rules = json!({ "acl": { "pub": ["a"] }, "roles": ["backend"] });
        assert_eq!(taken(json!({}), rules), None);
        assert_eq!(taken(json!({}), json!({ "aud": "wiki" })), None);
    }
}
