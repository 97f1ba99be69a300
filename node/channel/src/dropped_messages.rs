//! Tells operators of a dropped message: among the refusals, among the drops and on the page of its client.

use std::net::{IpAddr, Ipv4Addr};

use holdfast_node_access::logins::{DROPPED, ProviderReason, RefusedClient};
use holdfast_node_base::metrics::{Dropped, topic_rules};
use holdfast_node_integration::topic_rules::{RuleRefusal, Sender};

use crate::client_log::DroppedMessage;
use crate::shared_state::SharedState;

const TOPIC_BYTES_MAX: usize = 256;

/// The start of a topic, as notes keep it.
pub fn noted_topic(topic: &str) -> &str {
    &topic[..topic.floor_char_boundary(TOPIC_BYTES_MAX)]
}

impl SharedState {
    /// Notes a dropped message. If a `rule` has forbidden it, it is also a refusal. `time` is group time.
    #[doc(hidden)]
    pub fn note_drop(
        &self,
        listener: &str,
        client: RefusedClient,
        why: Dropped,
        topic: &str,
        rule: Option<&str>,
        time: u64,
    ) {
        let topic = noted_topic(topic);
        if let Some(rule) = rule {
            let reason = match why {
                Dropped::TopicRule => ProviderReason::failure("topic rules", format!("on {topic}, {rule}")),
                _ => ProviderReason::failure("roles", format!("it may not publish to {topic}: {rule}")),
            };
            self.logins.report(
                listener,
                client.clone(),
                vec![ProviderReason { result: DROPPED, ..reason }],
                time,
            );
        }
        let event = DroppedMessage { cause: why.label(), topic, rule }.to_event(time);
        self.client_log.add(&client.client_id, event);
        self.logins.dropped(client, why.label(), topic, time);
    }

    /// Counts and notes a message without a connection that a topic rule has refused. `time` is group time.
    #[doc(hidden)]
    pub fn report_rule_refusal(
        &self,
        refusal: &RuleRefusal,
        sender: Sender<'_>,
        address: Option<IpAddr>,
        topic: &str,
        time: u64,
    ) {
        Dropped::TopicRule.add(1);
        topic_rules::count_refusal(&refusal.rule);
        let client = RefusedClient {
            client_id: sender.client_id.unwrap_or_default().to_owned(),
            user: sender.user.map(str::to_owned),
            address: address.unwrap_or(Ipv4Addr::UNSPECIFIED.into()),
        };
        self.note_drop("", client, Dropped::TopicRule, topic, Some(&refusal.to_string()), time);
    }
}
