//! The test of a provider before it is saved. It runs on the asked node, and admits nobody.

use axum::extract::State;
use axum::http::Method;
use axum::{Extension, Json};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_node_access::{
    ClientCertificate, CredentialId, FoundCredential, Identity, Mechanism, Method as ProviderMethod,
    Provider, ProviderAnswer, ProviderDocument, ScramKeys, Shown,
};
use holdfast_node_api::rights::ADMIN;
use holdfast_node_base::cluster_time;
use holdfast_node_channel::query::Query;
use holdfast_node_state::access::{AccessKind, AuditedAction, Author};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use crate::auth::routes::Routes;
use crate::context::input::{Body, Id, Shared, checked_body, checked_id};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::openapi::{Operation, RouteHarm};
use crate::simulation::spawn_blocking;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        test,
        Operation::new(Method::POST, "/api/v1/access/providers/{name}/test", ADMIN)
            .harm(RouteHarm::None)
            .named("testProvider", "Tests a client against a provider that is not saved."),
    );
}

/// A provider, and the credentials that a client would present.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ProviderTest {
    #[schema(value_type = ProviderDocument)]
    provider: Value,
    client_id: String,
    user: Option<String>,
    /// A password or a token.
    password: Option<String>,
    /// Common Names of a certificate that the listener has verified: first the client's, then those of its CAs.
    #[serde(default)]
    common_names: Vec<Box<str>>,
}

/// The provider's decision.
#[derive(Serialize, ToSchema)]
struct ProviderTestResult {
    #[schema(pattern = "^(success|failure|skipped|unavailable)$")]
    result: &'static str,
    reason: String,
    /// The user name that the client would have.
    #[schema(required)]
    user: Option<Box<str>>,
    roles: Vec<Box<str>>,
}

async fn test(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    body: Body<ProviderTest>,
) -> Result<Json<ProviderTestResult>, Problem> {
    let (name, client) = (checked_id(id)?, checked_body(body)?);
    let text = client.provider.to_string();
    let document = ProviderDocument::parse(&text)
        .and_then(|document| document.check_new().map(|()| document))
        .map_err(|fault| Problem::bad_request(fault.to_string()))?;

    // A test shows secrets to the server that its settings name.
    api.audit(&author, vec![AuditedAction::new("provider", &format!("{name}/test"), None)]).await?;
    let text = super::providers::with_named_claims(&text)?;
    let provider = Provider::from_row(&name, 0, &text, &api.shared().await?.secrets());
    let answer = match provider.method() {
        ProviderMethod::Certificate => ask_certificate_rules(&api, client).await?,
        ProviderMethod::Basic(_) | ProviderMethod::Scram(_) => {
            let found = credentials(&api, &client).await?;
            blocking(move || verify_password(provider.method(), found, &client)).await?
        }
        _ => {
            let ask = api
                .access
                .try_provider
                .ok_or_else(|| Problem::bad_request("this node cannot test such a provider".to_owned()))?;
            blocking(move || ask(provider, client.shown(), cluster_time::date())).await?
        }
    };
    let mut shown = ProviderTestResult {
        result: answer.result(),
        reason: answer.reason().to_owned(),
        user: None,
        roles: Vec::new(),
    };
    if let ProviderAnswer::Success(identity) = answer {
        shown.roles =
            identity.roles.or(identity.rules.is_none().then_some(document.roles)).unwrap_or_default();
        shown.user = identity.user;
    }
    Ok(Json(shown))
}

impl ProviderTest {
    fn shown(&self) -> Shown<'_> {
        Shown {
            client_id: &self.client_id,
            user: self.user.as_deref(),
            password: self.password.as_deref().map(str::as_bytes),
            common_name: self.common_names.first().map(|name| &**name),
        }
    }
}

