//! Authentication providers and certificate rules.

use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::{Extension, Json};
use holdfast_node_access::{CertificateRuleDocument, ProviderDocument};
use holdfast_node_api::page::{PageAnswer, PageQuery};
use holdfast_node_api::rights::ADMIN;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::access_answer::AccessAnswer;
use holdfast_node_state::access::{AccessChange, AccessKind, Author, CREDENTIALS_IN_USE};

use super::rows::{ListQuery, Stored, list_rows, show_row};
use crate::auth::changes::expected_version;
use crate::auth::routes::Routes;
use crate::context::input::{Id, Shared, Url, checked_id};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::http::typed::{Preconditions, TextBody, Versioned};
use crate::openapi::Operation;

/// Characters of a name, at most.
const NAME_MAX: usize = 64;
/// Name of the provider for passwords that is stored with the first other one.
const IMPLIED: &str = "basic-implied";

const PROVIDER: AccessKind = AccessKind::Provider;
const RULE: AccessKind = AccessKind::CertificateRule;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        list,
        Operation::new(Method::GET, "/api/v1/access/providers", ADMIN)
            .named("providers", "Authentication providers in the order of their names."),
    );
    routes.add(
        get_one,
        Operation::new(Method::GET, "/api/v1/access/providers/{name}", ADMIN)
            .named("provider", "One provider.")
            .fails(404, "No such provider."),
    );
    routes.add(
        put,
        Operation::new(Method::PUT, "/api/v1/access/providers/{name}", ADMIN).named(
            "putProvider",
            "Creates or replaces an authentication provider. Clients that the old version admitted are disconnected.",
        ),
    );
    routes.add(
        delete,
        Operation::new(Method::DELETE, "/api/v1/access/providers/{name}", ADMIN)
            .named("removeProvider", "Removes an authentication provider, and disconnects its clients.")
            .fails(404, "No such provider."),
    );
    routes.add(
        list_rules,
        Operation::new(Method::GET, "/api/v1/access/certificates", ADMIN)
            .named("certificateRules", "Certificate rules in the order of their names."),
    );
    routes.add(
        get_rule,
        Operation::new(Method::GET, "/api/v1/access/certificates/{name}", ADMIN)
            .named("certificateRule", "One certificate rule.")
            .fails(404, "No such certificate rule."),
    );
    routes.add(
        put_rule,
        Operation::new(Method::PUT, "/api/v1/access/certificates/{name}", ADMIN).named(
            "putCertificateRule",
            "Creates or replaces a certificate rule. Clients that the old version admitted are disconnected.",
        ),
    );
    routes.add(
        delete_rule,
        Operation::new(Method::DELETE, "/api/v1/access/certificates/{name}", ADMIN)
            .named("removeCertificateRule", "Removes a certificate rule, and disconnects its clients.")
            .fails(404, "No such certificate rule."),
    );
}

async fn list(
    State(api): Shared,
    url: Url<ListQuery>,
) -> Result<Json<PageAnswer<Stored<ProviderDocument>>>, Problem> {
    list_rows(&api, PROVIDER, url, Stored::of).await
}

async fn get_one(State(api): Shared, id: Id) -> Result<Versioned<Stored<ProviderDocument>>, Problem> {
    show_row(&api, PROVIDER, id, missing).await
}

async fn put(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    Preconditions(headers): Preconditions,
    body: TextBody<ProviderDocument>,
) -> Result<AccessAnswer, Problem> {
    ProviderDocument::parse(&body.text)
        .and_then(|provider| provider.check_new())
        .map_err(|fault| Problem::bad_request(fault.to_string()))?;
    store(&api, &author, (PROVIDER, id), &headers, Some(body.text)).await
}

async fn delete(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    Preconditions(headers): Preconditions,
) -> Result<AccessAnswer, Problem> {
    store(&api, &author, (PROVIDER, id), &headers, None).await
}

async fn list_rules(
    State(api): Shared,
    url: Url<ListQuery>,
) -> Result<Json<PageAnswer<Stored<CertificateRuleDocument>>>, Problem> {
    list_rows(&api, RULE, url, Stored::of).await
}

async fn get_rule(State(api): Shared, id: Id) -> Result<Versioned<Stored<CertificateRuleDocument>>, Problem> {
    show_row(&api, RULE, id, missing).await
}

async fn put_rule(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    Preconditions(headers): Preconditions,
    body: TextBody<CertificateRuleDocument>,
) -> Result<AccessAnswer, Problem> {
    CertificateRuleDocument::parse(&body.text).map_err(Problem::bad_request)?;
    store(&api, &author, (RULE, id), &headers, Some(body.text)).await
}

async fn delete_rule(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    Preconditions(headers): Preconditions,
) -> Result<AccessAnswer, Problem> {
    store(&api, &author, (RULE, id), &headers, None).await
}

/// Stores or deletes a row.
async fn store(
    api: &ApiState,
    author: &Author,
    (kind, id): (AccessKind, Id),
    headers: &HeaderMap,
    document: Option<String>,
) -> Result<AccessAnswer, Problem> {
    let name = checked_id(id)?;
    let is_good = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    if name.len() > NAME_MAX || !name.chars().all(is_good) {
        let detail =
            format!("a name may have up to {NAME_MAX} letters, digits, dots, hyphens and underscores");
        return Err(Problem::bad_request(detail));
    }
    if document.as_ref().is_some_and(|document| document.len() > kind.document_bytes_max()) {
        return Err(Problem::bad_request(format!(
            "the document may have at most {} bytes",
            kind.document_bytes_max()
        )));
    }
    let mut expected = expected_version(headers)?;
    if document.is_none() {
        let row = api.row(kind, &name).await?.ok_or_else(|| missing(&name))?;
        expected = expected.or(Some(row.version));
    }
    let change = AccessChange::new(kind, name, document).expecting(expected);
    api.change(Some(author), with_implied_provider(api, change).await?).await
}

/// Adds the provider for passwords to the first other one. It was implied so far, and stored users would be locked out without it.
/// The operator's own provider for passwords replaces it, because that one may admit fewer.
pub(super) async fn with_implied_provider(
    api: &ApiState,
    change: AccessChange,
) -> Result<Vec<AccessChange>, Problem> {
    let document = change.document.as_deref().filter(|_| change.kind() == PROVIDER && change.name != IMPLIED);
    let Some(Ok(new)) = document.map(ProviderDocument::parse) else { return Ok(vec![change]) };
    let implied = if new.basic.is_some() {
        api.row(PROVIDER, IMPLIED).await?.map(|_| AccessChange::new(PROVIDER, IMPLIED, None))
    } else {
        let (prefix, page) = (String::new(), PageQuery { limit: 1, after: None });
        let stored = api.ask(|reply| Query::AccessRows { kind: PROVIDER, prefix, page, reply }).await?;
        let is_needed =
            stored.items.is_empty() && api.row(AccessKind::Setting, CREDENTIALS_IN_USE).await?.is_some();
        is_needed.then(|| AccessChange::new(PROVIDER, IMPLIED, Some(r#"{"basic":{}}"#.to_owned())))
    };
    Ok([change].into_iter().chain(implied).collect())
}

fn missing(name: &str) -> Problem {
    Problem::new(StatusCode::NOT_FOUND, format!("there is no \"{name}\""))
}
