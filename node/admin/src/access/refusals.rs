//! Clients that the nodes have refused. Each node has its own list.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use axum::http::{Method, StatusCode};
use holdfast_node_access::logins::{Refusal, RefusedClient};
use holdfast_node_api::answer::Time;
use holdfast_node_api::rights::OPERATOR;
use holdfast_node_channel::query::Query;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::auth::routes::Routes;
use crate::context::answers::{NodeRefusals, ShownCause, ShownReason, ShownRefusal};
use crate::context::input::{Shared, Url, checked};
use crate::context::nodes::{NodeQuestion, RefusalsQuestion};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::openapi::{Operation, RouteHarm};

/// Bytes of the answer of one node, at most: some 600 clients.
const ANSWER_BYTES_MAX: usize = 256 * 1024;

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        list,
        Operation::new(Method::GET, "/api/v1/access/refusals", OPERATOR)
            .named("refusals", "Clients that the nodes have refused, and why.")
            .answers(200, "The last refusals of each node, 256 KiB at most, newest first."),
    );
    routes.add(
        forget,
        Operation::new(Method::DELETE, "/api/v1/access/refusals", OPERATOR)
            .harm(RouteHarm::None)
            .named("forgetRefusals", "Empties the lists of all nodes that respond.")
            .answers(204, "The list is empty."),
    );
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct RefusalsQuery {
    /// Maximum number of refusals. The default is all.
    limit: Option<usize>,
    /// Only refusals whose client id, user name, address, code, subject or reason contains this string.
    #[serde(default)]
    contains: String,
}

/// Refused clients of all nodes, newest first.
#[derive(Serialize, ToSchema)]
pub(super) struct Refusals {
    items: Vec<RefusalAtNode>,
    /// Older refusals that match, and are left out.
    more: usize,
    /// Nodes that did not respond.
    missing_nodes: Vec<u64>,
}

/// A refused client, and the node that has refused it.
#[derive(Serialize, ToSchema)]
#[schema(as = Refusal)]
struct RefusalAtNode {
    #[serde(flatten)]
    refusal: ShownRefusal,
    node: u64,
}

impl ShownRefusal {
    fn contains(&self, text: &str) -> bool {
        let reasons = self.reasons.iter().map(|said| &said.reason);
        let cause = self.cause.code.iter().chain(self.cause.subject.iter().flat_map(BTreeMap::values));
        reasons.chain(cause).chain([&self.client_id]).chain(&self.user).any(|part| part.contains(text))
            || self.address.to_string().contains(text)
    }
}

/// Answers with the refusals of all nodes, the last one first.
async fn list(State(api): Shared, url: Url<RefusalsQuery>) -> Result<Json<Refusals>, Problem> {
    Ok(Json(of_all_nodes(&api, checked(url)?).await?))
}

/// The names of the clients that the nodes have refused.
pub(super) async fn clients(api: &ApiState) -> Result<impl Iterator<Item = RefusedClient>, Problem> {
    let all = of_all_nodes(api, RefusalsQuery { limit: None, contains: String::new() }).await?;
    let names = |ShownRefusal { client_id, user, address, .. }| RefusedClient { client_id, user, address };
    Ok(all.items.into_iter().map(move |item| names(item.refusal)))
}

async fn of_all_nodes(api: &ApiState, query: RefusalsQuery) -> Result<Refusals, Problem> {
    let RefusalsQuery { limit, contains } = query;
    let question = RefusalsQuestion { forget: false, contains: Some(contains) };
    let found = api.ask_nodes(NodeQuestion::Refusals, question).await?;
    let (mut items, mut more) = (Vec::new(), 0);
    for (node, answer) in found.answers {
        more += answer.more;
        items.extend(answer.items.into_iter().map(|refusal| RefusalAtNode { refusal, node }));
    }
    items.sort_by_key(|item| Reverse(item.refusal.last.0));
    let limit = limit.unwrap_or(usize::MAX);
    more += items.len().saturating_sub(limit);
    items.truncate(limit);
    Ok(Refusals { items, more, missing_nodes: found.missing })
}

/// Empties the lists of all nodes that answer.
async fn forget(State(api): Shared) -> Result<StatusCode, Problem> {
    // Without a string, a node of 0.7.0 answers in another form.
    let question = RefusalsQuestion { forget: true, contains: Some(String::new()) };
    api.ask_nodes(NodeQuestion::Refusals, question).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// The last refusals of this node. `forget` empties its list.
///
/// # Errors
/// [`Problem`] with status 503 if the broker does not answer.
pub(crate) async fn of_this_node(api: &ApiState, asked: RefusalsQuestion) -> Result<NodeRefusals, Problem> {
    let RefusalsQuestion { forget, contains } = asked;
    let found = api.ask(|reply| Query::Refusals { forget, reply }).await?;
    if forget {
        api.monitor.forget_refusals().await;
    }
    let mut bytes = 0;
    let fits = |item: &ShownRefusal| {
        bytes += serde_json::to_vec(item).expect("it has no maps").len();
        bytes <= ANSWER_BYTES_MAX
    };
    let text = contains.unwrap_or_default();
    let matching: Vec<_> = found.into_iter().map(refusal).filter(|refusal| refusal.contains(&text)).collect();
    let count = matching.len();
    let items: Vec<_> = matching.into_iter().take_while(fits).collect();
    Ok(NodeRefusals { more: count - items.len(), items })
}

fn refusal(refusal: Refusal) -> ShownRefusal {
    let deciding = refusal.deciding();
    let Refusal { client, mut reasons, count, first, last } = refusal;
    let cause = deciding.and_then(|index| reasons[index].cause.take());
    let reasons = reasons.into_iter().enumerate().map(|(index, reason)| ShownReason {
        decides: Some(index) == deciding,
        provider: reason.provider,
        result: reason.result.to_owned(),
        reason: reason.reason,
    });
    ShownRefusal {
        client_id: client.client_id,
        user: client.user,
        address: client.address,
        count,
        first: Time(first),
        last: Time(last),
        cause: cause.map(|cause| ShownCause::from(*cause)).unwrap_or_default(),
        reasons: reasons.collect(),
    }
}
