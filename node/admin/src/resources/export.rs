//! `/api/v1/export`: all resources, page by page.

use axum::extract::State;
use axum::http::Method;
use axum::{Extension, Json};
use holdfast_node_api::page::{Page, PageAnswer, PageQuery};
use holdfast_node_api::resources::secrets::masked;
use holdfast_node_api::resources::{Resource, ResourceKind};
use holdfast_node_api::rights::ADMIN;
use holdfast_node_base::limits::LIMITS_SETTING;
use holdfast_node_channel::query::{AccessDocument, Query};
use holdfast_node_state::access::{AuditedAction, Author};
use serde::Deserialize;
use utoipa::IntoParams;

use super::documents::{is_in_file, with_secrets};
use crate::access::resource::row_kind;
use crate::auth::routes::Routes;
use crate::context::input::{Shared, Url, checked, page_query};
use crate::http::problem::Problem;
use crate::openapi::Operation;

/// Rows that are read at once. So many of the largest roles fit into a response.
const ROWS_MAX: usize = 100;
/// Bytes of documents from which a page is full.
const PAGE_BYTES: usize = 1 << 20;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        export,
        Operation::new(Method::GET, "/api/v1/export", ADMIN)
            .named(
                "export",
                "All resources that administrators have stored, with `***` in place of each secret.",
            )
            .description(
                "The integrations of `integrations.dir` are left out. The first page writes an audit record.",
            ),
    );
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct ExportQuery {
    /// Number of items from which a page is full.
    #[param(minimum = 1, maximum = 1000, default = 100)]
    limit: Option<usize>,
    /// The next_cursor of the previous page.
    cursor: Option<String>,
    /// Include the users, with the hashes of their passwords.
    #[serde(default)]
    users: bool,
    /// Call the audit record `apply`, which reads all resources to compare them.
    #[serde(default)]
    for_apply: bool,
}

async fn export(
    State(api): Shared,
    Extension(author): Extension<Author>,
    url: Url<ExportQuery>,
) -> Result<Json<PageAnswer<Resource>>, Problem> {
    let ExportQuery { limit, cursor, users, for_apply } = checked(url)?;
    let page = page_query(limit, cursor.as_deref())?;
    let (first, mut after) = match &page.after {
        Some(key) => {
            place_of(key).ok_or_else(|| Problem::bad_request("the cursor is not from this list".into()))?
        }
        None => {
            // Once the record is committed, this node also has every change that was acknowledged before.
            let what = if users { "all resources and users" } else { "all resources" };
            let action = if for_apply {
                AuditedAction::new("apply", &format!("read {what}"), None)
            } else {
                AuditedAction::new("export", what, None)
            };
            api.audit(&author, vec![action]).await?;
            (ResourceKind::ALL[0], None)
        }
    };
    let mut items = Vec::new();
    let mut bytes = 0;
    for kind in
        ResourceKind::ALL.into_iter().filter(|kind| *kind >= first && (users || *kind != ResourceKind::Users))
    {
        loop {
            if items.len() >= page.limit || bytes >= PAGE_BYTES {
                let next = format!("{}/{}", kind.table(), after.unwrap_or_default());
                return Ok(Json(Page { items, next: Some(next) }.into()));
            }
            let page = PageQuery { limit: ROWS_MAX.min(page.limit - items.len()), after };
            let rows = api
                .ask(|reply| Query::AccessRows { kind: row_kind(kind), prefix: String::new(), page, reply })
                .await?;
            bytes += rows.items.iter().map(|row| row.document.len()).sum::<usize>();
            items.extend(rows.items.into_iter().filter_map(|row| exported(kind, row)));
            after = rows.next;
            if after.is_none() {
                break;
            }
        }
    }
    Ok(Json(Page { items, next: None }.into()))
}

/// The kind, and the last name of it that the page before has.
fn place_of(key: &str) -> Option<(ResourceKind, Option<String>)> {
    let (table, name) = key.split_once('/')?;
    Some((ResourceKind::of_table(table)?, (!name.is_empty()).then(|| name.to_owned())))
}

fn exported(kind: ResourceKind, row: AccessDocument) -> Option<Resource> {
    let document = with_secrets(kind, &row.document);
    let name = match kind {
        ResourceKind::Limits if row.name != LIMITS_SETTING || document.is_empty() => return None,
        ResourceKind::Limits => String::new(),
        ResourceKind::Integrations if is_in_file(&row.document) => return None,
        _ => row.name,
    };
    Some(Resource { kind, name, document: Some(masked(kind, document)), version: Some(row.version) })
}
