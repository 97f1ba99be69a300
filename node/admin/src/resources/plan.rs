//! What one resource of an apply would change.

use axum::http::StatusCode;
use holdfast_node_access::{Block, CredentialId};
use holdfast_node_api::resources::secrets::{MASK, Reference, secret_places, stands_for_secret};
use holdfast_node_api::resources::{ApplyAction, ApplyResult, Document, Resource, ResourceKind};
use holdfast_node_base::cluster_time::date;
use holdfast_node_base::limits::LIMITS_SETTING;
use holdfast_node_channel::query::AccessDocument;
use holdfast_node_integration::sealing::{SEALED_PREFIX, origin};
use holdfast_node_state::access::AccessChange;
use serde_json::Value;

use super::differences::differences;
use super::documents::{is_in_file, with_secrets};
use crate::access::providers::{CertificateRules, Providers};
use crate::access::resource::{NamedResource, encoded, row_kind};
use crate::access::roles::Roles;
use crate::access::topic_rules::TopicRules;
use crate::access::{blocks, import, limits};
use crate::auth::changes::is_same_json;
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::http::typed::parse_json;
use crate::kafka::Views;
use crate::shared::SharePolicies;

/// The result for a resource, and its change if there is one.
#[derive(Default)]
pub(crate) struct Plan {
    pub(crate) result: ApplyResult,
    pub(crate) change: Option<AccessChange>,
    /// The text that the change replaces.
    pub(crate) stored: Option<Box<str>>,
}

/// Checks a resource, and compares it with the stored one.
///
/// # Errors
/// [`Problem`] only if the node cannot tell. A mistake in the resource is in its result.
pub(crate) async fn plan(
    api: &ApiState,
    resource: Resource,
    planned_roles: &Document,
) -> Result<Plan, Problem> {
    let name = resource.name.clone();
    match compare(api, resource, planned_roles).await {
        Err(problem) if !problem.status().is_server_error() => {
            let error = Some(problem.detail().to_owned());
            Ok(Plan { result: ApplyResult { name, error, ..ApplyResult::default() }, ..Plan::default() })
        }
        other => other,
    }
}

async fn compare(api: &ApiState, resource: Resource, planned_roles: &Document) -> Result<Plan, Problem> {
    let Resource { kind, name, document, version: expected } = resource;
    let row_name = row_name(kind, &name)?;
    // A user of the password file has version 0.
    let old = api.row(row_kind(kind), &row_name).await?.filter(|row| row.version > 0);
    let version = old.as_ref().map_or(0, |row| row.version);
    if expected.is_some_and(|expected| expected != version) {
        return Err(Problem::new(StatusCode::PRECONDITION_FAILED, "somebody else has changed it meanwhile"));
    }
    let new = match document {
        Some(document) => Some(new_text(api, kind, &row_name, document, old.as_ref(), planned_roles).await?),
        None => None,
    };
    let name = if kind == ResourceKind::Limits { name } else { row_name.clone() };
    let mut result = ApplyResult { name, version, ..ApplyResult::default() };
    // An ended block is kept for a day, and is the same as none.
    let counts = |text: &&str| {
        kind != ResourceKind::Blocks
            || serde_json::from_str(text).is_ok_and(|block: Block| block.is_valid(date()))
    };
    result.action = match (old.as_ref().map(|row| &*row.document).filter(counts), new.as_deref()) {
        (None, Some(new)) if counts(&new) => ApplyAction::Create,
        (Some(old), Some(new)) if !is_same_json(old, new) => {
            result.differences = differences(kind, &with_secrets(kind, old), &with_secrets(kind, new));
            ApplyAction::Update
        }
        (Some(old), None) => {
            check_removal(api, kind, &row_name, old).await?;
            ApplyAction::Remove
        }
        _ => return Ok(Plan { result, ..Plan::default() }),
    };
    Ok(Plan {
        result,
        change: Some(AccessChange::new(row_kind(kind), row_name, new).expecting(Some(version))),
        stored: old.map(|row| row.document),
    })
}

fn row_name(kind: ResourceKind, name: &str) -> Result<String, Problem> {
    let invalid = |detail: &str| Err(Problem::bad_request(detail.to_owned()));
    match (kind, name.split_once('/')) {
        (ResourceKind::Limits, _) if name.is_empty() => Ok(LIMITS_SETTING.to_owned()),
        (ResourceKind::Limits, _) => invalid("the limits have no name"),
        (ResourceKind::Blocks, Some((kind, value))) => blocks::checked_name(kind, value),
        (ResourceKind::Blocks, None) => invalid("the name of a block is KIND/VALUE, such as user/ann"),
        (ResourceKind::Users, _) if !CredentialId::from_row_name(name).is_some_and(|id| id.is_valid()) => {
            invalid("`user` or `client_id` must have from 1 to 1024 bytes")
        }
        (ResourceKind::Users, _) => Ok(name.to_owned()),
        _ if !(1..=1024).contains(&name.len()) => invalid("a name must have from 1 to 1024 bytes"),
        _ => Ok(name.to_owned()),
    }
}

