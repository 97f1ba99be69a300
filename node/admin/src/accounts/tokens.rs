//! API tokens: secrets with which programs use the API. The cluster keeps only their digests.

use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::{Extension, Json};
use holdfast_node_api::answer::{Date, Time};
use holdfast_node_api::page::{Page, PageAnswer};
use holdfast_node_api::rights::{ADMIN, AdminRole};
use holdfast_node_api::secret::{SecretDigest, generate_secret};
use holdfast_node_base::cluster_time;
use holdfast_node_channel::query::access_answer::AccessAnswer;
use holdfast_node_channel::query::{AccessDocument, Query};
use holdfast_node_state::access::{AccessChange, AccessKind, Author};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::expired::make_room_for_token;
use crate::auth::changes::document_change;
use crate::auth::requester::{ADMINISTERED, TOPIC_TOKEN_PREFIX, TokenDocument, token_id};
use crate::auth::routes::Routes;
use crate::context::input::{
    Body, Id, OnlyPageQuery, Shared, Url, checked_body, checked_id, checked_name, checked_page,
};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::http::typed::Created;
use crate::openapi::{Operation, RouteHarm};

/// Topic roles of one token, at most.
const TOPIC_ROLES_MAX: usize = 32;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        list,
        Operation::new(Method::GET, "/api/v1/tokens", ADMIN)
            .named("tokens", "API tokens in the order of their ids, without the secrets."),
    );
    routes.add(
        create,
        Operation::new(Method::POST, "/api/v1/tokens", ADMIN)
            .harm(RouteHarm::None)
            .named("createToken", "Creates an API token.")
            .answers(201, "The token. Its secret is never shown again.")
            .fails(409, "There is no administrator yet, or there are too many tokens."),
    );
    routes.add(
        show,
        Operation::new(Method::GET, "/api/v1/tokens/{id}", ADMIN)
            .named("token", "One API token, without its secret.")
            .fails(404, "No such token."),
    );
    routes.add(
        remove,
        Operation::new(Method::DELETE, "/api/v1/tokens/{id}", ADMIN)
            .harm(RouteHarm::Always("locks out the programs that use the token"))
            .named("removeToken", "Removes an API token.")
            .fails(404, "No such token."),
    );
}

/// A token, as the API shows it.
#[derive(Debug, Serialize, ToSchema)]
struct Token {
    id: String,
    name: String,
    role: AdminRole,
    /// Whether payloads of retained messages may be read. `admin` includes it.
    payloads: bool,
    /// Roles of MQTT clients. A token that has some may only read and publish messages, as far as their rules allow it.
    #[schema(max_items = 32)]
    topic_roles: Vec<Box<str>>,
    /// Time at which the token expires; null: never.
    #[schema(required, value_type = Option<Time>)]
    expires: Option<Date>,
    /// The secret, only in the response that creates the token.
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<String>,
}

/// Body of a POST.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = NewToken)]
struct TokenBody {
    name: String,
    role: AdminRole,
    /// Whether payloads of retained messages may be read. `admin` includes it.
    #[serde(default)]
    payloads: bool,
    /// Roles of MQTT clients. A token that has some may only read and publish messages, as far as their rules allow it.
    #[serde(default)]
    #[schema(max_items = 32)]
    topic_roles: Vec<Box<str>>,
    /// Seconds until the token expires; `None`: never.
    expires_in: Option<u64>,
}

fn shown(row: AccessDocument) -> Option<Token> {
    let TokenDocument { name, role, payloads, topic_roles, expires, .. } =
        serde_json::from_str(&row.document).ok()?;
    Some(Token { id: row.name, name, role, payloads, topic_roles, expires: expires.map(Date), token: None })
}

async fn list(State(api): Shared, url: Url<OnlyPageQuery>) -> Result<Json<PageAnswer<Token>>, Problem> {
    let (kind, prefix) = (AccessKind::Token, String::new());
    let query = |page, reply| Query::AccessRows { kind, prefix: prefix.clone(), page, reply };
    let Page { items, next } = api.page(checked_page(url)?, query).await?.unwrap_or_default();
    Ok(Json(Page { items: items.into_iter().filter_map(shown).collect(), next }.into()))
}

async fn show(State(api): Shared, id: Id) -> Result<Json<Token>, Problem> {
    let id = checked_id(id)?;
    let row = api.row(AccessKind::Token, &id).await?;
    row.and_then(shown).map(Json).ok_or_else(|| unknown(&id))
}

async fn create(
    State(api): Shared,
    Extension(author): Extension<Author>,
    body: Body<TokenBody>,
) -> Result<Created<Token>, Problem> {
    let TokenBody { name, role, payloads, topic_roles, expires_in } = checked_body(body)?;
    let name = checked_name(name)?;
    // A token that a stranger has created would still work when the API is closed.
    if api.row(AccessKind::Setting, ADMINISTERED).await?.is_none() && !api.controls_access().await? {
        let detail = "create an administrator first: until there is one, nobody needs a token";
        return Err(Problem::new(StatusCode::CONFLICT, detail).with_code("no_administrator"));
    }
    check_topic_roles(&api, &topic_roles).await?;
    make_room_for_token(&api).await?;
    let secret =
        generate_secret().map_err(|_| Problem::unavailable("the system's random number generator failed"))?;
    let digest = SecretDigest::of(&secret);
    let expires =
        expires_in.map(|seconds| cluster_time::date().saturating_add(seconds.saturating_mul(1_000)));
    let id = token_id(digest);
    let prefix = if topic_roles.is_empty() { "" } else { TOPIC_TOKEN_PREFIX };
    let sha256 = format!("{prefix}{}", digest.to_hex());
    let stored = TokenDocument {
        name: name.clone(),
        role,
        payloads,
        topic_roles: topic_roles.clone(),
        sha256,
        expires,
    };
    let change = document_change(AccessKind::Token, &id, &stored).expecting(Some(0));
    api.change(Some(&author), vec![change]).await?;
    let token =
        Token { id, name, role, payloads, topic_roles, expires: expires.map(Date), token: Some(secret) };
    Ok(Created(token))
}

async fn check_topic_roles(api: &ApiState, roles: &[Box<str>]) -> Result<(), Problem> {
    if roles.len() > TOPIC_ROLES_MAX {
        return Err(Problem::bad_request(format!("a token may have at most {TOPIC_ROLES_MAX} topic roles")));
    }
    for role in roles {
        if api.row(AccessKind::Role, role).await?.is_none() {
            return Err(Problem::bad_request(format!("there is no role \"{role}\"")));
        }
    }
    Ok(())
}

async fn remove(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
) -> Result<AccessAnswer, Problem> {
    let id = checked_id(id)?;
    if api.row(AccessKind::Token, &id).await?.is_none() {
        return api.removed_already(AccessKind::Token, &id, unknown(&id)).await;
    }
    api.change(Some(&author), vec![AccessChange::new(AccessKind::Token, id, None)]).await
}

fn unknown(id: &str) -> Problem {
    Problem::new(StatusCode::NOT_FOUND, format!("there is no token \"{id}\""))
}
