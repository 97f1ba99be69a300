//! Turns the resources of an apply, or a request, into the rows that they would change. The code of each route checks them.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use holdfast_node_access::{Credential, CredentialId};
use holdfast_node_api::harm::PlannedRequest;
use holdfast_node_api::resources::{ApplyRequest, BATCH_MAX, Document, Resource, ResourceKind};
use holdfast_node_api::rights::{Least, OPERATOR};
use holdfast_node_state::access::AccessKind;
use percent_encoding::percent_decode_str;
use serde_json::Value;

use super::change::{Change, ChangedRow};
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
    method: String,
    /// The parameters of its path, in their order.
    names: Vec<(&'static str, String)>,
    query: BTreeMap<String, String>,
    pub(super) body: Value,
}

impl Planned {
    pub(super) fn new(request: PlannedRequest, routes: &[DeclaredRoute]) -> Self {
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
        Self { least, harm, method, names, query, body: body.unwrap_or_default() }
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
        // Serde also reads the fields of a credential from a list.
        let has_secret = ["password", "password_hash"].iter().any(|field| !self.body[field].is_null());
        self.harm == RouteHarm::Resource(ResourceKind::Users) && (has_secret || self.body.is_array())
    }

    /// Whether its harm is its stated purpose, so that it needs no confirmation.
    pub(super) fn is_deliberate(&self) -> bool {
        match self.harm {
            RouteHarm::Resource(ResourceKind::Users) => self.body == serde_json::json!({ "disabled": true }),
            RouteHarm::Resource(ResourceKind::Providers) => self.body["enabled"] == false,
            RouteHarm::Resource(kind) => kind == ResourceKind::Blocks,
            RouteHarm::Disconnect => self.forgets(),
            RouteHarm::Undeclared | RouteHarm::Apply | RouteHarm::Import | RouteHarm::Reshape => false,
            _ => true,
        }
    }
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
    let document = match body {
        _ if method == "DELETE" => None,
        Value::Object(document) => Some(document.clone()),
        _ => return Err(Problem::bad_request("the body of the request must be an object".to_owned())),
    };
    of_resources(api, vec![Resource { kind, name: planned.name(), document, version: None }]).await
}
