//! Messages that overtake older retained ones, when a partition does not answer.

use std::collections::BTreeMap;

use holdfast_node_base::message::Record;
use holdfast_node_base::topic::matches_filter;
use holdfast_node_channel::RetainedHit;

/// Topics that are remembered. With more the page is requested again.
const TOPICS_MAX: usize = 16_384;

/// The offset of the newest message that a session got for each topic.
#[derive(Debug, Default)]
pub struct NewerRetained(BTreeMap<Box<str>, u64>);

impl NewerRetained {
    /// Notes a message, if the page for `filter` may contain its topic.
    pub fn add(&mut self, filter: &str, topic: &str, offset: u64) {
        if self.0.len() < TOPICS_MAX && matches_filter(filter, topic) {
            self.0.insert(topic.into(), offset);
        }
    }

    /// Removes the messages of a page that must not follow the newer ones [MQTT-4.6.0-5]. `None`: they are not known.
    /// The topics stay for later pages, unless they are too many.
    pub fn remove_older(&mut self, mut hits: Vec<RetainedHit>) -> Option<Vec<RetainedHit>> {
        let newest = |hit: &RetainedHit| self.0.get(Record::decode(&hit.record)?.0.topic).copied();
        hits.retain(|hit| self.0.is_empty() || newest(hit) <= Some(hit.offset));
        let is_complete = self.0.len() < TOPICS_MAX;
        if !is_complete {
            self.0.clear();
        }
        (is_complete || hits.is_empty()).then_some(hits)
    }
}
