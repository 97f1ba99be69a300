//! Clients that the nodes have refused. Each node has its own list.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;

use axum::Json;
use axum::extract::State;
use axum::http::{Method, StatusCode};
use holdfast_node_access::logins::{Refusal, RefusedClient};
use holdfast_node_access::{RefusalCause, RefusalCode};
use holdfast_node_api::answer::Time;
use holdfast_node_api::rights::OPERATOR;
use holdfast_node_channel::query::Query;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::auth::routes::Routes;
use crate::context::input::{Shared, Url, checked};
use crate::context::nodes::NodeQuestion;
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

/// A refused client. Nodes send it to each other in this form.
#[derive(Serialize, Deserialize, ToSchema)]
#[schema(as = RefusedClient)]
pub(crate) struct ShownRefusal {
    client_id: String,
    #[schema(required)]
    user: Option<String>,
    #[schema(value_type = String)]
    address: IpAddr,
    #[schema(minimum = 1)]
    count: u64,
    first: Time,
    last: Time,
    #[serde(flatten)]
    cause: ShownCause,
    reasons: Vec<ShownReason>,
}

/// Why a client is refused.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[schema(as = RefusalCause)]
pub(super) struct ShownCause {
    /// The kind of the cause.
    // A string, because a node of a later release may know more codes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<RefusalCode>)]
    code: Option<String>,
    /// What the cause is about, by kind: `user`, `client_id`, `provider`, `block`, `role`, `topic`, `topic_rule`, `share`, `view`,
    /// `group` or `setting`.
    #[serde(skip_serializing_if = "Option::is_none")]
    subject: Option<BTreeMap<String, String>>,
    /// What lets the client in.
    #[serde(skip_serializing_if = "Option::is_none")]
    remedy: Option<String>,
}

impl From<RefusalCause> for ShownCause {
    fn from(RefusalCause { code, subject }: RefusalCause) -> Self {
        Self {
            code: Some(code.name().to_owned()),
            subject: Some(subject),
            remedy: Some(code.remedy().to_owned()),
        }
    }
}

/// The decision of one provider.
#[derive(Serialize, Deserialize, ToSchema)]
#[schema(as = RefusedClientReason)]
struct ShownReason {
    provider: String,
    result: String,
    reason: String,
    /// Whether the code of the refusal is that of this reason.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    decides: bool,
}

/// The answer of one node.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum NodeRefusals {
    /// To or from a version that has no filter.
    Unfiltered(Vec<ShownRefusal>),
    Filtered {
        items: Vec<ShownRefusal>,
        more: usize,
    },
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
    let found =
        api.ask_nodes(&NodeQuestion::Refusals { forget: false, contains: Some(contains.clone()) }).await?;
    let (mut items, mut more) = (Vec::new(), 0);
    for (node, answer) in found.answers {
        let (mut refusals, left_out) = match answer {
            NodeRefusals::Unfiltered(items) => (items, 0),
            NodeRefusals::Filtered { items, more } => (items, more),
        };
        more += left_out;
        refusals.retain(|refusal| refusal.contains(&contains));
        items.extend(refusals.into_iter().map(|refusal| RefusalAtNode { refusal, node }));
    }
    items.sort_by_key(|item| Reverse(item.refusal.last.0));
    let limit = limit.unwrap_or(usize::MAX);
    more += items.len().saturating_sub(limit);
    items.truncate(limit);
    Ok(Refusals { items, more, missing_nodes: found.missing })
}

/// Empties the lists of all nodes that answer.
async fn forget(State(api): Shared) -> Result<StatusCode, Problem> {
    api.ask_nodes::<NodeRefusals>(&NodeQuestion::Refusals { forget: true, contains: None }).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// The last refusals of this node. `forget` empties its list.
///
/// # Errors
/// [`Problem`] with status 503 if the broker does not answer.
pub(crate) async fn of_this_node(
    api: &ApiState,
    forget: bool,
    contains: Option<&str>,
) -> Result<NodeRefusals, Problem> {
    let found = api.ask(|reply| Query::Refusals { forget, reply }).await?;
    if forget {
        api.monitor.forget_refusals().await;
    }
    let mut bytes = 0;
    let fits = |item: &ShownRefusal| {
        bytes += serde_json::to_vec(item).expect("it has no maps").len();
        bytes <= ANSWER_BYTES_MAX
    };
    let all = found.into_iter().map(refusal);
    let Some(text) = contains else { return Ok(NodeRefusals::Unfiltered(all.take_while(fits).collect())) };
    let matching: Vec<_> = all.filter(|refusal| refusal.contains(text)).collect();
    let count = matching.len();
    let items: Vec<_> = matching.into_iter().take_while(fits).collect();
    Ok(NodeRefusals::Filtered { more: count - items.len(), items })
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
