//! Turns the resources of an apply, or a request, into the rows that they would change. The code of each route checks them.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use holdfast_node_access::{Credential, CredentialId};
use holdfast_node_api::harm::{Ask, Harm, PlannedRequest};
use holdfast_node_api::resources::{ApplyRequest, BATCH_MAX, Document, Resource, ResourceKind};
use holdfast_node_api::rights::{Least, OPERATOR};
use holdfast_node_state::access::{AccessChange, AccessKind};
use percent_encoding::percent_decode_str;
use serde_json::Value;

use super::change::{Change, ChangedRow};
use crate::access::resource::row_kind;
use crate::access::{import, users};
use crate::auth::routes::DeclaredRoute;
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::http::typed::parse_json;
use crate::openapi::RouteHarm;
use crate::resources::{Plan, plan};

/// A request, with what its route declares.
pub(super) struct Planned {
    pub(super) least: Least,
    pub(super) harm: RouteHarm,
    is_emergency: bool,
    method: String,
    /// The parameters of its path, in their order.
    names: Vec<(&'static str, String)>,
    query: BTreeMap<String, String>,
    pub(super) body: Value,
}

impl Planned {
    pub(super) fn new(request: PlannedRequest, routes: &[DeclaredRoute]) -> Self {
        let is_emergency = request.is_emergency();
        let PlannedRequest { method, path, body } = request;
        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let (path, query) = path.split_once('?').unwrap_or((&path, ""));
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let query = pairs.map(|(name, value)| (decode(name), decode(&value.replace('+', " ")))).collect();
        let names_in = |route: &DeclaredRoute| {
            let mut segments = path.split('/');
            let mut names = Vec::new();
            for pattern in route.path.strip_prefix("/api/v1/")?.split('/') {
                let segment = segments.next().filter(|segment| !segment.is_empty())?;
                match pattern.strip_prefix('{') {
                    Some(name) => names.push((name.trim_end_matches('}'), decode(segment))),
                    None if pattern == segment => {}
                    None => return None,
                }
            }
            segments.next().is_none().then_some((route.least, route.harm, names))
        };
        // As in the router, a fixed segment wins over a parameter.
        let found = routes.iter().filter(|route| route.method == *method).filter_map(names_in);
        let unknown = (OPERATOR, RouteHarm::Undeclared, Vec::new());
        let (least, harm, names) = found.min_by_key(|(.., names)| names.len()).unwrap_or(unknown);
        Self { least, harm, is_emergency, method, names, query, body: body.unwrap_or_default() }
    }

    /// The name in its path. That of a block is `KIND/VALUE`.
    pub(super) fn name(&self) -> String {
        self.names.iter().map(|(_, value)| value.as_str()).collect::<Vec<_>>().join("/")
    }

    pub(super) fn parameter(&self, name: &str) -> Option<&str> {
        self.query.get(name).map(String::as_str)
    }

    pub(super) fn forgets(&self) -> bool {
        self.parameter("forget") == Some("true") || self.body["forget"] == true
    }

    pub(super) fn has_password(&self) -> bool {
        self.harm == RouteHarm::Resource(ResourceKind::Users) && has_password(&self.body)
    }

    /// Whether its harm is its stated purpose, so that it needs no confirmation.
    pub(super) fn is_deliberate(&self) -> bool {
        match self.harm {
            RouteHarm::Resource(_) => self.is_emergency,
            RouteHarm::Disconnect => self.forgets(),
            RouteHarm::Undeclared | RouteHarm::Apply | RouteHarm::Import | RouteHarm::Reshape => false,
            _ => true,
        }
    }

