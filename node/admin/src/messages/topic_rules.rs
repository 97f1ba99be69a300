//! Topic rules for the messages of the API, and in a trace.

use holdfast_node_api::answer::Time;
use holdfast_node_api::format::listed;
use holdfast_node_base::cluster_time;
use holdfast_node_base::metrics::Dropped;
use holdfast_node_channel::dropped_messages::noted_topic;
use holdfast_node_channel::query::PublishedMessage;
use holdfast_node_integration::topic_rules::Sender;
use serde::Deserialize;

use crate::auth::requester::Requester;
use crate::context::nodes::NodeQuestion;
use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// An item of the answer to [`NodeQuestion::Drops`].
#[derive(Deserialize)]
struct RefusedMessage {
    client_id: String,
    topic: String,
    last: Time,
}

/// The user name that topic rules see. An administrator is not the MQTT user of the same name.
pub(super) fn sender_name(requester: &Requester) -> Option<String> {
    let name = &requester.author.name;
    (!name.is_empty()).then(|| format!("$api/{name}"))
}

impl ApiState {
    /// Applies the rules to a message of the API.
    ///
    /// # Errors
    /// [`Problem`] with status 400 if a rule refuses it, and with 503 if the broker does not answer.
    pub(crate) async fn apply_topic_rules(
        &self,
        requester: &Requester,
        message: &mut PublishedMessage,
    ) -> Result<(), Problem> {
        let shared = self.shared().await?;
        let author = &requester.author;
        let user = sender_name(requester);
        let sender = Sender { user: user.as_deref(), ..Sender::default() };
        let mut rules = shared.topic_rules.applier();
        let record = rules.apply(message.record(0), sender, cluster_time::date()).map_err(|refusal| {
            let address = author.address.parse().ok();
            shared.report_rule_refusal(&refusal, sender, address, &message.topic, cluster_time::group_time());
            Problem::bad_request(refusal.to_string()).with_code("topic_rule")
        })?;
        (message.expiry, message.properties) = (record.expiry, record.properties.to_vec());
        Ok(())
    }

    /// Sentences to append to a trace: the rules for a topic, and the last noted refusal on it up to a time.
    pub(super) async fn describe_topic_rules(&self, topic: &str, until: u64) -> Result<String, Problem> {
        let names = self.shared().await?.topic_rules.get().names_for(topic);
        if names.is_empty() {
            return Ok(String::new());
        }
        let question = NodeQuestion::Drops(Dropped::TopicRule.label().to_owned());
        let answers = self.ask_nodes::<Vec<RefusedMessage>>(&question).await?.answers;
        let refused = answers
            .into_iter()
            .flat_map(|(_, messages)| messages)
            .filter(|message| message.topic == noted_topic(topic) && message.last.0 <= until)
            .max_by_key(|message| message.last);
        let refusal = refused.map_or_else(String::new, |RefusedMessage { client_id, last, .. }| {
            let publisher = if client_id.is_empty() { "the API" } else { &client_id };
            format!(" A rule refused a message of {publisher} at {last}; the refusals say why.")
        });
        Ok(format!(" Topic rules for this topic: {}.{refusal}", listed(&names)))
    }
}
