//! The authorization code flow of OpenID Connect Core 1.0, 3.1, with PKCE. Its functions block.
//!
//! State, nonce and code verifier all derive from one secret in a cookie of the browser. So any node can finish a login.

use std::sync::Arc;
use std::time::Duration;

use holdfast_node_access::{is_claim_verified, is_self_asserted, parse_jwk};
use holdfast_node_api::secret::SecretDigest;
use holdfast_node_base::cluster_time::date;
use holdfast_node_base::{pem, text};
use holdfast_node_config::oidc::{Oidc, is_protected};
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use oauth2::basic::{
    BasicClient, BasicErrorResponse, BasicRevocationErrorResponse, BasicTokenIntrospectionResponse,
    BasicTokenType,
};
use oauth2::{
    AuthType, AuthUrl, AuthorizationCode, ClientId, ClientSecret, CsrfToken, HttpRequest, HttpResponse,
    PkceCodeChallenge, PkceCodeVerifier, RedirectUrl, RequestTokenError, Scope, StandardRevocableToken,
    StandardTokenResponse, TokenResponse, TokenUrl,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use ureq::Agent;
use ureq::tls::{Certificate, RootCerts, TlsConfig};

use super::received_groups::ReceivedGroups;
use crate::auth::sso_identity::SsoIdentity;

/// Limit of each step of a request but the look-up, which takes as long as the resolver does.
const STEP_MAX: Duration = Duration::from_secs(5);
const ANSWER_BYTES_MAX: u64 = 1 << 20;
/// Length of `sub` (Core, 2), and of a name to show.
const NAME_MAX: usize = 255;

/// OpenID Connect Discovery 1.0, 3.
#[derive(Deserialize)]
struct Metadata {
    issuer: String,
    authorization_endpoint: AuthUrl,
    token_endpoint: TokenUrl,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct IdToken {
    id_token: String,
}

impl oauth2::ExtraTokenFields for IdToken {}

type Tokens = StandardTokenResponse<IdToken, BasicTokenType>;
type TokenClient = oauth2::Client<
    BasicErrorResponse,
    Tokens,
    BasicTokenIntrospectionResponse,
    StandardRevocableToken,
    BasicRevocationErrorResponse,
>;

/// The value for one purpose. It does not disclose the secret, or the other values.
pub(super) fn derived(secret: &str, purpose: &str) -> SecretDigest {
    SecretDigest::of(&format!("{purpose} {secret}"))
}

/// A provider that answers. Errors are sentences for the person who logs in.
pub(super) struct IdentityProvider {
    settings: Oidc,
    redirect_url: RedirectUrl,
    agent: Agent,
    metadata: Metadata,
}

impl IdentityProvider {
    pub(super) fn discover(settings: Oidc) -> Result<Self, String> {
        let agent = agent(&settings)?;
        let metadata: Metadata = get(
            &agent,
            &format!("{}/.well-known/openid-configuration", settings.issuer.trim_end_matches('/')),
            None,
        )?;
        if metadata.issuer != settings.issuer {
            return Err(format!("the provider calls itself {:?}; check oidc.issuer", metadata.issuer));
        }
        if ![&*metadata.authorization_endpoint, &*metadata.token_endpoint, &metadata.jwks_uri]
            .into_iter()
            .chain(&metadata.userinfo_endpoint)
            .all(|url| is_protected(url))
        {
            return Err("the provider names an address without TLS".to_owned());
        }
        let redirect_url = RedirectUrl::new(settings.redirect_url.clone())
            .map_err(|error| format!("oidc.redirect_url: {error}"))?;
        Ok(Self { settings, redirect_url, agent, metadata })
    }

    /// The page of the provider at which a login begins.
    pub(super) fn login_url(self, secret: &str) -> String {
        let client = BasicClient::new(ClientId::new(self.settings.client_id))
            .set_auth_uri(self.metadata.authorization_endpoint)
            .set_redirect_uri(self.redirect_url);
        let request = client
            .authorize_url(|| CsrfToken::new(derived(secret, "state").to_hex()))
            .add_scope(Scope::new("openid".to_owned()))
            .add_scopes(self.settings.scopes.into_iter().filter(|scope| scope != "openid").map(Scope::new))
            .add_extra_param("nonce", derived(secret, "nonce").to_hex())
            .set_pkce_challenge(PkceCodeChallenge::from_code_verifier_sha256(&verifier(secret)));
        request.url().0.into()
    }

    /// The person to whom the provider has given a code.
    pub(super) fn identify(
        self,
        secret: &str,
        code: String,
    ) -> Result<(SsoIdentity, ReceivedGroups), String> {
        let (tokens, settings) = (self.exchange(secret, code)?, &self.settings);
        let id_token = self.verify(&tokens.extra_fields().id_token, secret)?;
        let mut claims = id_token.clone();
        let subject = claims["sub"]
            .as_str()
            .filter(|sub| (1..=NAME_MAX).contains(&sub.len()))
            .ok_or("the ID token has no valid `sub`")?
            .to_owned();
        let name = &settings.groups_claim;
        // Some providers put an address into the token, and its flag only into the user info.
        let is_incomplete = claim(&claims, name).is_null() || lacks_verification(&claims, name);
        if is_incomplete
            && verified_flag(&claims, name) != Some(false)
            && let Some(url) = &self.metadata.userinfo_endpoint
        {
            let user_info: Value = get(&self.agent, url, Some(tokens.access_token().secret()))?;
            // Core, 5.3.2.
            if user_info["sub"] != subject {
                return Err("the user info is about somebody else".to_owned());
            }
            if claim(&claims, name).is_null() || !claim(&user_info, name).is_null() {
                claims = user_info;
            }
        }
        check_verified(&claims, name)?;
        let named = [
            &settings.admin_groups,
            &settings.operator_groups,
            &settings.viewer_groups,
            &settings.payloads_groups,
        ];
        let groups = named
            .into_iter()
            .flatten()
            .filter(|group| {
                one_or_many(claim(&claims, &settings.groups_claim)).iter().any(|own| own == *group)
            })
            .cloned()
            .collect();
        let display_name = ["preferred_username", "email", "name"]
            .iter()
            .flat_map(|name| [&claims[name], &id_token[name]])
            .find_map(|name| name.as_str().filter(|text| (1..=NAME_MAX).contains(&text.len())))
            .map(str::to_owned);
        let received =
            ReceivedGroups::new(&settings.groups_claim, claim(&claims, &settings.groups_claim), &id_token);
        Ok((SsoIdentity { issuer: self.metadata.issuer, subject, display_name, groups }, received))
    }

    fn exchange(&self, secret: &str, code: String) -> Result<Tokens, String> {
        let mut client = TokenClient::new(ClientId::new(self.settings.client_id.clone()))
            .set_token_uri(self.metadata.token_endpoint.clone())
            .set_redirect_uri(self.redirect_url.clone());
        if let Some(path) = &self.settings.client_secret_file {
            let own =
                text::read(path).map_err(|error| format!("cannot read oidc.client_secret_file: {error}"))?;
            client = client.set_client_secret(ClientSecret::new(own.trim().to_owned()));
        }
        if self
            .metadata
            .token_endpoint_auth_methods_supported
            .as_ref()
            .is_some_and(|methods| methods.iter().all(|method| method != "client_secret_basic"))
        {
            client = client.set_auth_type(AuthType::RequestBody);
        }
        let send = |request: HttpRequest| -> Result<HttpResponse, ureq::Error> {
            let (head, body) = self.agent.run(request)?.into_parts();
            let body = body.into_with_config().limit(ANSWER_BYTES_MAX).read_to_vec()?;
            Ok(HttpResponse::from_parts(head, without_unused_fields(body)))
        };
        client
            .exchange_code(AuthorizationCode::new(code))
            .set_pkce_verifier(verifier(secret))
            .request(&send)
            .map_err(|error| match error {
                RequestTokenError::ServerResponse(answer) => {
                    format!("the provider refused the code: {answer}")
                }
                RequestTokenError::Request(error) => format!("the provider does not respond: {error}"),
                _ => "the provider returned no ID token".to_owned(),
            })
    }

    /// The claims of an ID token. Core, 3.1.3.7.
    fn verify(&self, token: &str, secret: &str) -> Result<Value, String> {
        let invalid = |error| format!("the ID token is invalid: {error}");
        let (header, client_id) =
            (jsonwebtoken::decode_header(token).map_err(invalid)?, &self.settings.client_id);
        if matches!(header.alg, Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512) {
            return Err("the ID token must be signed with a public key".to_owned());
        }
        let set: Value = get(&self.agent, &self.metadata.jwks_uri, None)?;
        let mut keys = one_or_many(&set["keys"])
            .iter()
            .filter(|key| key["use"] != "enc" && header.kid.as_ref().is_none_or(|id| key["kid"] == *id));
        let key = keys
            .find_map(|key| DecodingKey::from_jwk(&parse_jwk(key.clone())?).ok())
            .ok_or("the provider has no key for its ID token")?;
        let mut validation = Validation::new(header.alg);
        validation.set_issuer(&[&self.settings.issuer]);
        validation.set_audience(&[client_id]);
        validation.set_required_spec_claims(&["iss", "aud", "exp"]);
        // The library would judge the times by the clock of this machine.
        validation.validate_exp = false;
        let claims: Value = jsonwebtoken::decode(token, &key, &validation).map_err(invalid)?.claims;
        let now = (date() / 1_000) as f64;
        let leeway = validation.leeway as f64;
        if claims["exp"].as_f64().is_none_or(|end| end + leeway < now) {
            return Err("the ID token has expired".to_owned());
        }
        if claims.get("nbf").is_some_and(|start| start.as_f64().is_none_or(|start| now + leeway < start)) {
            return Err("the ID token is not valid yet".to_owned());
        }
        if claims.get("azp").map_or(one_or_many(&claims["aud"]).len() > 1, |party| party != client_id) {
            return Err("the ID token is for another client".to_owned());
        }
        if !claims["nonce"].as_str().is_some_and(|nonce| derived(secret, "nonce").is(nonce)) {
            return Err("the ID token has the nonce of another login".to_owned());
        }
        Ok(claims)
    }
}

/// A token response without the fields that a login does not need. Providers give them other types than RFC 6749, 5.1.
fn without_unused_fields(body: Vec<u8>) -> Vec<u8> {
    let Ok(Value::Object(mut fields)) = serde_json::from_slice(&body) else { return body };
    fields.retain(|name, _| !matches!(name.as_str(), "expires_in" | "scope" | "refresh_token"));
    Value::Object(fields).to_string().into_bytes()
}

/// Refuses a person whose groups would come from a claim that the provider has not verified.
fn check_verified(claims: &Value, name: &str) -> Result<(), String> {
    let refusal = if verified_flag(claims, name) == Some(false) {
        format!("the provider has not verified your `{name}`; verify it there first")
    } else if lacks_verification(claims, name) {
        format!(
            "the provider sends no `{name}_verified`, so anybody could have entered this `{name}`; make it send that claim, or set \
             oidc.groups_claim to a claim with groups or roles, or to `sub`"
        )
    } else {
        return Ok(());
    };
    tracing::warn!(subject = claims["sub"].as_str(), "a login is refused: {refusal}");
    Err(refusal)
}

fn verified_flag(claims: &Value, name: &str) -> Option<bool> {
    is_claim_verified(claims.as_object()?, name)
}

/// Whether people may have entered a claim themselves, and the provider does not say that it has checked it.
fn lacks_verification(claims: &Value, name: &str) -> bool {
    is_self_asserted(name) && !claim(claims, name).is_null() && verified_flag(claims, name).is_none()
}

fn verifier(secret: &str) -> PkceCodeVerifier {
    PkceCodeVerifier::new(derived(secret, "verifier").to_hex())
}

/// The name of a claim may be a URL with dots, or a path.
fn claim<'a>(claims: &'a Value, name: &str) -> &'a Value {
    claims.get(name).unwrap_or_else(|| name.split('.').fold(claims, |value, part| &value[part]))
}

