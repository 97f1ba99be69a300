//! Administrators: their roles and passwords.

use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::{Extension, Json};
use holdfast_node_api::answer::Time;
use holdfast_node_api::page::{Page, PageAnswer};
use holdfast_node_api::rights::{ADMIN, AdminRole, METRICS};
use holdfast_node_channel::query::access_answer::AccessAnswer;
use holdfast_node_channel::query::{AccessDocument, Query};
use holdfast_node_state::access::{AccessChange, AccessKind, Author};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::auth::changes::{document_change, expected_version, first_administrator};
use crate::auth::requester::{ADMINISTERED, AdministratorDocument, Proof, Requester};
use crate::auth::routes::Routes;
use crate::context::input::{
    Body, Id, OnlyPageQuery, Shared, Url, checked_body, checked_id, checked_name, checked_page,
};
use crate::http::passwords::is_hash_of;
use crate::http::peer::Peer;
use crate::http::problem::Problem;
use crate::http::typed::{Preconditions, Versioned};
use crate::openapi::{Operation, RouteHarm};

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        list,
        Operation::new(Method::GET, "/api/v1/admins", ADMIN)
            .named("admins", "Administrators in the order of their names."),
    );
    routes.add(
        show,
        Operation::new(Method::GET, "/api/v1/admins/{name}", ADMIN)
            .named("admin", "One administrator.")
            .fails(404, "No such administrator."),
    );
    routes.add(
        put,
        Operation::new(Method::PUT, "/api/v1/admins/{name}", ADMIN).harm(RouteHarm::None)
            .named(
                "putAdmin",
                "Creates or changes an administrator. A new password logs the administrator out. Creating the first \
                 administrator needs no authentication on the machine of a node, unless there is access control for MQTT clients.",
            )
            .description(
                "`name`: Name of the administrator: up to 64 letters, digits, `.`, `-`, `_` and `@`.",
            )
            .fails(
                409,
                "It was created at the same time as another first administrator, or would leave nobody with the role `admin`.",
            ),
    );
    routes.add(
        remove,
        Operation::new(Method::DELETE, "/api/v1/admins/{name}", ADMIN)
            .harm(RouteHarm::Always("removes an administrator, and ends its logins"))
            .named("removeAdmin", "Removes an administrator, and logs the administrator out.")
            .fails(404, "No such administrator.")
            .fails(409, "Nobody else has the role `admin`."),
    );
    routes.add(
        change_password,
        Operation::new(Method::PUT, "/api/v1/password", METRICS)
            .harm(RouteHarm::None)
            .named(
                "changePassword",
                "Changes the password of the administrator who is logged in, and logs the administrator out.",
            )
            .fails(
                403,
                "The current password is wrong, or the request comes from a web page of another site.",
            )
            .fails(409, "The request has no login.")
            .fails(412, "The administrator was changed at the same time."),
    );
}

/// An administrator, as the API shows it.
#[derive(Debug, Serialize, ToSchema)]
struct Administrator {
    name: String,
    role: AdminRole,
    /// Whether payloads of retained messages may be read. `admin` includes it.
    payloads: bool,
    version: u64,
    changed: Time,
}

/// Body of a PUT.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = AdministratorChange)]
struct AdministratorBody {
    role: AdminRole,
    /// Whether payloads of retained messages may be read. `admin` includes it.
    #[serde(default)]
    payloads: bool,
    /// A new administrator needs one. If omitted, the current password is kept.
    #[schema(min_length = 8, max_length = 1024)]
    password: Option<String>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = PasswordChange)]
struct PasswordBody {
    current: String,
    #[schema(min_length = 8, max_length = 1024)]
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
    State(api): Shared,
    url: Url<OnlyPageQuery>,
) -> Result<Json<PageAnswer<Administrator>>, Problem> {
    let (kind, prefix) = (AccessKind::Administrator, String::new());
    let query = |page, reply| Query::AccessRows { kind, prefix: prefix.clone(), page, reply };
    let Page { items, next } = api.page(checked_page(url)?, query).await?.unwrap_or_default();
    Ok(Json(Page { items: items.into_iter().filter_map(shown).collect(), next }.into()))
}

