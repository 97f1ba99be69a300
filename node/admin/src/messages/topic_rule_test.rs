//! Shows what the topic rules would do with a message. Nothing is published or counted.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::Method;
use holdfast_codec::{Property, RawProperties};
use holdfast_node_api::rights::OPERATOR;
use holdfast_node_base::cluster_time;
use holdfast_node_ingress::{self as ingress, Entrance, Origin, Rejected};
use holdfast_node_integration::topic_rules::{RuleApplier, Sender, TopicRuleDocument, TopicRules};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::delayed_publish::split_delay;
use super::publish::{Message, message};
use crate::access::topic_rules::checked_document;
use crate::auth::routes::Routes;
use crate::context::input::{Body, Shared, checked_body};
use crate::http::local_node::message_limits;
use crate::http::problem::Problem;
use crate::openapi::{Operation, RouteHarm};

/// Adds the routes of this module.
pub(super) fn add(routes: &mut Routes) {
    routes.add(
        test,
        Operation::new(Method::POST, "/api/v1/access/topic_rule_test", OPERATOR)
            .harm(RouteHarm::None)
            .named("testTopicRules", "Applies the topic rules to a message, without publishing it."),
    );
}

/// A message and its publisher.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct TopicRuleTest {
    message: Message,
    client_id: Option<String>,
    /// The authenticated user name.
    user: Option<String>,
    /// The Common Name of the certificate.
    cn: Option<String>,
    /// A rule to apply instead of the stored ones. The response calls it `draft`.
    rule: Option<TopicRuleDocument>,
}

/// What the rules do with the message.
#[derive(Default, Serialize, ToSchema)]
struct TopicRuleResult {
    accepted: bool,
    /// Names of the rules that match the topic.
    rules: Vec<String>,
    /// Which rule or limit refuses the message, and why.
    #[schema(required)]
    refusal: Option<String>,
    /// Message Expiry Interval of the accepted message.
    #[schema(required)]
    expiry_seconds: Option<u32>,
    /// User Properties of the accepted message.
    user_properties: Vec<ResultingProperty>,
}

#[derive(Serialize, ToSchema)]
struct ResultingProperty {
    name: String,
    value: String,
}

async fn test(State(api): Shared, body: Body<TopicRuleTest>) -> Result<Json<TopicRuleResult>, Problem> {
    let test = checked_body(body)?;
    let mut message = message(test.message).map_err(|detail| Problem::bad_request(detail.to_owned()))?;
    // The rules of a delayed message are those of its target.
    split_delay(&api, &mut message).await?;
    let rules = match &test.rule {
        Some(draft) => Arc::new(TopicRules::of_draft("draft", &checked_document(draft)?)),
        None => api.shared().await?.topic_rules.get(),
    };
    let sender = Sender {
        client_id: test.client_id.as_deref(),
        user: test.user.as_deref(),
        common_name: test.cn.as_deref(),
    };
    let mut result = TopicRuleResult { rules: rules.names_for(&message.topic), ..TopicRuleResult::default() };
    let is_client = test.client_id.is_some() || test.user.is_some() || test.cn.is_some();
    let origin = Origin::new(if is_client { Entrance::Client } else { Entrance::Api }, None);
    let mut rules = RuleApplier::new(rules);
    let checked = ingress::check(&message_limits(&api.node.get()?.config), origin, message.record(0));
    match checked.and_then(|checked| Ok(checked.admit(&mut rules, sender, cluster_time::date())?)) {
        Err(Rejected::Reserved) => return Err(Problem::bad_request(Rejected::Reserved.to_string())),
        Ok(record) => {
            result.accepted = true;
            result.expiry_seconds = record.expiry;
            for property in RawProperties::new(record.properties).iter() {
                if let Property::UserProperty(name, value) = property {
                    result.user_properties.push(ResultingProperty { name: name.into(), value: value.into() });
                }
            }
        }
        Err(refusal) => result.refusal = Some(refusal.to_string()),
    }
    Ok(Json(result))
}
