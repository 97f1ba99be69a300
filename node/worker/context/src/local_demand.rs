//! The demand for names, copies and events, as one worker reads it for each message.

use std::sync::Arc;

use holdfast_node_base::events::{EventKind, EventKinds};
use holdfast_node_base::topic::is_same;
use holdfast_node_channel::demand::{DemandIndex, SharedDemand, TopicDemand};

/// A worker's reference to the demand of its node.
#[derive(Debug, Default)]
pub struct LocalDemand {
    /// `None` until the demand is read.
    version: Option<u64>,
    index: Arc<DemandIndex>,
    events: EventKinds,
    /// The topic that was matched last, and its demand. A fast publisher often repeats its topic.
    last_topic: String,
    last: TopicDemand,
    found: Vec<TopicDemand>,
}

impl LocalDemand {
    /// Reads the demand again if it has changed. `published`: the setting `events.publish`.
    #[inline]
    pub fn update(&mut self, shared: &SharedDemand, published: EventKinds) {
        let version = Some(shared.version());
        if version != self.version {
            (self.version, self.index) = (version, shared.index());
            self.events = self.index.events().or(published);
            self.last_topic.clear();
        }
    }

    /// Whether events of this kind are written.
    #[inline]
    pub fn wants(&self, kind: EventKind) -> bool {
        self.events.contains(kind)
    }

    /// The demand for a topic.
    #[inline]
    pub fn of_topic(&mut self, topic: &str) -> TopicDemand {
        if !self.index.may_match(topic) {
            return TopicDemand::default();
        }
        if !is_same(&self.last_topic, topic) {
            self.match_topic(topic);
        }
        self.last
    }

    #[inline(never)]
    fn match_topic(&mut self, topic: &str) {
        self.last = self.index.of_topic(topic, &mut self.found);
        topic.clone_into(&mut self.last_topic);
    }
}
