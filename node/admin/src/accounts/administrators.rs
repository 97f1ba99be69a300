//! Administrators: their roles and passwords.

use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use holdfast_node_api::answer::Time;
use holdfast_node_api::page::{Page, PageAnswer};
use holdfast_node_api::rights::{ADMIN, AdminRole, METRICS};
use holdfast_node_channel::query::access_answer::{AccessAnswer, etag};
use holdfast_node_channel::query::{AccessDocument, Query};
use holdfast_node_state::access::{AccessChange, AccessKind, Author};
use serde::{Deserialize, Serialize};

use crate::auth::changes::{document_change, expected_version, first_administrator};
use crate::auth::requester::{ADMINISTERED, AdministratorDocument, Proof, Requester};
use crate::auth::routes::Routes;
use crate::context::input::{
    Body, Id, OnlyPageQuery, Shared, Url, checked_body, checked_id, checked_name, checked_page,
};
use crate::http::peer::Peer;
use crate::http::problem::Problem;

/// Adds the routes of administrators.
pub(crate) fn add(routes: Routes) -> Routes {
    routes
        .add(Method::GET, "/api/v1/admins", ADMIN, list)
        .add(Method::GET, "/api/v1/admins/{name}", ADMIN, show)
        .add(Method::PUT, "/api/v1/admins/{name}", ADMIN, put)
        .add(Method::DELETE, "/api/v1/admins/{name}", ADMIN, remove)
        .add(Method::PUT, "/api/v1/password", METRICS, change_password)
}

/// An administrator, as the API shows it.
#[derive(Debug, Serialize)]
struct Administrator {
    name: String,
    role: AdminRole,
    payloads: bool,
    version: u64,
    changed: Time,
}

/// Body of a PUT.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AdministratorBody {
    role: AdminRole,
    #[serde(default)]
    payloads: bool,
    password: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PasswordBody {
    current: String,
    new: String,
}

fn document(row: &AccessDocument) -> Option<AdministratorDocument> {
    serde_json::from_str(&row.document).ok()
}

fn shown(row: AccessDocument) -> Option<Administrator> {
    let AdministratorDocument { role, payloads, .. } = document(&row)?;
    let AccessDocument { name, version, changed, .. } = row;
    Some(Administrator { name, role, payloads, version, changed })
}

async fn list(
    State(setup): Shared,
    url: Url<OnlyPageQuery>,
) -> Result<Json<PageAnswer<Administrator>>, Problem> {
    let (kind, prefix) = (AccessKind::Administrator, String::new());
    let query = |page, reply| Query::AccessRows { kind, prefix: prefix.clone(), page, reply };
    let Page { items, next } = setup.page(checked_page(url)?, query).await?.unwrap_or_default();
    Ok(Json(Page { items: items.into_iter().filter_map(shown).collect(), next }.into()))
}

async fn show(State(setup): Shared, name: Id) -> Result<Response, Problem> {
    let name = checked_id(name)?;
    let row = setup.row(AccessKind::Administrator, &name).await?;
    let found = row.and_then(shown).ok_or_else(|| unknown(&name))?;
    Ok((etag(found.version), Json(found)).into_response())
}

async fn put(
    State(setup): Shared,
    Extension(requester): Extension<Requester>,
    name: Id,
    headers: HeaderMap,
    body: Body<AdministratorBody>,
) -> Result<AccessAnswer, Problem> {
    let name = checked_name(checked_id(name)?)?;
    let AdministratorBody { role, payloads, password } = checked_body(body)?;
    let mut expected = expected_version(&headers)?;
    let password = match password {
        Some(password) => setup.access.passwords.hash(password).await?,
        None => {
            let row = setup.row(AccessKind::Administrator, &name).await?;
            let Some((row, found)) = row.and_then(|row| Some((row.version, document(&row)?))) else {
                let detail = "a new administrator needs a password";
                return Err(Problem::bad_request(detail.to_owned()).with_code("password"));
            };
            // Another password must not be overwritten with the old one.
            expected = expected.or(Some(row));
            found.password
        }
    };
    let stored = AdministratorDocument { role, payloads, password };
    let mut changes = vec![document_change(AccessKind::Administrator, &name, &stored).expecting(expected)];
    // Somebody who did not have to authenticate must not create a second administrator: there may be a first one by now.
    let is_first = matches!(requester.proof, Proof::None)
        || setup.row(AccessKind::Setting, ADMINISTERED).await?.is_none();
    if is_first {
        if role != AdminRole::Admin {
            let detail = "the first administrator needs the role `admin`";
            return Err(Problem::new(StatusCode::CONFLICT, detail).with_code("first_admin"));
        }
        changes.push(first_administrator());
    }
    setup.change(Some(&requester.author), changes).await
}

async fn remove(
    State(setup): Shared,
    Extension(author): Extension<Author>,
    name: Id,
    headers: HeaderMap,
) -> Result<AccessAnswer, Problem> {
    let name = checked_id(name)?;
    let expected = expected_version(&headers)?;
    if setup.row(AccessKind::Administrator, &name).await?.is_none() {
        return Err(unknown(&name));
    }
    let change = AccessChange::new(AccessKind::Administrator, name, None).expecting(expected);
    setup.change(Some(&author), vec![change]).await
}

/// Changes the password of the administrator who is logged in. That ends all logins of the administrator.
async fn change_password(
    State(setup): Shared,
    Extension(requester): Extension<Requester>,
    Extension(peer): Extension<Peer>,
    body: Body<PasswordBody>,
) -> Result<AccessAnswer, Problem> {
    let PasswordBody { current, new } = checked_body(body)?;
    let name = &requester.author.name;
    let row = match requester.proof {
        Proof::Login(_) => setup.row(AccessKind::Administrator, name).await?,
        Proof::None | Proof::Token | Proof::TopicToken(_) => None,
    };
    let Some((version, found)) = row.and_then(|row| Some((row.version, document(&row)?))) else {
        let detail = "only an administrator who is logged in has a password";
        return Err(Problem::new(StatusCode::CONFLICT, detail).with_code("password"));
    };
    if !setup.access.passwords.verify(Some(found.password.clone()), current, peer.address.ip()).await? {
        let detail = "the current password is another one";
        return Err(Problem::new(StatusCode::FORBIDDEN, detail).with_code("password"));
    }
    let password = setup.access.passwords.hash(new).await?;
    let stored = AdministratorDocument { password, ..found };
    let change = document_change(AccessKind::Administrator, name, &stored).expecting(Some(version));
    setup.change(Some(&requester.author), vec![change]).await
}

fn unknown(name: &str) -> Problem {
    Problem::new(StatusCode::NOT_FOUND, format!("there is no administrator \"{name}\""))
}
