//! Logins: an administrator sends name and password once, and then a cookie that every node knows.

use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderName, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use holdfast_node_api::rights::{AdminRole, Least, METRICS, Rights, VIEWER};
use holdfast_node_api::secret::{SecretDigest, generate_secret};
use holdfast_node_base::cluster_time;
use holdfast_node_channel::query::access_answer::AccessAnswer;
use holdfast_node_state::access::{AccessChange, AccessKind};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::auth::changes::document_change;
use crate::auth::requester::{AdministratorDocument, COOKIE, LoginDocument, Proof, Requester};
use crate::auth::routes::Routes;
use crate::context::input::{Body, Shared, checked_body};
use crate::context::state::ApiState;
use crate::http::peer::Peer;
use crate::http::problem::Problem;
use crate::monitor::LostMajority;
use crate::openapi::{Describe, Operation, RouteHarm};

/// Time after which a login ends.
pub(super) const LOGIN_TIME: Duration = Duration::from_secs(12 * 60 * 60);

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        login,
        Operation::new(Method::POST, "/api/v1/login", Least::Anyone).harm(RouteHarm::None)
            .named(
                "login",
                "Logs an administrator in. The response sets the cookie, which is valid on every node for twelve hours.",
            )
            .fails(401, "Name or password is wrong.")
            .fails(
                403,
                "A password would cross the network in clear text (http.plain_login), or the request comes \
                 from a web page of another site.",
            )
            .fails(429, "Too many passwords are being checked."),
    );
    routes.add(
        show,
        Operation::new(Method::GET, "/api/v1/login", METRICS)
            .named("identity", "Who sends the request, and what they may do."),
    );
    routes.add(
        logout,
        Operation::new(Method::POST, "/api/v1/logout", METRICS)
            .harm(RouteHarm::None)
            .named("logout", "Logs out on every node."),
    );
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Login)]
struct LoginBody {
    name: String,
    password: String,
}

/// Who sends the request.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Identity {
    /// Empty: there is neither an administrator nor access control, so nobody has to authenticate.
    name: String,
    role: AdminRole,
    /// Whether payloads of retained messages may be read. `admin` includes it.
    payloads: bool,
    /// What the provider of single sign-on calls the person.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) display_name: Option<String>,
}

impl Identity {
    pub(super) fn new(name: &str, rights: Rights) -> Self {
        Self { name: name.to_owned(), role: rights.role, payloads: rights.payloads, display_name: None }
    }
}

pub(super) type SetCookie = [(HeaderName, String); 1];

/// The removal of a login's row. `None`: the requester had no login.
struct LoggedOut(Option<AccessAnswer>);

impl IntoResponse for LoggedOut {
    fn into_response(self) -> Response {
        self.0.ok_or(StatusCode::NO_CONTENT).into_response()
    }
}

impl Describe for (SetCookie, LoggedOut) {
    fn describe(operation: &mut Operation) {
        AccessAnswer::describe(operation);
    }
}

impl Describe for (SetCookie, Json<Identity>) {
    fn describe(operation: &mut Operation) {
        Json::<Identity>::describe(operation);
        operation.add_header(200, "Set-Cookie");
    }
}

async fn show(
    State(api): Shared,
    Extension(requester): Extension<Requester>,
) -> Result<Json<Identity>, Problem> {
    let mut identity = Identity::new(&requester.author.name, requester.rights);
    if let Proof::Login(digest) = requester.proof {
        identity.display_name = api
            .document::<LoginDocument>(AccessKind::Login, &digest.to_hex())
            .await?
            .and_then(|login| login.sso?.display_name);
    }
    Ok(Json(identity))
}

async fn login(
    State(api): Shared,
    Extension(peer): Extension<Peer>,
    body: Body<LoginBody>,
) -> Result<(SetCookie, Json<Identity>), Problem> {
    peer.check_password_transport(api.access.plain_login)?;
    let LoginBody { name, password } = checked_body(body)?;
    let found: Option<AdministratorDocument> = api.document(AccessKind::Administrator, &name).await?;
    let hash = found.as_ref().map(|found| found.password.clone());
    let is_right = api.access.passwords.verify(hash, password, peer.address.ip()).await?;
    let Some(found) = found.filter(|_| is_right) else {
        // The name may be a password in the wrong field.
        tracing::warn!(address = %peer.address, "a login with a wrong name or password is refused");
        let detail = "name or password is wrong";
        return Err(Problem::new(StatusCode::UNAUTHORIZED, detail).with_code("not_authenticated"));
    };
    let cookie =
        generate_secret().map_err(|_| Problem::unavailable("the system's random number generator failed"))?;
    let stored = LoginDocument {
        administrator: name.clone(),
        sso: None,
        password: SecretDigest::of(&found.password).to_hex(),
        expires: cluster_time::date() + u64::try_from(LOGIN_TIME.as_millis()).unwrap_or(u64::MAX),
    };
    let rights = Rights { role: found.role, payloads: found.payloads };
    store_login(&api, &cookie, &stored, rights).await?;
    tracing::info!(administrator = name, address = %peer.address, "logged in");
    Ok((set_cookie(COOKIE, &cookie, LOGIN_TIME, peer), Json(Identity::new(&name, rights))))
}

/// Stores a login for all nodes. If that lacks a majority, the error names the silent nodes to somebody who may see the cluster.
pub(super) async fn store_login(
    api: &ApiState,
    cookie: &str,
    login: &LoginDocument,
    rights: Rights,
) -> Result<(), Problem> {
    let change = document_change(AccessKind::Login, &SecretDigest::of(cookie).to_hex(), login);
    let Err(problem) = api.change(None, vec![change]).await else { return Ok(()) };
    if problem.status() != StatusCode::SERVICE_UNAVAILABLE || !VIEWER.is_met_by(rights) {
        return Err(problem);
    }
    let sample = api.monitor.state().sample.clone();
    let lost = LostMajority::find(&sample.cluster).ok_or(problem)?;
    let detail = format!(
        "{} A login needs a majority; `holdfast status --data-dir DIR` on the machine of a node needs none",
        lost.sentence(&sample.names)
    );
    Err(Problem::unavailable(&detail).with_code("no_majority"))
}

/// Ends the login on every node.
async fn logout(
    State(api): Shared,
    Extension(peer): Extension<Peer>,
    Extension(requester): Extension<Requester>,
) -> Result<(SetCookie, LoggedOut), Problem> {
    let end = set_cookie(COOKIE, "", Duration::ZERO, peer);
    let Proof::Login(digest) = requester.proof else {
        return Ok((end, LoggedOut(None)));
    };
    let change = AccessChange::new(AccessKind::Login, digest.to_hex(), None);
    Ok((end, LoggedOut(Some(api.change(None, vec![change]).await?))))
}

/// Scripts cannot read the cookie, and browsers send it only with requests of the node's own pages.
pub(super) fn set_cookie(name: &str, value: &str, age: Duration, peer: Peer) -> SetCookie {
    let secure = if peer.is_secure { "; Secure" } else { "" };
    let age = age.as_secs();
    let text = format!("{name}={value}; Path=/; Max-Age={age}; HttpOnly; SameSite=Strict{secure}");
    [(header::SET_COOKIE, text)]
}
