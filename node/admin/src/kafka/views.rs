//! Views.

use std::collections::BTreeSet;

use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::{Extension, Json};
use holdfast_node_api::page::PageAnswer;
use holdfast_node_api::rights::{ADMIN, VIEWER};
use holdfast_node_channel::query::access_answer::AccessAnswer;
use holdfast_node_channel::query::{AccessError, Query};
use holdfast_node_channel::view::{View, ViewDocument};
use holdfast_node_state::access::AccessOutcome;
use holdfast_node_state::access::{AccessChange, AccessKind, Author};

use crate::access::rows::{ListQuery, Stored, list_rows, remove_row, show_row};
use crate::auth::changes::expected_version;
use crate::auth::routes::Routes;
use crate::context::input::{Body, Id, Shared, Url, checked_body, checked_id};
use crate::http::problem::Problem;
use crate::http::typed::{Preconditions, Versioned};
use crate::openapi::Operation;

const KIND: AccessKind = AccessKind::View;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    let one = |method, least| Operation::new(method, "/api/v1/kafka/views/{name}", least);
    routes.add(
        list,
        Operation::new(Method::GET, "/api/v1/kafka/views", VIEWER)
            .named("views", "Views in the order of their names."),
    );
    routes.add(get_one, one(Method::GET, VIEWER).named("view", "One view.").fails(404, "No such view."));
    routes.add(
        put,
        one(Method::PUT, ADMIN).named(
            "putView",
            "Creates or changes a view: Topic Filters that Kafka consumers read as one topic.",
        ),
    );
    routes.add(
        delete,
        one(Method::DELETE, ADMIN)
            .named("removeView", "Removes a view, and the offsets of all groups in it.")
            .fails(404, "No such view."),
    );
}

async fn list(
    State(api): Shared,
    url: Url<ListQuery>,
) -> Result<Json<PageAnswer<Stored<ViewDocument>>>, Problem> {
    list_rows(&api, KIND, url, Stored::of).await
}

async fn get_one(State(api): Shared, id: Id) -> Result<Versioned<Stored<ViewDocument>>, Problem> {
    show_row(&api, KIND, id, missing).await
}

async fn put(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    Preconditions(headers): Preconditions,
    view: Body<ViewDocument>,
) -> Result<AccessAnswer, Problem> {
    let name = checked_id(id)?;
    let view = View::new(&name, checked_body(view)?, 0).map_err(Problem::bad_request)?.document;
    let text = serde_json::to_string(&view).expect("it has no maps");
    if text.len() > KIND.document_bytes_max() {
        return Err(Problem::bad_request(format!(
            "the view is larger than {} KiB",
            KIND.document_bytes_max() / 1024
        )));
    }
    if view.readers.is_none()
        && api.ask(|reply| Query::Policy { reply }).await?.is_some_and(|policy| policy.controls_access())
    {
        return Err(Problem::bad_request(
            "readers: access control is on, so a view has to name them: user:NAME, role:NAME or *".into(),
        ));
    }
    let row = api.row(KIND, &name).await?;
    let (found, expected) = (row.as_ref().map(|row| row.version), expected_version(&headers)?);
    if expected.is_some_and(|expected| expected != found.unwrap_or(0)) {
        return Err(AccessError::Refused(AccessOutcome::OtherVersion { name, found }).into());
    }
    let old = row.and_then(|row| serde_json::from_str::<ViewDocument>(&row.document).ok());
    if old.is_some_and(|old| {
        old.qos0 != view.qos0 || BTreeSet::from_iter(old.topics) != BTreeSet::from_iter(view.topics)
    }) {
        let detail = "`topics` and `qos0` cannot change, because groups have offsets in the view; use another name, or remove it first";
        return Err(Problem::new(StatusCode::CONFLICT, detail).with_code("view_fixed"));
    }
    api.change(Some(&author), vec![AccessChange::new(KIND, name, Some(text)).expecting(found.or(Some(0)))])
        .await
}

async fn delete(
    State(api): Shared,
    Extension(author): Extension<Author>,
    id: Id,
    Preconditions(headers): Preconditions,
) -> Result<AccessAnswer, Problem> {
    remove_row(&api, &author, KIND, id, &headers, missing).await
}

fn missing(name: &str) -> Problem {
    Problem::new(StatusCode::NOT_FOUND, format!("there is no view \"{name}\""))
}
