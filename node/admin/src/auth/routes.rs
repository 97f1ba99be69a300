//! Routes of the API. A route can be added only with the least rights that it needs.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::{StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, MethodRouter, on};
use holdfast_node_api::rights::{Least, METRICS};

use super::requester::{COOKIE, Requester, Shown};
use crate::context::state::ApiState;
use crate::http::peer::Peer;
use crate::http::problem::Problem;
use crate::openapi::{self, DescribeHandler, Operation};

/// Path that also answers holders of tokens while the node is cut off, because operators need it then.
const OVERVIEW: &str = "/api/v1/cluster";
/// Routes whose handlers apply topic roles. A token with topic roles may use no others.
const WITH_TOPIC_ACCESS: [&str; 5] = [
    "/api/v1/messages",
    "/api/v1/messages/live",
    "/api/v1/messages/{partition}/{offset}",
    "/api/v1/messages/{partition}/{offset}/payload",
    "/api/v1/publish",
];

/// Routes, and the rights that they need.
pub(crate) struct Routes {
    api: Arc<ApiState>,
    router: Router<Arc<ApiState>>,
    declared: Vec<Declared>,
}

/// An operation as its route states it.
struct Declared {
    operation: Operation,
    /// Adds what the types of the handler say. It runs only when somebody asks for the description.
    describe: fn(&mut Operation),
}

/// What the check of a route knows.
#[derive(Clone)]
struct Guard {
    api: Arc<ApiState>,
    least: Least,
    path: &'static str,
}

impl Routes {
    pub(crate) fn new(api: Arc<ApiState>) -> Self {
        Self { api, router: Router::new(), declared: Vec::new() }
    }

    /// Adds a route. Its handler runs only for those who have the least rights, and can take them as
    /// `Extension<Author>` or `Extension<Requester>`.
    pub(crate) fn add<H, T: 'static, Arguments>(&mut self, handler: H, operation: Operation)
    where
        H: Handler<T, Arc<ApiState>> + DescribeHandler<Arguments>,
    {
        let filter = MethodFilter::try_from(operation.method.clone()).expect("a standard method");
        self.add_guarded(on(filter, handler), Declared { operation, describe: H::describe });
    }

    fn add_guarded(&mut self, handler: MethodRouter<Arc<ApiState>>, declared: Declared) {
        let Operation { path, least, .. } = declared.operation;
        let guard = Guard { api: Arc::clone(&self.api), least, path };
        self.router =
            std::mem::take(&mut self.router).route(path, handler.layer(from_fn_with_state(guard, check)));
        self.declared.push(declared);
    }

    /// The OpenAPI description of all routes.
    pub(crate) fn into_openapi(self) -> serde_json::Value {
        let operations = self.declared.into_iter().map(|Declared { mut operation, describe }| {
            describe(&mut operation);
            operation
        });
        openapi::document(operations, COOKIE)
    }

    /// Method, path and least rights of each route.
    #[cfg(test)]
    pub(crate) fn declared(&self) -> Vec<(axum::http::Method, &'static str, Least)> {
        self.declared
            .iter()
            .map(|Declared { operation, .. }| (operation.method.clone(), operation.path, operation.least))
            .collect()
    }

    /// The router. Other paths are answered by `no_path`, other methods by `no_method`.
    pub(crate) fn finish<P: 'static, M: 'static>(
        self,
        no_path: impl Handler<P, Arc<ApiState>>,
        no_method: impl Handler<M, Arc<ApiState>>,
    ) -> Router {
        self.router.fallback(no_path).method_not_allowed_fallback(no_method).with_state(self.api)
    }
}

/// Lets a request pass to its handler if its sender has the rights.
async fn check(State(guard): State<Guard>, mut request: Request, next: Next) -> Response {
    if guard.least == Least::Anyone {
        return next.run(request).await;
    }
    let Some(peer) = request.extensions().get::<Peer>().copied() else {
        return Problem::new(StatusCode::FORBIDDEN, "the address of the client is not known").into_response();
    };
    let shown = Shown::find(request.headers());
    match guard.admit(shown, peer).await {
        Ok(requester) => {
            request.extensions_mut().insert(requester.author.clone());
            request.extensions_mut().insert(requester);
            next.run(request).await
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
        let may_be_open = self.least == METRICS && self.api.access.open_metrics;
        let requester = self.api.requester(shown, peer, may_be_open).await?;
        if self.least != METRICS && self.path != OVERVIEW && requester.may_be_withdrawn() {
            self.api.check_lease().await?;
        }
        if requester.topic_roles().is_some() && !WITH_TOPIC_ACCESS.contains(&self.path) {
            let detail = "a token with topic roles may only read and publish messages";
            return Err(Problem::new(StatusCode::FORBIDDEN, detail).with_code("not_allowed"));
        }
        if self.least.is_met_by(requester.rights) {
            return Ok(requester);
        }
        let least = self.least.names().join("` and the right `");
        let detail = format!("this needs at least the role `{least}`");
        Err(Problem::new(StatusCode::FORBIDDEN, detail).with_code("not_allowed"))
    }
}