async fn check_removal(api: &ApiState, kind: ResourceKind, name: &str, stored: &str) -> Result<(), Problem> {
    match kind {
        ResourceKind::Roles => Roles::check_removal(api, name).await,
        ResourceKind::SharedPolicies => SharePolicies::check_removal(api, name).await,
        ResourceKind::Integrations if is_in_file(stored) => {
            Err(Problem::new(StatusCode::CONFLICT, "a file in `integrations.dir` has it"))
        }
        _ => Ok(()),
    }
}

/// The text that is stored for a document.
async fn new_text(
    api: &ApiState,
    kind: ResourceKind,
    name: &str,
    mut document: Document,
    old: Option<&AccessDocument>,
    planned_roles: &Document,
) -> Result<String, Problem> {
    let stored = old.map(|row| with_secrets(kind, &row.document));
    keep_secrets(kind, &mut document, stored.as_ref())?;
    let is_as_stored = kind != ResourceKind::Integrations && stored.as_ref() == Some(&document);
    match (stored_form(api, kind, name, document, old, planned_roles).await, old) {
        // The checks have become stricter since it was saved. That must not keep all others from being applied.
        (Err(problem), Some(old)) if is_as_stored && problem.status() == StatusCode::BAD_REQUEST => {
            Ok(old.document.to_string())
        }
        (result, _) => result,
    }
}

async fn stored_form(
    api: &ApiState,
    kind: ResourceKind,
    name: &str,
    mut document: Document,
    old: Option<&AccessDocument>,
    planned_roles: &Document,
) -> Result<String, Problem> {
    let text = Value::from(document.clone()).to_string();
    let stored = old.map(|row| &*row.document);
    match kind {
        ResourceKind::Views => Views::stored_form(api, name, &text, stored).await,
        ResourceKind::Limits => encoded(kind, &limits::parse(document.into())?),
        ResourceKind::Blocks => blocks::stored_form(parse_json(&text)?),
        ResourceKind::TopicRules => TopicRules::stored_form(api, name, &text, stored).await,
        ResourceKind::SharedPolicies => SharePolicies::stored_form(api, name, &text, stored).await,
        ResourceKind::Roles => Roles::stored_form(api, name, &text, stored).await,
        ResourceKind::CertificateRules => CertificateRules::stored_form(api, name, &text, stored).await,
        ResourceKind::Providers => Providers::stored_form(api, name, &text, stored).await,
        ResourceKind::Users => {
            let CredentialId { user, client_id } =
                CredentialId::from_row_name(name).expect("the name is checked");
            document.insert("user".to_owned(), user.as_deref().into());
            document.insert("client_id".to_owned(), client_id.as_deref().into());
            import::stored_form(api, Value::from(document).to_string(), stored).await
        }
        ResourceKind::Integrations => {
            crate::integrations::stored_form(api, name, document, old.cloned(), planned_roles).await
        }
    }
}

/// Gives each reference that the command could not resolve the stored value.
fn keep_secrets(
    kind: ResourceKind,
    document: &mut Document,
    stored: Option<&Document>,
) -> Result<(), Problem> {
    // A URL that stays as it is stored names the same server.
    let mut with_urls = document.clone();
    for place in secret_places(kind, document).iter().filter(|place| place.is_whole_url()) {
        let is_kept = place.get(document).is_some_and(|url| stands_for_secret(&url));
        if is_kept && let Some(stored) = stored {
            place.copy(stored, &mut with_urls);
        }
    }
    let has_same_servers = stored.is_some_and(|stored| servers(stored) == servers(&with_urls));
    for place in secret_places(kind, document) {
        let written = place.get(document).unwrap_or_default();
        let cause = match Reference::parse(&written) {
            Some(Reference::Variable(name)) => format!("the variable {name} is not set"),
            Some(Reference::File(path)) => format!("there is no file {path}"),
            None if written == MASK => format!("{MASK} is no value"),
            None => continue,
        };
        let refusal =
            |reason| Problem::bad_request(format!("{}: {cause}, and {reason}", place.path.join(".")));
        match stored.and_then(|stored| Some((stored, place.get(stored)?))) {
            None => return Err(refusal("no value is stored")),
            Some(_) if !has_same_servers => return Err(refusal("the stored value is for another server")),
            Some((_, value)) if place.is_credential() && value.starts_with(SEALED_PREFIX) => {
                place.mask(document)
            }
            Some((stored, _)) => place.copy(stored, document),
        }
    }
    Ok(())
}

/// The servers that get the secrets of a document.
fn servers(document: &Document) -> [Option<String>; 7] {
    let document = Value::from(document.clone());
    ["/url", "/proxy", "/auth/token_url", "/http/url", "/http/proxy", "/jwt/jwks_url", "/jwt/proxy"]
        .map(|field| Some(origin(document.pointer(field)?.as_str()?).to_owned()))
}
