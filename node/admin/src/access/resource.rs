//! The four routes that each kind of named resource has: list, show, save and remove.

use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::{Extension, Json};
use holdfast_node_api::page::PageAnswer;
use holdfast_node_api::resources::ResourceKind;
use holdfast_node_api::rights::{ADMIN, Least};
use holdfast_node_channel::query::AccessError;
use holdfast_node_channel::query::access_answer::AccessAnswer;
use holdfast_node_state::access::{AccessChange, AccessKind, AccessOutcome, Author};
use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;

use super::rows::{ListQuery, Stored, list_rows};
use crate::auth::changes::{check_nesting, expected_version};
use crate::auth::routes::Routes;
use crate::context::input::{Id, Shared, Url, checked_id};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::http::typed::{Preconditions, TextBody, Versioned};
use crate::openapi::{Operation, RouteHarm};

/// A kind of resource whose row is its document.
pub(crate) trait NamedResource: Send + Sync + 'static {
    const KIND: ResourceKind;
    const ROUTES: ResourceRoutes;
    /// Whether the checks depend on the stored document, which then must not change meanwhile.
    const CHECKS_STORED: bool = false;
    type Document: ToSchema + Send + Sync + 'static;

    /// Checks the JSON text of a new document, and returns the text to store in place of `stored`.
    fn stored_form(
        api: &ApiState,
        name: &str,
        text: &str,
        stored: Option<&str>,
    ) -> impl Future<Output = Result<String, Problem>> + Send;

    /// Adds the changes that have to be made together with these.
    fn complete(
        _: &ApiState,
        changes: Vec<AccessChange>,
    ) -> impl Future<Output = Result<Vec<AccessChange>, Problem>> + Send {
        async { Ok(changes) }
    }

    fn check_removal(_: &ApiState, _name: &str) -> impl Future<Output = Result<(), Problem>> + Send {
        async { Ok(()) }
    }
}

