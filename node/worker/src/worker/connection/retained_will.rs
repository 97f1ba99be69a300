//! What a connection keeps so that the partition of its retained will can tell whether that is late.

use holdfast_node_base::message::WillTag;
use holdfast_node_base::routing::Routing;
use holdfast_node_state::session::record::Will;

/// The retained will of a connection.
#[derive(Debug)]
pub(crate) struct RetainedWill {
    /// Slot of its topic.
    pub(crate) slot: u16,
    pub(crate) tag: WillTag,
    /// Group time of the client's last bytes, ms.
    pub(crate) heard_at: u64,
}

impl RetainedWill {
    /// `None`: the will is not retained. `now` is group time in milliseconds.
    pub(crate) fn new(will: &Will, route: Routing, now: u64) -> Option<Box<Self>> {
        let heard_at = will.connected_at.unwrap_or(now);
        will.retain.then(|| Box::new(Self { slot: route.topic_slot(&will.topic), tag: will.tag(), heard_at }))
    }
}