fn one_or_many(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

fn agent(settings: &Oidc) -> Result<Agent, String> {
    let roots = match &settings.ca {
        Some(path) => std::fs::read(path)
            .and_then(|bytes| pem::certificates(&bytes))
            .map_err(|error| format!("cannot use oidc.ca: {error}"))?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    let roots: Vec<_> = roots.iter().map(|root| Certificate::from_der(root).to_owned()).collect();
    let tls = TlsConfig::builder()
        .root_certs(RootCerts::new_with_certs(&roots))
        .unversioned_rustls_crypto_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .build();
    Ok(Agent::config_builder()
        .timeout_connect(Some(STEP_MAX))
        .timeout_send_request(Some(STEP_MAX))
        .timeout_send_body(Some(STEP_MAX))
        .timeout_recv_response(Some(STEP_MAX))
        .timeout_recv_body(Some(STEP_MAX))
        .http_status_as_error(false)
        .max_redirects(0)
        .proxy(None)
        .tls_config(tls)
        .build()
        .into())
}

fn get<T: DeserializeOwned>(agent: &Agent, url: &str, token: Option<&str>) -> Result<T, String> {
    let silent = |error| format!("the provider does not respond at {url}: {error}");
    let request = token
        .into_iter()
        .fold(agent.get(url), |request, token| request.header("authorization", format!("Bearer {token}")));
    let (head, body) = request.header("accept", "application/json").call().map_err(silent)?.into_parts();
    let bytes = body.into_with_config().limit(ANSWER_BYTES_MAX).read_to_vec().map_err(silent)?;
    serde_json::from_slice(&bytes).ok().filter(|_| head.status.is_success()).ok_or_else(|| {
        format!("{url} responded with {}, which is not a valid OpenID Connect response", head.status)
    })
}