/// What the description of the API says about the routes of a kind. Each pair is the id and the summary of an operation.
pub(crate) struct ResourceRoutes {
    /// The path of one resource. It ends with `/{name}`.
    pub(crate) path: &'static str,
    /// Who may list and show them.
    pub(crate) readers: Least,
    pub(crate) list: [&'static str; 2],
    pub(crate) show: [&'static str; 2],
    pub(crate) save: [&'static str; 2],
    pub(crate) remove: [&'static str; 2],
}

/// Adds the routes of a kind.
pub(crate) fn add_routes<R: NamedResource>(routes: &mut Routes) {
    let texts = R::ROUTES;
    let named = |method, path, least, [id, summary]: [&str; 2]| {
        Operation::new(method, path, least).named(id, summary)
    };
    let harm = RouteHarm::Resource(R::KIND);
    let all = texts.path.trim_end_matches("/{name}");
    let unknown = format!("No such {}.", R::KIND.noun());
    let conflict = "There are too many, or it conflicts with what exists.";
    routes.add(list::<R>, named(Method::GET, all, texts.readers, texts.list));
    routes.add(show::<R>, named(Method::GET, texts.path, texts.readers, texts.show).fails(404, &unknown));
    routes.add(save::<R>, named(Method::PUT, texts.path, ADMIN, texts.save).harm(harm).fails(409, conflict));
    routes.add(
        remove::<R>,
        named(Method::DELETE, texts.path, ADMIN, texts.remove).harm(harm).fails(404, &unknown),
    );
}

async fn list<R: NamedResource>(
    State(api): Shared,
    url: Url<ListQuery>,
) -> Result<Json<PageAnswer<Stored<R::Document>>>, Problem> {
    list_rows(&api, row_kind(R::KIND), url, Stored::of).await
}

async fn show<R: NamedResource>(
    State(api): Shared,
    id: Id,
) -> Result<Versioned<Stored<R::Document>>, Problem> {
    let name = checked_id(id)?;
    let row = api.row(row_kind(R::KIND), &name).await?.ok_or_else(|| missing(R::KIND, &name))?;
    Ok(Versioned::new(row.version, Stored::of(&row)))
}

async fn save<R: NamedResource>(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    Preconditions(headers): Preconditions,
    body: TextBody<R::Document>,
) -> Result<AccessAnswer, Problem> {
    let kind = row_kind(R::KIND);
    let name = checked_id(id)?;
    let expected = expected_version(&headers)?;
    let old = api.row(kind, &name).await?;
    let found = old.as_ref().map(|row| row.version);
    if R::CHECKS_STORED && expected.is_some_and(|expected| expected != found.unwrap_or(0)) {
        return Err(AccessError::Refused(AccessOutcome::OtherVersion { name, found }).into());
    }
    let text = R::stored_form(&api, &name, &body.text, old.as_ref().map(|row| &*row.document)).await?;
    let expected = expected.or(R::CHECKS_STORED.then_some(found.unwrap_or(0)));
    let change = AccessChange::new(kind, name, Some(text)).expecting(expected);
    api.save(&author, R::complete(&api, vec![change]).await?).await
}

async fn remove<R: NamedResource>(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    Preconditions(headers): Preconditions,
) -> Result<AccessAnswer, Problem> {
    let kind = row_kind(R::KIND);
    let name = checked_id(id)?;
    let Some(row) = api.row(kind, &name).await? else {
        return api.removed_already(kind, &name, missing(R::KIND, &name)).await;
    };
    R::check_removal(&api, &name).await?;
    let version = expected_version(&headers)?.or(Some(row.version));
    api.change(Some(&author), vec![AccessChange::new(kind, name, None).expecting(version)]).await
}

fn missing(kind: ResourceKind, name: &str) -> Problem {
    Problem::new(StatusCode::NOT_FOUND, format!("there is no {} \"{name}\"", kind.noun()))
}

/// The text of a document, if its row has room for it.
pub(crate) fn encoded(kind: ResourceKind, document: &impl Serialize) -> Result<String, Problem> {
    within_limit(kind, serde_json::to_string(document).expect("a document has only texts as keys"))
}

/// The text, if a row of this kind has room for it.
pub(crate) fn within_limit(kind: ResourceKind, text: String) -> Result<String, Problem> {
    let bytes_max = row_kind(kind).document_bytes_max();
    if text.len() > bytes_max {
        return Err(Problem::bad_request(format!(
            "the {} is larger than {} KiB",
            kind.noun(),
            bytes_max / 1024
        )));
    }
    check_nesting(&text)?;
    Ok(text)
}

/// Leaves out the settings that are `null`, which TOML cannot write. Deeper down, and as a body, `null` is a user's value.
pub(crate) fn without_nulls(mut document: Value) -> Value {
    let is_set = |name: &String, value: &mut Value| !value.is_null() || name == "body";
    if let Some(fields) = document.as_object_mut() {
        fields.retain(is_set);
        // In a template, `null` is a value that is sent.
        let tables = fields.iter_mut().filter(|(name, _)| !matches!(name.as_str(), "template" | "action"));
        tables.filter_map(|(_, value)| value.as_object_mut()).for_each(|table| table.retain(is_set));
    }
    document
}

/// The kind of the rows that store a kind of resource.
pub(crate) fn row_kind(kind: ResourceKind) -> AccessKind {
    match kind {
        ResourceKind::Views => AccessKind::View,
        ResourceKind::Limits => AccessKind::Setting,
        ResourceKind::Blocks => AccessKind::Block,
        ResourceKind::TopicRules => AccessKind::TopicRule,
        ResourceKind::SharedPolicies => AccessKind::SharePolicy,
        ResourceKind::Roles => AccessKind::Role,
        ResourceKind::CertificateRules => AccessKind::CertificateRule,
        ResourceKind::Providers => AccessKind::Provider,
        ResourceKind::Users => AccessKind::Credential,
        ResourceKind::Integrations => AccessKind::Integration,
    }
}
