//! The policies of share names.

use axum::http::StatusCode;
use holdfast_node_api::resources::ResourceKind;
use holdfast_node_api::rights::VIEWER;
use holdfast_node_base::feature::Feature;
use holdfast_node_channel::share_policy::{
    SharePolicy, SharePolicyDocument, check_share_name, is_by_publisher,
};

use super::subscriptions::{full_name, subscriptions_of};
use crate::access::resource::{NamedResource, ResourceRoutes, encoded};
use crate::context::state::ApiState;
use crate::http::problem::Problem;
use crate::http::typed::parse_json;

pub(crate) struct SharePolicies;

impl NamedResource for SharePolicies {
    const KIND: ResourceKind = ResourceKind::SharedPolicies;
    const ROUTES: ResourceRoutes = ResourceRoutes {
        path: "/api/v1/shared_policies/{name}",
        readers: VIEWER,
        list: ["sharedPolicies", "Policies in the order of their share names."],
        show: ["sharedPolicy", "The policy of one share name."],
        save: [
            "putSharedPolicy",
            "Sets the policy of all shared subscriptions with this share name. It applies at once.",
        ],
        remove: ["removeSharedPolicy", "Removes a policy. Its dead letters stay."],
    };
    type Document = SharePolicyDocument;

    async fn stored_form(api: &ApiState, name: &str, text: &str, _: Option<&str>) -> Result<String, Problem> {
        let mut document: SharePolicyDocument = parse_json(text)?;
        let policy = check_share_name(name).and(SharePolicy::new(&document)).map_err(Problem::bad_request)?;
        if policy.dispatchers.is_some() {
            api.require(Feature::ShareShards, "`dispatchers`").await?;
        }
        if policy.strategy.is_some_and(is_by_publisher) {
            refuse_if_divided(api, name).await?;
        }
        document.strategy = document.strategy.map(|name| name.to_ascii_lowercase());
        encoded(Self::KIND, &document)
    }
}

/// Several dispatchers cannot keep the order of a publisher, and a subscription keeps them for as long as it exists.
async fn refuse_if_divided(api: &ApiState, name: &str) -> Result<(), Problem> {
    let subscriptions = subscriptions_of(api, name).await?;
    let Some(divided) = subscriptions.iter().find(|share| share.dispatchers > 1) else { return Ok(()) };
    let detail = format!(
        "{} has {} dispatchers, so its strategy must be round_robin or hash_topic; use a new share name",
        full_name(divided),
        divided.dispatchers
    );
    Err(Problem::new(StatusCode::CONFLICT, detail))
}
