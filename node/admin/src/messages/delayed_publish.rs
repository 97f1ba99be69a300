//! Messages of the API to `$delayed/SECONDS/TOPIC`.

use holdfast_node_api::page::PageQuery;
use holdfast_node_base::topic::delayed::{self, DelayFault};
use holdfast_node_channel::delayed::{DelayedSender, Permissions};
use holdfast_node_channel::query::{PublishedMessage, Query};
use holdfast_node_ingress::Checked;
use holdfast_node_state::partition::delayed::DelayHeader;

use super::topic_rules::sender_name;
use crate::auth::requester::Requester;
use crate::auth::topic_access::TopicAccess;
use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// Replaces the topic of a delayed message by its target, and returns the delay in seconds. `None`: it is not delayed.
pub(super) async fn split_delay(
    api: &ApiState,
    message: &mut PublishedMessage,
) -> Result<Option<u32>, Problem> {
    if !message.topic.starts_with(delayed::PREFIX) || !api.node.get()?.config.mqtt.delayed_publish {
        return Ok(None);
    }
    // Such a message is from a time without delays. Its deletion must not remove the retained message of the target.
    let is_deletion = message.retain && message.payload.is_empty();
    if is_deletion && has_retained(api, &message.topic).await? {
        return Ok(None);
    }
    let (seconds, target) =
        delayed::parse(&message.topic).map_err(|fault| Problem::bad_request(fault.to_string()))?;
    message.topic = target.to_owned();
    Ok(Some(seconds))
}

async fn has_retained(api: &ApiState, topic: &str) -> Result<bool, Problem> {
    let query = |page, reply| Query::Retained { filter: Some(topic.to_owned()), page, reply };
    let found = api.page(PageQuery { limit: 1, after: None }, query).await?;
    Ok(found.is_some_and(|page| !page.items.is_empty()))
}

/// The header with which a message waits.
pub(super) fn delay_header(
    requester: &Requester,
    rights: &TopicAccess,
    message: &Checked<'_>,
    seconds: u32,
) -> Result<DelayHeader, Problem> {
    if message.is_silent() {
        return Err(Problem::bad_request(DelayFault::Characters.to_string()));
    }
    let roles = requester.topic_roles();
    let sender = DelayedSender {
        user: sender_name(requester),
        permissions: rights.0.as_deref().map(Permissions::of),
        token_id: roles.map(|roles| roles.token_id.clone()),
        ..DelayedSender::default()
    };
    Ok(DelayHeader {
        seconds,
        retain: message.record().retain,
        sender: sender.to_bytes(),
        ..DelayHeader::default()
    })
}
