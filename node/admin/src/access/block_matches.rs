//! The clients that a block matches now, whether it is stored or not.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::Method;
use holdfast_node_access::Blocks;
use holdfast_node_api::answer::{Client, ClientFilter};
use holdfast_node_api::page::PageQuery;
use holdfast_node_api::rights::OPERATOR;
use holdfast_node_channel::query::Query;
use serde::Serialize;
use tokio::time::Instant;
use utoipa::ToSchema;

use super::blocks::{KINDS, Place, row_name};
use super::refusals;
use crate::auth::routes::Routes;
use crate::context::input::Shared;
use crate::http::problem::Problem;
use crate::openapi::Operation;

/// Client ids of one response.
const NAMED_MAX: usize = 5;
/// Time for the search. There may be millions of sessions, and no index by pattern or network.
const SEARCH_MAX: Duration = Duration::from_secs(2);

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        matches,
        Operation::new(Method::GET, "/api/v1/access/blocks/{kind}/{value}/matches", OPERATOR)
            .named("blockMatches", "The clients that a block matches now. It need not be stored.")
            .path_values(&KINDS)
            .fails(404, "No such kind."),
    );
}

/// The matching clients among those that have a session or were refused recently.
#[derive(Serialize, ToSchema)]
struct BlockMatches {
    /// Their number.
    clients: usize,
    /// Whether the search has ended early, so that there may be more.
    clients_are_more: bool,
    /// The first five client ids. One that was refused before its CONNECT is named by its address.
    names: Vec<String>,
}

async fn matches(State(api): Shared, place: Place) -> Result<Json<BlockMatches>, Problem> {
    let name = row_name(place)?;
    let block = Blocks::only(&name);
    let mut found = BTreeSet::new();
    for client in refusals::clients(&api).await? {
        if block.name_for(&client.client_id, client.user.as_deref(), Some(client.address), 0).is_some() {
            found.insert(if client.client_id.is_empty() {
                client.address.to_string()
            } else {
                client.client_id
            });
        }
    }
    let is_match = |client: &Client| {
        let address = client.address.as_ref().and_then(|address| address.parse::<SocketAddr>().ok());
        block
            .name_for(&client.client_id, client.user.as_deref(), address.map(|address| address.ip()), 0)
            .is_some()
    };
    let filter = ClientFilter {
        prefix: name.strip_prefix("client_id/").unwrap_or_default().to_owned(),
        user: name.strip_prefix("user/").map(str::to_owned),
        ..ClientFilter::default()
    };
    let deadline = Instant::now() + SEARCH_MAX;
    let mut after = None;
    loop {
        let query = |page, reply| Query::Clients { filter: filter.clone(), page, reply };
        let page = api.page(PageQuery { limit: 1_000, after }, query).await?.unwrap_or_default();
        found.extend(page.items.into_iter().filter(is_match).map(|client| client.client_id));
        after = page.next;
        if after.is_none() || Instant::now() >= deadline {
            break;
        }
    }
    let clients = found.len();
    let names = found.into_iter().take(NAMED_MAX).collect();
    Ok(Json(BlockMatches { clients, clients_are_more: after.is_some(), names }))
}
