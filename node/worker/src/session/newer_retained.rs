//! Retained messages that overtake a page of older ones, which is under way from another node.

use std::collections::BTreeMap;

use holdfast_node_base::message::Record;
use holdfast_node_base::topic::matches_filter;
use holdfast_node_channel::RetainedHit;

/// Topics that are remembered. With more the page is requested again.
const TOPICS_MAX: usize = 16_384;

/// The offset of the newest retained message that a session got for each topic.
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
    pub fn remove_older(self, mut hits: Vec<RetainedHit>) -> Option<Vec<RetainedHit>> {
        let newest = |hit: &RetainedHit| self.0.get(Record::decode(&hit.record)?.0.topic).copied();
        hits.retain(|hit| self.0.is_empty() || newest(hit) <= Some(hit.offset));
        (self.0.len() < TOPICS_MAX || hits.is_empty()).then_some(hits)
    }
}
