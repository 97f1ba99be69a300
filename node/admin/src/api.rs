//! All routes of the API, and their description.

use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::extract::State;
use axum::http::{Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use holdfast_node_api::rights::VIEWER;

use crate::auth::routes::Routes;
use crate::context::input::Shared;
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::openapi::Operation;
use crate::{access, accounts, clients, cluster, integrations, messages};

/// All routes, each with the least rights that it needs.
pub(crate) fn routes(api: Arc<ApiState>) -> Routes {
    let mut routes = Routes::new(api);
    routes.add(
        openapi,
        Operation::new(Method::GET, "/api/v1/openapi.json", VIEWER)
            .named("openapi", "This description.")
            .answers_with("application/json", "OpenAPI 3.1."),
    );
    access::add(&mut routes);
    accounts::add(&mut routes);
    clients::add(&mut routes);
    cluster::add(&mut routes);
    crate::dead_letters::add(&mut routes);
    crate::harm::add(&mut routes);
    integrations::add(&mut routes);
    crate::kafka::add(&mut routes);
    messages::add(&mut routes);
    crate::resources::add(&mut routes);
    crate::shared::add(&mut routes);
    routes
}

/// The router of all paths.
pub(crate) fn router(api: Arc<ApiState>) -> Router {
    routes(api).finish(no_path, no_method)
}

async fn openapi(State(api): Shared) -> Response {
    static TEXT: OnceLock<String> = OnceLock::new();
    let text = TEXT.get_or_init(|| routes(api).into_openapi().to_string());
    ([(header::CONTENT_TYPE, "application/json")], text.as_str()).into_response()
}

async fn no_path(uri: Uri) -> Problem {
    Problem::new(StatusCode::NOT_FOUND, format!("there is nothing at {}", uri.path()))
}

async fn no_method(uri: Uri) -> Problem {
    Problem::new(StatusCode::METHOD_NOT_ALLOWED, format!("{} does not take this method", uri.path()))
}
