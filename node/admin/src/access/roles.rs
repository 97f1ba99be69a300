//! Roles.

use axum::http::StatusCode;
use holdfast_node_access::{ANONYMOUS_ROLE, RoleDocument, StoredRole};
use holdfast_node_api::resources::ResourceKind;
use holdfast_node_api::rights::VIEWER;

use super::resource::{NamedResource, ResourceRoutes, encoded};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::http::typed::parse_json;

pub(crate) struct Roles;

impl NamedResource for Roles {
    const KIND: ResourceKind = ResourceKind::Roles;
    const ROUTES: ResourceRoutes = ResourceRoutes {
        path: "/api/v1/access/roles/{name}",
        readers: VIEWER,
        list: ["roles", "Roles in the order of their names."],
        show: ["role", "One role."],
        save: ["putRole", "Creates or replaces a role. Its rules apply to the next message."],
        remove: ["removeRole", "Removes a role."],
    };
    type Document = RoleDocument;

    async fn stored_form(_: &ApiState, _: &str, text: &str, _: Option<&str>) -> Result<String, Problem> {
        let role: RoleDocument = parse_json(text)?;
        let role = role.translated().map_err(|fault| Problem::bad_request(fault.to_string()))?;
        StoredRole::new(&role, 0).map_err(|fault| Problem::bad_request(fault.to_string()))?;
        encoded(Self::KIND, &role)
    }

    async fn check_removal(_: &ApiState, name: &str) -> Result<(), Problem> {
        if name == ANONYMOUS_ROLE {
            let detail = "removing this role could give anonymous clients more permissions; save it without rules instead";
            return Err(Problem::new(StatusCode::CONFLICT, detail).with_code("anonymous_role"));
        }
        Ok(())
    }
}