async fn show(State(api): Shared, name: Id) -> Result<Versioned<Administrator>, Problem> {
    let name = checked_id(name)?;
    let row = api.row(AccessKind::Administrator, &name).await?;
    let found = row.and_then(shown).ok_or_else(|| unknown(&name))?;
    Ok(Versioned::new(found.version, found))
}

async fn put(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    name: Id,
    Preconditions(headers): Preconditions,
    body: Body<AdministratorBody>,
) -> Result<AccessAnswer, Problem> {
    let name = checked_name(checked_id(name)?)?;
    let AdministratorBody { role, payloads, password } = checked_body(body)?;
    let mut expected = expected_version(&headers)?;
    let row = api.row(AccessKind::Administrator, &name).await?;
    let old = row.and_then(|row| Some((row.version, document(&row)?.password)));
    let password = match (password, old) {
        (Some(new), Some((_, hash))) if !is_hash_of(&hash, &new).await => {
            api.access.passwords.hash(new).await?
        }
        (Some(new), None) => api.access.passwords.hash(new).await?,
        (_, Some((version, hash))) => {
            // Another password must not be overwritten with the old one.
            expected = expected.or(Some(version));
            hash
        }
        (None, None) => {
            let detail = "a new administrator needs a password";
            return Err(Problem::bad_request(detail.to_owned()).with_code("password"));
        }
    };
    let stored = AdministratorDocument { role, payloads, password };
    let mut changes = vec![document_change(AccessKind::Administrator, &name, &stored).expecting(expected)];
    // Somebody who did not have to authenticate must not create a second administrator: there may be a first one by now.
    let is_first =
        matches!(requester.proof, Proof::None) || api.row(AccessKind::Setting, ADMINISTERED).await?.is_none();
    if is_first {
        if role != AdminRole::Admin {
            let detail = "the first administrator needs the role `admin`";
            return Err(Problem::new(StatusCode::CONFLICT, detail).with_code("first_admin"));
        }
        changes.push(first_administrator());
    }
    api.save(&requester.author, changes).await
}

async fn remove(
    State(api): Shared,
    Extension(author): Extension<Author>,
    name: Id,
    Preconditions(headers): Preconditions,
) -> Result<AccessAnswer, Problem> {
    let name = checked_id(name)?;
    let expected = expected_version(&headers)?;
    if api.row(AccessKind::Administrator, &name).await?.is_none() {
        return api.removed_already(AccessKind::Administrator, &name, unknown(&name)).await;
    }
    let change = AccessChange::new(AccessKind::Administrator, name, None).expecting(expected);
    api.change(Some(&author), vec![change]).await
}

/// Changes the password of the administrator who is logged in. That ends all logins of the administrator.
async fn change_password(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
    Extension(peer): Extension<Peer>,
    body: Body<PasswordBody>,
) -> Result<AccessAnswer, Problem> {
    let PasswordBody { current, new } = checked_body(body)?;
    let name = &requester.author.name;
    let row = match requester.proof {
        Proof::Login(_) => api.row(AccessKind::Administrator, name).await?,
        Proof::None | Proof::Token | Proof::TopicToken(_) => None,
    };
    let Some((version, found)) = row.and_then(|row| Some((row.version, document(&row)?))) else {
        let detail = "only an administrator who is logged in has a password";
        return Err(Problem::new(StatusCode::CONFLICT, detail).with_code("password"));
    };
    if !api.access.passwords.verify(Some(found.password.clone()), current, peer.address.ip()).await? {
        let detail = "the current password is wrong";
        return Err(Problem::new(StatusCode::FORBIDDEN, detail).with_code("password"));
    }
    let password = api.access.passwords.hash(new).await?;
    let stored = AdministratorDocument { password, ..found };
    let change = document_change(AccessKind::Administrator, name, &stored).expecting(Some(version));
    api.change(Some(&requester.author), vec![change]).await
}

fn unknown(name: &str) -> Problem {
    Problem::new(StatusCode::NOT_FOUND, format!("there is no administrator \"{name}\""))
}
