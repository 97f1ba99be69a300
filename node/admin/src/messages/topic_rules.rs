//! Topic rules for the messages of the API, and in a trace.

use holdfast_node_api::format::listed;
use holdfast_node_base::metrics::Dropped;
use holdfast_node_channel::dropped_messages::noted_topic;

use crate::auth::requester::Requester;
use crate::context::answers::DroppedFor;
use crate::context::nodes::NodeQuestion;
use crate::context::state::ApiState;
use crate::http::problem::Problem;

/// The user name that topic rules see. An administrator is not the MQTT user of the same name.
pub(super) fn sender_name(requester: &Requester) -> Option<String> {
    let name = &requester.author.name;
    (!name.is_empty()).then(|| format!("$api/{name}"))
}

impl ApiState {
    /// Sentences to append to a trace: the rules for a topic, and the last noted refusal on it up to a time.
    pub(super) async fn describe_topic_rules(&self, topic: &str, until: u64) -> Result<String, Problem> {
        let names = self.shared().await?.topic_rules.get().names_for(topic);
        if names.is_empty() {
            return Ok(String::new());
        }
        let cause = Dropped::TopicRule.label().to_owned();
        let answers = self.ask_nodes(NodeQuestion::Drops, cause).await?.answers;
        let refused = answers
            .into_iter()
            .flat_map(|(_, messages)| messages)
            .filter(|message| message.topic == noted_topic(topic) && message.last.0 <= until)
            .max_by_key(|message| message.last);
        let refusal = refused.map_or_else(String::new, |DroppedFor { client_id, last, .. }| {
            let publisher = if client_id.is_empty() { "the API" } else { &client_id };
            format!(" A rule refused a message of {publisher} at {last}; the refusals say why.")
        });
        Ok(format!(" Topic rules for this topic: {}.{refusal}", listed(&names)))
    }
}