    /// Who is asked before a request that has this harm.
    pub(super) fn whom_to_ask(&self, harm: &Harm) -> Ask {
        let is_sweeping = matches!(self.harm, RouteHarm::Apply | RouteHarm::Reshape);
        let is_edit = matches!(self.harm, RouteHarm::Resource(_) | RouteHarm::Import) && !self.is_emergency;
        // A few closed connections are what a form for a block or a provider is for.
        let does_more = harm.effects.len() > usize::from(harm.connections > 0) || !harm.unknown.is_empty();
        // A removal or a patch names what it does.
        let is_surprising = does_more && matches!(self.method.as_str(), "PUT" | "POST");
        if harm.needs_confirmation || is_sweeping || is_edit && harm.many {
            Ask::AnyPerson
        } else if harm.many || is_surprising {
            Ask::ConsoleUser
        } else {
            Ask::Nobody
        }
    }
}

fn has_password(credential: &Value) -> bool {
    // Serde also reads the fields of a credential from a list.
    credential.is_array() || ["password", "password_hash"].iter().any(|field| !credential[field].is_null())
}

pub(super) async fn of_resources(api: &ApiState, resources: Vec<Resource>) -> Result<Change, Problem> {
    let roles = resources.iter().filter(|resource| resource.kind == ResourceKind::Roles);
    let roles: Document =
        roles.filter_map(|role| Some((role.name.clone(), Value::from(role.document.clone()?)))).collect();
    let mut change = Change::default();
    let mut resources = resources.into_iter();
    while resources.len() > 0 {
        let mut plans = Vec::new();
        for resource in resources.by_ref().take(BATCH_MAX) {
            plans.push(checked_plan(api, resource, &roles));
        }
        for row in try_join_all(plans).await?.into_iter().flatten() {
            if row.kind == ResourceKind::Users {
                change.add_user(row.name().to_owned(), row.before(), row.after());
            } else {
                change.rows.push(row);
            }
        }
    }
    Ok(change)
}

/// `None`: it changes nothing that can harm.
async fn checked_plan(
    api: &ApiState,
    new: Resource,
    roles: &Document,
) -> Result<Option<ChangedRow>, Problem> {
    let kind = new.kind;
    // The plan of a new integration would hold the logs for it.
    if kind == ResourceKind::Integrations && api.row(AccessKind::Integration, &new.name).await?.is_none() {
        return Ok(None);
    }
    let Plan { result, change, stored } = plan(api, new, roles).await?;
    match result.error {
        Some(error) => Err(Problem::bad_request(format!("{}: {error}", kind.label(&result.name)))),
        None => Ok(change.map(|change| ChangedRow { kind, stored, change })),
    }
}

/// The change of a request that saves or removes resources of one kind.
pub(super) async fn of_request(api: &ApiState, planned: &Planned) -> Result<Change, Problem> {
    let Planned { method, names, body, .. } = planned;
    let mut change = Change::default();
    let kind = match planned.harm {
        RouteHarm::Resource(kind) => kind,
        RouteHarm::Import => {
            for (id, old, new) in import::planned(api, body.as_str().unwrap_or_default().to_owned()).await? {
                change.add_user(id.row_name(), old, Some(new));
            }
            return Ok(change);
        }
        _ => return of_resources(api, parse_json::<ApplyRequest>(&body.to_string())?.resources).await,
    };
    if kind == ResourceKind::Users {
        let part =
            |wanted| names.iter().find(|(name, _)| *name == wanted).map(|(_, value)| value.as_str().into());
        let id = CredentialId { user: part("user"), client_id: part("client_id") };
        let (_, old) = users::stored(api, &id).await?;
        let new = match (method.as_str(), &old) {
            ("DELETE", _) | ("PATCH", None) => None,
            // What a new credential has makes no difference, so its password need not be hashed.
            (_, None) => Some(Credential::default()),
            (_, Some(old)) => Some(users::planned(old, body, method == "PATCH").await?),
        };
        change.add_user(id.row_name(), old, new);
        return Ok(change);
    }
    of_document(api, kind, planned.name(), (method != "DELETE").then_some(body)).await
}

/// The change of a preview, which has no method. Without a body it is a removal, and that of a stored user is a patch.
pub(super) async fn of_row(
    api: &ApiState,
    row: AccessChange,
    body: Option<&Value>,
) -> Result<Change, Problem> {
    let kind = ResourceKind::ALL.into_iter().find(|kind| row_kind(*kind) == row.kind());
    if let Some(kind) = kind.filter(|kind| *kind != ResourceKind::Users) {
        return of_document(api, kind, row.name, body).await;
    }
    let old = match CredentialId::from_row_name(&row.name) {
        Some(id) => users::stored(api, &id).await?.1,
        // An import counts as one new user.
        None => None,
    };
    // Any password counts as a new one, or else the count would tell whether it is the stored one.
    let keeps_password = |body: &Value| !has_password(body) && body["generate_password"] != true;
    let new = match (&old, body) {
        (None, Some(_)) => Some(Credential::default()),
        (Some(old), Some(body)) if keeps_password(body) => Some(users::planned(old, body, true).await?),
        _ => None,
    };
    let mut change = Change::default();
    change.add_user(row.name, old, new);
    Ok(change)
}

async fn of_document(
    api: &ApiState,
    kind: ResourceKind,
    name: String,
    body: Option<&Value>,
) -> Result<Change, Problem> {
    let invalid = || Problem::bad_request("the body of the request must be an object".to_owned());
    let document = body.map(|body| body.as_object().cloned().ok_or_else(invalid)).transpose()?;
    of_resources(api, vec![Resource { kind, name, document, version: None }]).await
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Who is asked before a request that disconnects clients, and has further effects.
    fn asked(request_line: &str, body: Value, connections: u64, further_effects: usize) -> Ask {
        let (method, path) = request_line.split_once(' ').unwrap();
        let request = PlannedRequest { method: method.into(), path: path.into(), body: Some(body) };
        let routes = [
            ("/api/v1/access/users/{user}", RouteHarm::Resource(ResourceKind::Users)),
            ("/api/v1/access/roles/{name}", RouteHarm::Resource(ResourceKind::Roles)),
            ("/api/v1/access/providers/{name}", RouteHarm::Resource(ResourceKind::Providers)),
            ("/api/v1/access/blocks/{kind}/{value}", RouteHarm::Resource(ResourceKind::Blocks)),
            ("/api/v1/access/import", RouteHarm::Import),
        ];
        let route =
            |(path, harm)| DeclaredRoute { method: method.parse().unwrap(), path, least: OPERATOR, harm };
        let effects = vec![String::new(); 1 + further_effects];
        let harm = Harm { effects, connections, many: connections >= 10, ..Harm::default() };
        Planned::new(request, &routes.map(route)).whom_to_ask(&harm)
    }

    #[test]
    fn a_person_is_asked_before_an_edit_closes_many_connections() {
        assert_eq!(asked("DELETE access/users/ann", json!(null), 9, 1), Ask::Nobody);
        assert_eq!(asked("DELETE access/users/ann", json!(null), 10, 1), Ask::AnyPerson);
        assert_eq!(asked("POST access/import", json!(""), 10, 0), Ask::AnyPerson);
    }

    #[test]
    fn only_the_console_asks_in_an_emergency() {
        assert_eq!(asked("PUT access/blocks/user/ann", json!({}), 9, 0), Ask::Nobody);
        assert_eq!(asked("PUT access/blocks/user/ann", json!({}), 10, 0), Ask::ConsoleUser);
        assert_eq!(asked("PATCH access/users/ann", json!({ "disabled": true }), 10, 0), Ask::ConsoleUser);
        assert_eq!(asked("PUT access/providers/a", json!({ "enabled": false }), 10, 0), Ask::ConsoleUser);
    }

    #[test]
    fn the_console_asks_before_a_saved_document_does_more_than_disconnect() {
        assert_eq!(asked("PUT access/roles/crew", json!({}), 1, 0), Ask::Nobody);
        assert_eq!(asked("PUT access/roles/crew", json!({}), 1, 1), Ask::ConsoleUser);
    }

    #[test]
    fn harm_that_a_node_of_0_7_0_states_is_for_any_person() {
        let released = r#"{"effects":["disconnects 1 client"],"unknown":[],"needs_confirmation":false,"connections":1,
            "many":false,"sessions":0,"messages":0,"dead_letters":0,"messages_are_more":false,"enabled_users":0}"#;
        assert_eq!(serde_json::from_str::<Harm>(released).unwrap().ask, Ask::AnyPerson);
    }
}
