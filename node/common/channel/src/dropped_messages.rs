//! Tells operators of a dropped message: among the refusals, among the drops and on the page of its client.

use std::net::{IpAddr, Ipv4Addr};

use holdfast_node_access::RefusalCause;
use holdfast_node_access::logins::{DROPPED, ProviderReason, RefusedClient};
use holdfast_node_base::metrics::Dropped;
use holdfast_node_ingress::Rejected;
use holdfast_node_integration::topic_rules::Sender;

use crate::client_log::DroppedMessage;
use crate::shared_state::SharedState;

const TOPIC_BYTES_MAX: usize = 256;

/// The start of a topic, as notes keep it.
pub fn noted_topic(topic: &str) -> &str {
    &topic[..topic.floor_char_boundary(TOPIC_BYTES_MAX)]
}

impl SharedState {
    /// Notes a dropped message. If a `rule` has forbidden it, it is also a refusal. `time` is group time.
    pub fn note_drop(
        &self,
        listener: &str,
        client: RefusedClient,
        why: Dropped,
        topic: &str,
        rule: Option<(RefusalCause, &str)>,
        time: u64,
    ) {
        let topic = noted_topic(topic);
        let event = DroppedMessage { cause: why.label(), topic, rule: rule.as_ref().map(|(_, text)| *text) }
            .to_event(time);
        if let Some((cause, rule)) = rule {
            let reason = match why {
                Dropped::TopicRule => {
                    ProviderReason::failure("topic rules", cause, format!("on {topic}, {rule}"))
                }
                _ => {
                    ProviderReason::failure("roles", cause, format!("it may not publish to {topic}: {rule}"))
                }
            };
            self.logins.report(
                listener,
                client.clone(),
                vec![ProviderReason { result: DROPPED, ..reason }],
                time,
            );
        }
        self.client_log.add(&client.client_id, event);
        self.logins.dropped(client, why.label(), topic, time);
    }

    /// Counts and notes a message without a connection that is not admitted. `time` is group time.
    pub fn report_rejection(
        &self,
        rejected: &Rejected,
        sender: Sender<'_>,
        address: Option<IpAddr>,
        topic: &str,
        time: u64,
    ) {
        rejected.dropped().add(1);
        if let Rejected::Rule(refusal) = rejected {
            self.topic_rules.count_refusal(refusal, time);
        }
        let client = RefusedClient {
            client_id: sender.client_id.unwrap_or_default().to_owned(),
            user: sender.user.map(str::to_owned),
            address: address.unwrap_or(Ipv4Addr::UNSPECIFIED.into()),
        };
        let cause = rejected.cause(noted_topic(topic));
        self.note_drop("", client, rejected.dropped(), topic, Some((cause, &rejected.to_string())), time);
    }
}
