//! Single sign-on. The provider sends the browser back to the console, whose script posts the code. So both cookies can be
//! `SameSite=Strict`.

use std::time::Duration;

use axum::extract::State;
use axum::http::Method;
use axum::http::{HeaderMap, StatusCode};
use axum::{Extension, Json};
use holdfast_node_api::rights::Least;
use holdfast_node_api::secret::generate_secret;
use holdfast_node_base::cluster_time;
use holdfast_node_config::oidc::Oidc;
use holdfast_node_state::access::{AuditedAction, Author};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use utoipa::ToSchema;

use super::login::{Identity, LOGIN_TIME, SetCookie, set_cookie, store_login};
use super::oidc::{IdentityProvider, derived};
use crate::auth::requester::{COOKIE, LoginDocument, cookie};
use crate::auth::routes::Routes;
use crate::context::input::{Body, Shared, checked_body};
use crate::context::state::ApiState;
use crate::http::peer::Peer;
use crate::http::problem::Problem;
use crate::openapi::Describe;
use crate::openapi::{Operation, RouteHarm};
use crate::simulation::spawn_blocking;

/// The cookie with the secret of a login that has begun.
const FLOW_COOKIE: &str = "holdfast_sso";
const FLOW_TIME: Duration = Duration::from_secs(600);
/// Logins that wait for the provider. Anybody can begin one; further ones get 429.
static CALLS: Semaphore = Semaphore::const_new(8);

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        offer,
        Operation::new(Method::GET, "/api/v1/login/sso", Least::Anyone)
            .named("sso", "Whether this node has single sign-on."),
    );
    let step = |path| {
        Operation::new(Method::POST, path, Least::Anyone)
            .harm(RouteHarm::None)
            .fails(404, "Single sign-on is not set up.")
            .fails(429, "Too many logins wait for the provider.")
    };
    routes.add(begin, step("/api/v1/login/sso").named("beginSso", "Begins a login at the provider."));
    routes.add(
        finish,
        step("/api/v1/login/sso/finish")
            .named("finishSso", "Logs in with the code of the provider.")
            .fails(401, "The code or its token is not accepted.")
            .fails(403, "The person is in no group with a role."),
    );
}

/// Whether a node has single sign-on.
#[derive(Serialize, ToSchema)]
struct SsoOffer {
    /// The address of the console at which it works; null if it is not set up.
    #[schema(required)]
    console_url: Option<String>,
}

/// A login that has begun.
#[derive(Serialize, ToSchema)]
struct SsoStart {
    /// The browser goes there.
    url: String,
}

/// The parameters with which the provider has sent the browser back.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct SsoCode {
    code: String,
    state: String,
}

impl Describe for (SetCookie, Json<SsoStart>) {
    fn describe(operation: &mut Operation) {
        Json::<SsoStart>::describe(operation);
        operation.add_header(200, "Set-Cookie");
    }
}

async fn offer(State(api): Shared) -> Result<Json<SsoOffer>, Problem> {
    Ok(Json(SsoOffer {
        console_url: api.node.get()?.config.http.oidc.as_ref().map(|oidc| oidc.redirect_url.clone()),
    }))
}

async fn begin(
    State(api): Shared,
    Extension(peer): Extension<Peer>,
) -> Result<(SetCookie, Json<SsoStart>), Problem> {
    let ((oidc, peer), secret) = (settings(&api, peer)?, new_secret()?);
    let set = set_cookie(FLOW_COOKIE, &secret, FLOW_TIME, peer);
    Ok((set, Json(SsoStart { url: with_provider(oidc, move |provider| provider.login_url(&secret)).await? })))
}

async fn finish(
    State(api): Shared,
    Extension(peer): Extension<Peer>,
    headers: HeaderMap,
    body: Body<SsoCode>,
) -> Result<(SetCookie, Json<Identity>), Problem> {
    let ((oidc, peer), SsoCode { code, state }) = (settings(&api, peer)?, checked_body(body)?);
    let refused =
        |detail: String| Problem::new(StatusCode::UNAUTHORIZED, detail).with_code("not_authenticated");
    let secret = cookie(&headers, FLOW_COOKIE)
        .filter(|secret| !secret.is_empty() && derived(secret, "state").is(&state))
        .map(str::to_owned);
    let secret = secret.ok_or_else(|| {
        refused("this login was not begun in this browser, or took more than ten minutes".to_owned())
    })?;
    let (person, received) =
        with_provider(oidc, move |provider| provider.identify(&secret, code)).await?.map_err(refused)?;
    let author = Author { name: person.name(), address: peer.address.to_string() };
    let Some(rights) = person.rights(oidc) else {
        let received = received.describe(&oidc.groups_claim);
        tracing::warn!(
            identity = author.name,
            address = author.address,
            "a login without a group is refused: {received}"
        );
        if api.monitor.state().refused_logins.admit(&author.name, cluster_time::group_time()) {
            let name = format!(
                "{} refused: no group has a role",
                person.display_name.as_ref().unwrap_or(&person.subject)
            );
            // The person is refused also if the record cannot be written.
            let _ = api.audit(&author, vec![AuditedAction::new("login", &name, None)]).await;
        }
        let detail = format!("you are in no group that has a role here; {received}");
        return Err(Problem::new(StatusCode::FORBIDDEN, detail).with_code("not_allowed"));
    };
    let (mut identity, secret) = (Identity::new(&author.name, rights), new_secret()?);
    identity.display_name.clone_from(&person.display_name);
    let action = AuditedAction::new(
        "login",
        &format!("{} as {}", person.display_name.as_ref().unwrap_or(&person.subject), rights.role.name()),
        None,
    );
    let stored = LoginDocument {
        administrator: String::new(),
        password: String::new(),
        expires: cluster_time::date() + LOGIN_TIME.as_secs() * 1_000,
        sso: Some(person),
    };
    store_login(&api, &secret, &stored, rights).await?;
    api.audit(&author, vec![action]).await?;
    Ok((set_cookie(COOKIE, &secret, LOGIN_TIME, peer), Json(identity)))
}

/// The settings, and the peer as its browser sees it: a proxy may end TLS.
fn settings(api: &ApiState, peer: Peer) -> Result<(&Oidc, Peer), Problem> {
    let oidc =
        api.node.get()?.config.http.oidc.as_ref().ok_or_else(|| {
            Problem::new(StatusCode::NOT_FOUND, "single sign-on is not set up (oidc.issuer)")
        })?;
    peer.check_password_transport(api.access.plain_login)?;
    Ok((oidc, Peer { is_secure: peer.is_secure || oidc.redirect_url.starts_with("https:"), ..peer }))
}

fn new_secret() -> Result<String, Problem> {
    generate_secret().map_err(|_| Problem::unavailable("the system's random number generator failed"))
}

async fn with_provider<T: Send + 'static>(
    oidc: &Oidc,
    call: impl FnOnce(IdentityProvider) -> T + Send + 'static,
) -> Result<T, Problem> {
    let permit = CALLS.try_acquire().map_err(|_| {
        Problem::new(StatusCode::TOO_MANY_REQUESTS, "too many logins wait for the provider; try it again")
    })?;
    let oidc = oidc.clone();
    let called = spawn_blocking(move || {
        let _permit = permit;
        IdentityProvider::discover(oidc).map(call)
    });
    called
        .await
        .unwrap_or_else(|_| Err("the node is stopping".to_owned()))
        .map_err(|reason| Problem::unavailable(&reason))
}
