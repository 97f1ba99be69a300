//! Input of requests: bodies in JSON, queries, and names in paths.

use std::sync::Arc;

use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use holdfast_node_api::page::{PageQuery, cursor_key};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use utoipa::IntoParams;

use super::state::ApiState;
use crate::http::problem::Problem;
use crate::http::typed::JsonBody;

/// Default number of items of a page.
const LIMIT: usize = 100;

/// Maximum number of items of a page. It limits the memory of one answer.
const LIMIT_MAX: usize = 1000;

/// State of the server, for handlers.
pub(crate) type Shared = State<Arc<ApiState>>;
/// The query of a request.
pub(crate) type Url<T> = Result<Query<T>, QueryRejection>;
/// The only variable part of a path.
pub(crate) type Id = Result<Path<String>, PathRejection>;
/// The body of a request.
pub(crate) type Body<T> = Result<JsonBody<T>, Problem>;

/// Query of a list without filters.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct OnlyPageQuery {
    /// Maximum number of items. A page can have fewer although next_cursor is set.
    #[param(minimum = 1, maximum = 1000, default = 100)]
    pub(crate) limit: Option<usize>,
    /// The next_cursor of the previous page.
    pub(crate) cursor: Option<String>,
}

/// The query.
///
/// # Errors
/// [`Problem`] with status 400 if it is invalid. The same for the other functions.
pub(crate) fn checked<T: DeserializeOwned>(url: Url<T>) -> Result<T, Problem> {
    url.map(|Query(query)| query).map_err(|rejection| Problem::bad_request(rejection.body_text()))
}

/// The part of a list that a query asks for.
pub(crate) fn checked_page(url: Url<OnlyPageQuery>) -> Result<PageQuery, Problem> {
    let OnlyPageQuery { limit, cursor } = checked(url)?;
    page_query(limit, cursor.as_deref())
}

/// The variable part of the path.
pub(crate) fn checked_id(id: Id) -> Result<String, Problem> {
    id.map(|Path(id)| id).map_err(|rejection| Problem::bad_request(rejection.body_text()))
}

/// The body.
pub(crate) fn checked_body<T: DeserializeOwned>(body: Body<T>) -> Result<T, Problem> {
    body.map(|JsonBody(body)| body)
}

/// The name of a new administrator or token.
pub(crate) fn checked_name(name: String) -> Result<String, Problem> {
    let good = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | '@');
    if (1..=64).contains(&name.len()) && name.chars().all(good) {
        return Ok(name);
    }
    let detail = "a name must have from 1 to 64 letters, digits, `.`, `-`, `_` and `@`";
    Err(Problem::bad_request(detail.to_owned()).with_code("name"))
}

/// Creates a request from `?limit=` and `?cursor=`.
///
/// # Errors
/// [`Problem`] with status 400 if a value is invalid.
pub(crate) fn page_query(limit: Option<usize>, cursor: Option<&str>) -> Result<PageQuery, Problem> {
    let limit = limit.unwrap_or(LIMIT);
    if !(1..=LIMIT_MAX).contains(&limit) {
        return Err(Problem::bad_request(format!("limit is {limit}, and must be from 1 to {LIMIT_MAX}")));
    }
    let after = match cursor {
        Some(text) => Some(
            cursor_key(text)
                .ok_or_else(|| Problem::bad_request("the cursor is not one of this API".into()))?,
        ),
        None => None,
    };
    Ok(PageQuery { limit, after })
}
