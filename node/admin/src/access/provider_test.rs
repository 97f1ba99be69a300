//! The test of a provider before it is saved. It runs on the asked node, and admits nobody.

use axum::extract::State;
use axum::http::Method;
use axum::{Extension, Json};
use holdfast_node_access::{Provider, ProviderAnswer, ProviderDocument, Shown};
use holdfast_node_api::rights::ADMIN;
use holdfast_node_state::access::{AuditedAction, Author};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use crate::auth::requester::now_ms;
use crate::auth::routes::Routes;
use crate::context::input::{Body, Id, Shared, checked_body, checked_id};
use crate::http::problem::Problem;
use crate::openapi::Operation;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        test,
        Operation::new(Method::POST, "/api/v1/access/providers/{name}/test", ADMIN).named(
            "testProvider",
            "Asks an unsaved provider for tokens, a service or a database about a client.",
        ),
    );
}

/// A provider, and what a client would show it.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ProviderTest {
    #[schema(value_type = ProviderDocument)]
    provider: Value,
    client_id: String,
    user: Option<String>,
    /// A password or a token.
    password: Option<String>,
}

/// The answer of the provider.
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
    let (name, ProviderTest { provider, client_id, user, password }) = (checked_id(id)?, checked_body(body)?);
    let text = provider.to_string();
    let document = ProviderDocument::parse(&text)
        .and_then(|document| document.check_new().map(|()| document))
        .map_err(|fault| Problem::bad_request(fault.to_string()))?;
    let Some(ask) = api
        .access
        .try_provider
        .filter(|_| document.jwt.is_some() || document.http.is_some() || document.postgres.is_some())
    else {
        return Err(Problem::bad_request(
            "only `jwt`, `http` and `postgres` have a test; try the others with a client".to_owned(),
        ));
    };
    // A test shows secrets to the server that its settings name.
    api.audit(&author, vec![AuditedAction::new("provider", &format!("{name}/test"), None)]).await?;
    let provider = Provider::from_row(&name, 0, &text, &api.shared().await?.secrets());
    let answer = tokio::task::spawn_blocking(move || {
        ask(
            provider,
            Shown {
                client_id: &client_id,
                user: user.as_deref(),
                password: password.as_deref().map(str::as_bytes),
                common_name: None,
            },
            now_ms(),
        )
    });
    let answer = answer.await.map_err(|_| Problem::unavailable("the node is stopping"))?;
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
