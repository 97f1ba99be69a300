//! The OpenAPI description of the admin API, generated from its routes.
//!
//! Parameters, bodies and answers come from the signature of each handler, and their schemas from utoipa's derives. A route
//! states only what no type says: its summary, and the statuses that its handler chooses.

mod describe;
mod operation;
mod route_harm;
mod simplify;

use holdfast_node_api::rights::Least;
use serde_json::{Value, json};

pub(crate) use describe::{Describe, DescribeHandler};
pub(crate) use operation::Operation;
use operation::{Schemas, register};
pub(crate) use route_harm::RouteHarm;

use crate::http::problem::ProblemDetails;

const TOKEN: &str = "An API token, or the key of the operator. The names after it are the least role that the operation needs (metrics, \
 viewer, operator, admin; each includes those before it), and the permission `payloads` if it is needed. Until there is \
 an administrator or access control for MQTT clients, requests from the machine of the node need nothing.";

/// The description of these operations. `cookie` is the name of a login's cookie.
pub(crate) fn document(operations: impl Iterator<Item = Operation>, cookie: &str) -> Value {
    let (mut paths, mut schemas) = (json!({}), Schemas::new());
    register::<ProblemDetails>(&mut schemas);
    for mut operation in operations {
        add_guard_responses(&mut operation);
        let (path, method) = (operation.path, operation.method.as_str().to_lowercase());
        paths[path][method] = operation.into_json(&mut schemas);
    }
    simplify::simplify(&mut paths, &schemas);
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Holdfast",
            "version": "1",
            "description": "The admin API of one node. JSON in snake_case, times in RFC 3339, payloads in base64.",
        },
        "paths": paths,
        "components": {
            "schemas": simplify::components(&schemas),
            "securitySchemes": {
                "token": { "type": "http", "scheme": "bearer", "description": TOKEN },
                "login": { "type": "apiKey", "in": "cookie", "name": cookie, "description": "The cookie of a login." },
            },
        },
    })
}

/// Adds the refusals that come before the handler.
fn add_guard_responses(operation: &mut Operation) {
    let checks_host = !crate::http::hosts::OPEN.contains(&operation.path);
    if checks_host {
        operation.add_problem(400, "The request is invalid.");
    }
    if checks_host || operation.least != Least::Anyone {
        let causes = "The role does not allow it, the request names a host that is not this node, or comes from a web page \
                      of another site.";
        operation.add_problem(403, causes);
        operation.add_problem(503, "The broker does not respond, or this node does not serve.");
    }
    if operation.least != Least::Anyone {
        let cause = "The request has neither a valid token nor the cookie of a login.";
        operation.add_problem(401, cause);
        operation.add_header(401, "WWW-Authenticate");
    }
}
