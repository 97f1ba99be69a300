//! Rows of access control as the API lists and shows them.

use std::borrow::Cow;
use std::marker::PhantomData;

use axum::Json;
use holdfast_node_access::{is_private_key, name_implied_claims};
use holdfast_node_api::answer::Time;
use holdfast_node_api::page::{Page, PageAnswer, PageQuery};
use holdfast_node_channel::query::{AccessDocument, Query};
use holdfast_node_state::access::AccessKind;
use serde::Serialize;
use serde_json::{Map, Value};
use utoipa::openapi::{AllOfBuilder, RefOr, Schema};
use utoipa::{IntoParams, PartialSchema, ToSchema};

use crate::context::input::{Url, checked, page_query};
use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// Rows that a search asks the broker for at once.
const SEARCHED_MAX: usize = 1_000;

/// Query of a list.
#[derive(serde::Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct ListQuery {
    /// Maximum number of items. A page can have fewer although next_cursor is set.
    #[param(minimum = 1, maximum = 1000, default = 100)]
    limit: Option<usize>,
    /// The next_cursor of the previous page.
    cursor: Option<String>,
    /// Only names with this prefix.
    #[serde(default)]
    prefix: String,
    /// Only names that contain this string.
    contains: Option<String>,
}

/// One page of rows. `item` is the response for a row.
pub(crate) async fn list_rows<T>(
    api: &ApiState,
    kind: AccessKind,
    url: Url<ListQuery>,
    item: impl Fn(&AccessDocument) -> T,
) -> Result<Json<PageAnswer<T>>, Problem> {
    let url = checked(url)?;
    let page = page_query(url.limit, url.cursor.as_deref())?;
    let query = |page, reply| Query::AccessRows { kind, prefix: url.prefix.clone(), page, reply };
    let (query, text) = (&query, url.contains.as_deref());
    let fetch = |wanted: PageQuery| async move {
        let limit = if text.is_some() { SEARCHED_MAX } else { wanted.limit };
        let mut part: Page<AccessDocument> =
            api.ask(|reply| query(PageQuery { limit, after: wanted.after }, reply)).await?;
        part.items.retain(|row| text.is_none_or(|text| row.name.contains(text)));
        if part.items.len() > wanted.limit {
            part.items.truncate(wanted.limit);
            part.next = part.items.last().map(|row| row.name.clone());
        }
        Ok(Some(part))
    };
    let found = api.collect_page(page, |_| 0, fetch).await?.unwrap_or_default();
    Ok(Json(Page { items: found.items.iter().map(item).collect(), next: found.next }.into()))
}

/// The document of a row, which is a `T`, with name and version.
#[derive(Serialize)]
pub(crate) struct Stored<T> {
    #[serde(flatten)]
    document: Map<String, Value>,
    #[serde(flatten)]
    row: RowFields,
    #[serde(skip)]
    schema: PhantomData<fn() -> T>,
}

#[derive(Serialize, ToSchema)]
struct RowFields {
    name: String,
    /// Version of the row, as in `ETag`.
    version: u64,
    /// Time of the last change.
    changed: Time,
}

impl<T> Stored<T> {
    pub(crate) fn of(row: &AccessDocument) -> Self {
        Self {
            document: shown_fields(&row.document),
            row: RowFields { name: row.name.clone(), version: row.version, changed: row.changed },
            schema: PhantomData,
        }
    }
}

impl<T: ToSchema> PartialSchema for Stored<T> {
    fn schema() -> RefOr<Schema> {
        AllOfBuilder::new().item(T::schema()).item(RowFields::schema()).into()
    }
}

impl<T: ToSchema> ToSchema for Stored<T> {
    fn name() -> Cow<'static, str> {
        format!("Stored{}", T::name()).into()
    }

    fn schemas(schemas: &mut Vec<(String, RefOr<Schema>)>) {
        T::schemas(schemas);
        RowFields::schemas(schemas);
    }
}

/// The fields of a stored document, as they may be shown.
pub(crate) fn shown_fields(text: &str) -> Map<String, Value> {
    let mut document: Map<String, Value> = serde_json::from_str(text).unwrap_or_default();
    // An earlier version stored such a key.
    let key = document.get_mut("jwt").and_then(|jwt| jwt.get_mut("public_key"));
    if let Some(key) = key.filter(|key| key.as_str().is_some_and(is_private_key)) {
        *key = "(a private key, which is not shown)".into();
    }
    name_implied_claims(&mut document);
    document
}
