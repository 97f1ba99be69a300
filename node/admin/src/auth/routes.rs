//! Routes of the API. A route can be added only with the least rights that it needs.

use std::sync::Arc;

use axum::handler::Handler;
use axum::http::Method;
use axum::middleware::from_fn_with_state;
use axum::routing::{MethodFilter, MethodRouter, on};
use axum::{Extension, Router};
use holdfast_node_api::rights::Least;

use super::admission::{Guard, check};
use super::requester::COOKIE;
use crate::context::state::ApiState;
use crate::openapi::{self, DescribeHandler, Operation, RouteHarm};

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

/// What a route needs and can harm. Handlers get those of all routes as `Extension<Arc<[DeclaredRoute]>>`.
pub(crate) struct DeclaredRoute {
    pub(crate) method: Method,
    pub(crate) path: &'static str,
    pub(crate) least: Least,
    pub(crate) harm: RouteHarm,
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

    pub(crate) fn declared(&self) -> Arc<[DeclaredRoute]> {
        let route = |Declared { operation, .. }: &Declared| {
            let Operation { path, least, harm, .. } = *operation;
            DeclaredRoute { method: operation.method.clone(), path, least, harm }
        };
        self.declared.iter().map(route).collect()
    }

    /// The router. Other paths are answered by `no_path`, other methods by `no_method`.
    pub(crate) fn finish<P: 'static, M: 'static>(
        self,
        no_path: impl Handler<P, Arc<ApiState>>,
        no_method: impl Handler<M, Arc<ApiState>>,
    ) -> Router {
        let declared = Extension(self.declared());
        self.router
            .fallback(no_path)
            .method_not_allowed_fallback(no_method)
            .layer(declared)
            .with_state(self.api)
    }
}
