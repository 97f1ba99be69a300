//! The policies of share names.

use axum::http::StatusCode;
use holdfast_node_api::answer::SharedSubscription;
use holdfast_node_api::resources::ResourceKind;
use holdfast_node_api::rights::VIEWER;
use holdfast_node_channel::share_policy::{
    SharePolicy, SharePolicyDocument, check_share_name, is_by_publisher,
};

use super::subscriptions::{find_shares, full_name};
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
        refuse_if_divided(api, name, Some(policy)).await?;
        document.strategy = document.strategy.map(|name| name.to_ascii_lowercase());
        encoded(Self::KIND, &document)
    }

    async fn check_removal(api: &ApiState, name: &str) -> Result<(), Problem> {
        refuse_if_divided(api, name, None).await
    }
}

/// Several dispatchers cannot keep the order of a publisher, and a subscription keeps them for as long as it exists.
/// `new` is the next policy of the share name; `None`: it is removed.
async fn refuse_if_divided(api: &ApiState, name: &str, new: Option<SharePolicy>) -> Result<(), Problem> {
    let own_strategy = new.and_then(|policy| policy.strategy);
    if own_strategy.is_some_and(|strategy| !is_by_publisher(strategy)) {
        return Ok(());
    }
    let settings = &api.node.get()?.config.shared_strategies;
    let stored = api.shared().await?.share_policies.get();
    let strategy_of = |share: &SharedSubscription| {
        let policy_of = |one: &str| if one == name { new } else { stored.0.get(one).copied() };
        let of_policy = names_of(share).find_map(policy_of).and_then(|policy| policy.strategy);
        let of_name = names_of(share).find_map(|one| settings.by_name.get(one).copied());
        of_policy.or(of_name).unwrap_or(settings.default)
    };
    let loses_key = |share: &SharedSubscription| {
        share.dispatchers > 1 && names_of(share).any(|one| one == name) && is_by_publisher(strategy_of(share))
    };
    let subscriptions = find_shares(api, "", loses_key).await?;
    let Some(divided) = subscriptions.first() else { return Ok(()) };
    let way_out = match own_strategy {
        Some(_) => "use a new share name",
        None => {
            "it would get another one from mqtt.shared_strategy, mqtt.shared_strategies or another policy; keep a policy with \
            its strategy until its last member has left"
        }
    };
    let detail = format!(
        "{} has {} dispatchers, so its strategy must be round_robin or hash_topic; {way_out}",
        full_name(divided),
        divided.dispatchers
    );
    Err(Problem::new(StatusCode::CONFLICT, detail))
}

/// The share names by which a subscription finds its policy: its own, and that without a mount point.
fn names_of(share: &SharedSubscription) -> impl Iterator<Item = &str> {
    std::iter::once(share.share.as_str()).chain(share.plain_share.as_deref())
}
