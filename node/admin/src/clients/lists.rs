//! Routes that list sessions, subscriptions and retained messages.

use axum::Json;
use axum::extract::State;
use axum::http::Method;
use holdfast_node_api::answer::{ClientFilter, Retained, SessionState, Subscription};
use holdfast_node_api::page::{Page, PageAnswer};
use holdfast_node_api::rights::{Least, VIEWER};
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::status::SessionStatus;
use holdfast_node_channel::query::subscription::SubscriptionSearch;
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};

use super::listed::{ListedClient, listed};
use crate::auth::routes::Routes;
use crate::context::input::{Id, OnlyPageQuery, Shared, Url, checked, checked_id, checked_page, page_query};
use crate::http::problem::Problem;
use crate::openapi::Operation;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        clients,
        Operation::new(Method::GET, "/api/v1/clients", VIEWER)
            .named("clients", "Sessions in the order of their client ids."),
    );
    routes.add(
        client,
        Operation::new(Method::GET, "/api/v1/clients/{client_id}", VIEWER)
            .named("client", "One session.")
            .fails(404, "No such session."),
    );
    routes.add(
        client_subscriptions,
        Operation::new(Method::GET, "/api/v1/clients/{client_id}/subscriptions", VIEWER)
            .named("client_subscriptions", "Subscriptions of one session, with options and lag.")
            .fails(404, "No such session."),
    );
    routes.add(
        subscriptions,
        Operation::new(Method::GET, "/api/v1/subscriptions", VIEWER)
            .named("subscriptions", "Subscriptions of all sessions."),
    );
    routes.add(
        retained,
        Operation::new(Method::GET, "/api/v1/retained", Least::Payloads)
            .named("retained", "Retained messages in the order of their topics."),
    );
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct ClientsQuery {
    /// Maximum number of items. A page can have fewer although next_cursor is set.
    #[param(minimum = 1, maximum = 1000, default = 100)]
    limit: Option<usize>,
    /// The next_cursor of the previous page.
    cursor: Option<String>,
    /// Only in this state.
    #[param(inline)]
    state: Option<SessionState>,
    /// Only client ids with this prefix.
    prefix: Option<String>,
    /// Only sessions of this user.
    user: Option<String>,
    /// Only connected clients whose address begins with this string.
    address: Option<String>,
    /// Only clients that are connected to this node.
    node: Option<u64>,
    /// `backlog`: the 1,000 sessions with the largest backlog, largest first, without other filters.
    #[param(inline)]
    order: Option<Order>,
    /// Only client ids that contain this string.
    contains: Option<String>,
    /// Also count the messages that wait for each.
    #[serde(default)]
    waiting: bool,
}

/// Order of the list of sessions, unless it is that of the client ids.
#[derive(Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum Order {
    /// The largest backlog comes first.
    Backlog,
}

async fn clients(
    State(api): Shared,
    url: Url<ClientsQuery>,
) -> Result<Json<PageAnswer<ListedClient>>, Problem> {
    let url = checked(url)?;
    let page = page_query(url.limit, url.cursor.as_deref())?;
    let ClientsQuery { state, prefix, user, address, node, order, contains, waiting, .. } = url;
    let filter = ClientFilter {
        prefix: prefix.unwrap_or_default(),
        contains: contains.unwrap_or_default(),
        state,
        user,
        address,
        node,
    };
    if let Some(Order::Backlog) = order {
        if filter != ClientFilter::default() {
            let detail = "`order=backlog` cannot be combined with other filters";
            return Err(Problem::bad_request(detail.to_owned()));
        }
        let found = api.page(page, |page, reply| Query::FurthestBehind { page, reply }).await?;
        let mut found = listed(&api, found.unwrap_or_default(), waiting).await?;
        found.items.sort_by_key(|item| std::cmp::Reverse(item.waiting));
        return Ok(Json(found.into()));
    }
    let query = |page, reply| Query::Clients { filter: filter.clone(), page, reply };
    let mut found = api.page(page, query).await?.unwrap_or_default();
    // The leader of a group may have a version without this filter.
    found.items.retain(|client| client.client_id.contains(&filter.contains));
    api.complete_clients(&mut found.items).await?;
    Ok(Json(listed(&api, found, waiting).await?.into()))
}

async fn client(State(api): Shared, id: Id) -> Result<Json<SessionStatus>, Problem> {
    Ok(Json(api.session(&checked_id(id)?, None).await?))
}

async fn client_subscriptions(
    State(api): Shared,
    id: Id,
    url: Url<OnlyPageQuery>,
) -> Result<Json<PageAnswer<Subscription>>, Problem> {
    let client_id = checked_id(id)?;
    let page = checked_page(url)?;
    let search = SubscriptionSearch { client_id: Some(client_id.clone()), ..SubscriptionSearch::default() };
    let found = api.subscriptions(&search, page).await?;
    found.map(|page| Json(page.into())).ok_or_else(|| Problem::no_client(&client_id))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct SubscriptionsQuery {
    /// Maximum number of items. A page can have fewer although next_cursor is set.
    #[param(minimum = 1, maximum = 1000, default = 100)]
    limit: Option<usize>,
    /// The next_cursor of the previous page.
    cursor: Option<String>,
    /// Only this exact filter, without Share Name.
    filter: Option<String>,
    /// Only filters that match this topic.
    topic: Option<String>,
}

async fn subscriptions(
    State(api): Shared,
    url: Url<SubscriptionsQuery>,
) -> Result<Json<PageAnswer<Subscription>>, Problem> {
    let SubscriptionsQuery { limit, cursor, filter, topic } = checked(url)?;
    let page = page_query(limit, cursor.as_deref())?;
    paged(api.subscriptions(&SubscriptionSearch { client_id: None, filter, topic }, page).await?)
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct RetainedQuery {
    /// Maximum number of items. A page can have fewer although next_cursor is set.
    #[param(minimum = 1, maximum = 1000, default = 100)]
    limit: Option<usize>,
    /// The next_cursor of the previous page.
    cursor: Option<String>,
    /// Only topics that this filter matches.
    filter: Option<String>,
}

async fn retained(
    State(api): Shared,
    url: Url<RetainedQuery>,
) -> Result<Json<PageAnswer<Retained>>, Problem> {
    let RetainedQuery { limit, cursor, filter } = checked(url)?;
    let page = page_query(limit, cursor.as_deref())?;
    let query = |page, reply| Query::Retained { filter: filter.clone(), page, reply };
    paged(api.page_of_large_items(page, |one: &Retained| one.payload.0.len(), query).await?)
}

fn paged<T>(page: Option<Page<T>>) -> Result<Json<PageAnswer<T>>, Problem> {
    Ok(Json(page.unwrap_or_default().into()))
}