async fn blocking(ask: impl FnOnce() -> ProviderAnswer + Send + 'static) -> Result<ProviderAnswer, Problem> {
    spawn_blocking(ask).await.map_err(|_| Problem::unavailable("the node is stopping"))
}

async fn ask_certificate_rules(api: &ApiState, client: ProviderTest) -> Result<ProviderAnswer, Problem> {
    if client.common_names.is_empty() {
        return Ok(ProviderAnswer::Skipped("the client presented no certificate".into()));
    }
    let Some(policy) = api.ask(|reply| Query::Policy { reply }).await? else {
        return Ok(ProviderAnswer::Skipped("no certificate rule is in effect".into()));
    };
    let certificate = ClientCertificate {
        names: client.common_names.into_iter().map(Some).collect(),
        ..ClientCertificate::default()
    };
    blocking(move || policy.admit_certificate(&certificate, &client.client_id)).await
}

/// The stored credentials that the client may use.
async fn credentials(api: &ApiState, client: &ProviderTest) -> Result<Vec<FoundCredential>, Problem> {
    let mut found = Vec::new();
    for id in CredentialId::candidates(client.user.as_deref(), &client.client_id) {
        let row = api.row(AccessKind::Credential, &id.row_name()).await?.filter(|row| row.version > 0);
        found.extend(row.and_then(|row| {
            Some(FoundCredential {
                id,
                version: row.version,
                created: row.version,
                credential: serde_json::from_str(&row.document).ok()?,
            })
        }));
    }
    found.retain(|found| found.admits(&client.client_id));
    Ok(found)
}

/// The answer of a provider for stored passwords or SCRAM. It blocks.
fn verify_password(
    method: &ProviderMethod,
    mut found: Vec<FoundCredential>,
    client: &ProviderTest,
) -> ProviderAnswer {
    let password = client.shown().password;
    let admitted = match method {
        ProviderMethod::Basic(settings) => {
            found.retain(|found| settings.verifies(&found.id));
            let hashes: Vec<_> = found
                .iter()
                .filter(|found| !found.credential.no_password)
                .filter_map(|found| Some((found, found.password()?)))
                .collect();
            match password.filter(|_| !hashes.is_empty()) {
                Some(password) => {
                    hashes.iter().find(|(_, hash)| hash.verify(password)).map(|(found, _)| *found)
                }
                None => found.iter().find(|found| found.credential.no_password),
            }
        }
        ProviderMethod::Scram(settings) => {
            let is_offered = |keys: &ScramKeys| {
                keys.is_usable()
                    && Mechanism::named(&keys.mechanism).is_some_and(|mechanism| settings.offers(mechanism))
            };
            found.retain(|found| found.credential.scram.iter().any(is_offered));
            let fits = |keys: &ScramKeys| {
                is_offered(keys)
                    && password.and_then(|password| stored_key(keys, password)).as_ref()
                        == Some(&keys.stored_key)
            };
            found.first().filter(|found| found.credential.scram.iter().any(fits))
        }
        _ => None,
    };
    match admitted {
        Some(FoundCredential { id, credential, .. }) => ProviderAnswer::Success(Box::new(Identity {
            user: id.user.clone(),
            roles: Some(credential.roles.clone()),
            ..Identity::default()
        })),
        None if found.is_empty() => ProviderAnswer::Skipped(
            "no enabled user with this name and client id has a secret for this provider".into(),
        ),
        None => ProviderAnswer::Skipped("the password is wrong".into()),
    }
}

/// `StoredKey` of a password with the salt of these keys, as base64. RFC 5802, 3.
fn stored_key(keys: &ScramKeys, password: &[u8]) -> Option<String> {
    let mechanism = Mechanism::named(&keys.mechanism)?;
    let salted =
        mechanism.salted(password, &STANDARD.decode(&keys.salt).ok()?, keys.iterations.try_into().ok()?);
    Some(STANDARD.encode(mechanism.hash(mechanism.hmac(&salted, b"Client Key").as_ref())))
}
