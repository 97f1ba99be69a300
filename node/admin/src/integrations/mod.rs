//! Integrations over HTTP, under `/api/v1/integrations`, and their files.
//!
//! Settings, pause and commands are one row of the meta group. A change is answered when it is in force on all nodes.

mod documents;
mod commands;
mod trials;
mod files;
mod status;
mod rows;

use axum::http::Method;
use holdfast_node_api::rights::{ADMIN, OPERATOR, VIEWER};

use crate::auth::routes::Routes;

pub(crate) use files::{differing_files, local_files, watch};

/// Adds the routes. Most need the role `admin`, because an integration can send all messages elsewhere.
pub(crate) fn add(routes: Routes) -> Routes {
    let one = "/api/v1/integrations/{name}";
    routes
        .add(Method::GET, "/api/v1/integrations", VIEWER, status::list)
        .add(Method::GET, one, VIEWER, documents::get)
        .add(Method::PUT, one, ADMIN, documents::put)
        .add(Method::DELETE, one, ADMIN, documents::delete)
        .add(Method::GET, "/api/v1/integrations/{name}/status", VIEWER, status::get)
        .add(Method::POST, "/api/v1/integrations/{name}/pause", OPERATOR, commands::pause)
        .add(Method::POST, "/api/v1/integrations/{name}/resume", OPERATOR, commands::resume)
        .add(Method::POST, "/api/v1/integrations/{name}/seek", ADMIN, commands::seek)
        .add(Method::POST, "/api/v1/integrations/{name}/skip", ADMIN, commands::skip)
        .add(Method::POST, "/api/v1/integrations/{name}/dead_letters/retry", ADMIN, commands::retry)
        .add(Method::POST, "/api/v1/integrations/{name}/test", ADMIN, trials::test)
        .add(Method::POST, "/api/v1/integrations/{name}/preview", ADMIN, trials::preview)
}
