//! Admits a request to a route, and again to each part of an answer that lasts: a stream ends with the right to it.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt, stream};
use holdfast_node_api::rights::{AdminRole, Least, METRICS, Rights};
use tokio::time::timeout;

use super::requester::{Proof, Requester, Shown};
use super::scrapers;
use crate::context::state::ApiState;
use crate::http::peer::Peer;
use crate::http::pinning::{Pinned, Pins};
use crate::http::problem::Problem;

/// The routes that answer tokens and logins also while the node is cut off, so that an operator sees why. The health then only
/// puts the cluster and `/readyz` into words.
const OVERVIEW: [&str; 2] = ["/api/v1/cluster", "/api/v1/health"];

/// Routes whose handlers apply topic roles. A token with topic roles may use no others.
const WITH_TOPIC_ACCESS: [&str; 10] = [
    "/api/v1/access/topic_rules/{name}/dead_letters",
    "/api/v1/dead_letters/{name}",
    "/api/v1/integrations/{name}/dead_letters",
    "/api/v1/messages",
    "/api/v1/messages/live",
    "/api/v1/messages/{partition}/{offset}",
    "/api/v1/messages/{partition}/{offset}/payload",
    "/api/v1/publish",
    "/api/v1/request",
    "/api/v1/shared_dead_letters/{name}",
];
/// Time that a scrape of the metrics waits for the hub.
const SCRAPE_WAIT: Duration = Duration::from_millis(500);
/// Interval between two checks of a stream that has nothing to send.
pub(crate) const IDLE_CHECK: Duration = Duration::from_secs(2);
/// Parts of a stream that share a check, if they are ready at once.
const PARTS_MAX: usize = 16;

/// What the check of a route knows.
#[derive(Clone)]
pub(super) struct Guard {
    pub(super) api: Arc<ApiState>,
    pub(super) least: Least,
    pub(super) path: &'static str,
}

/// Lets a request pass to its handler if its sender has the rights.
pub(super) async fn check(State(guard): State<Guard>, mut request: Request, next: Next) -> Response {
    if guard.least == Least::Anyone {
        return next.run(request).await;
    }
    let Some(peer) = request.extensions().get::<Peer>().copied() else {
        return Problem::new(StatusCode::FORBIDDEN, "the address of the client is not known").into_response();
    };
    let shown = Shown::find(request.headers());
    // Valid or not makes no difference, so a command can find this out before it sends its token.
    if shown.is_some()
        && guard.least != METRICS
        && let Err(problem) = peer.check_password_transport(guard.api.access.plain_login)
    {
        return problem.into_response();
    }
    let mut admitting = pin!(guard.admit(shown, peer));
    let admitted = match timeout(SCRAPE_WAIT, &mut admitting).await {
        Ok(admitted) => admitted,
        Err(_) if guard.path == "/metrics" && scrapers::was_admitted(&guard.api, shown, peer) => {
            return next.run(request).await;
        }
        Err(_) => admitting.await,
    };
    match admitted {
        Ok(requester) => {
            request.extensions_mut().insert(requester.author.clone());
            let pins = request.extensions().get::<Pins>().cloned();
            let admission = Admission { guard: guard.clone(), shown, peer, pins, rights: requester.rights };
            request.extensions_mut().insert(requester);
            request.extensions_mut().insert(admission.clone());
            next.run(request)
                .await
                .map(|body| if body.size_hint().exact().is_some() { body } else { admission.guard(body) })
        }
        Err(problem) => {
            let status = problem.status();
            let mut response = problem.into_response();
            if status == StatusCode::UNAUTHORIZED {
                let scheme = header::HeaderValue::from_static("Bearer");
                response.headers_mut().insert(header::WWW_AUTHENTICATE, scheme);
            }
            response
        }
    }
}

impl Guard {
    async fn admit(&self, shown: Option<Shown>, peer: Peer) -> Result<Requester, Problem> {
        let requester = self.api.requester(shown, peer, self.path == "/metrics").await?;
        // A node that has not served since its start may not know yet that the cluster has users or administrators.
        let is_stranger_at_start = matches!(requester.proof, Proof::None) && self.api.node.get().is_err();
        let needs_lease = requester.may_be_withdrawn() || is_stranger_at_start;
        if self.least != METRICS && !OVERVIEW.contains(&self.path) && needs_lease {
            self.api.check_lease().await?;
        }
        // Whoever reads a token of the role `metrics` on its way gets no more than the response shows them anyway.
        if !matches!(requester.proof, Proof::None) && requester.rights.role != AdminRole::Metrics {
            peer.check_password_transport(self.api.access.plain_login)?;
        }
        if requester.topic_roles().is_some() && !WITH_TOPIC_ACCESS.contains(&self.path) {
            let detail = "a token with topic roles may only read and publish messages";
            return Err(Problem::new(StatusCode::FORBIDDEN, detail).with_code("not_allowed"));
        }
        check_rights(self.least, &requester)?;
        Ok(requester)
    }
}

/// Refuses a requester who lacks the rights that a route needs.
pub(crate) fn check_rights(least: Least, requester: &Requester) -> Result<(), Problem> {
    if least.is_met_by(requester.rights) {
        return Ok(());
    }
    let detail = format!("this needs at least the role `{}`", least.names().join("` and the permission `"));
    Err(Problem::new(StatusCode::FORBIDDEN, detail).with_code("not_allowed"))
}

/// How a request was admitted.
#[derive(Clone)]
pub(crate) struct Admission {
    guard: Guard,
    shown: Option<Shown>,
    peer: Peer,
    pins: Option<Pins>,
    rights: Rights,
}

impl Admission {
    /// Whether it would be admitted again, with the same rights. Not if the node cannot tell.
    pub(crate) async fn is_valid(&self) -> bool {
        self.guard.admit(self.shown, self.peer).await.is_ok_and(|requester| requester.rights == self.rights)
    }

    /// Keeps newer connections from closing that of this request.
    pub(crate) fn pin_connection(&self) -> Option<Pinned> {
        self.pins.as_ref()?.pin()
    }

    /// Ends `body` with this admission. A part is checked after it was made, so none is newer than the right to it.
    fn guard(self, body: Body) -> Body {
        let source = body.into_data_stream().ready_chunks(PARTS_MAX);
        let pinned = self.pin_connection();
        let checked = stream::unfold((self, source, pinned), |(admission, mut source, pinned)| async move {
            let parts = timeout(IDLE_CHECK, source.next()).await.unwrap_or(Some(Vec::new()))?;
            admission.is_valid().await.then_some((stream::iter(parts), (admission, source, pinned)))
        });
        Body::from_stream(checked.flatten())
    }
}
