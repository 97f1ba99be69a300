//! The statistics of `$SYS` on their way to the target. They are in no log, so they go at QoS 0, and only while connected.

use foldhash::HashMap;
use holdfast_codec::{encode_publish, publish_len};
use holdfast_node_access::Action;
use holdfast_node_base::cluster_time::group_time;
use holdfast_node_base::logged_message::LoggedMessage;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::sys_topics::Value;
use holdfast_node_integration::assignment::Assignment;
use holdfast_node_integration::bridge::mapping::Mapper;
use holdfast_node_integration::bridge::settings::BridgeSettings;
use holdfast_node_integration::logged::meets_condition;

use super::connection::TargetLimits;
use super::effects::Effects;

/// The statistics of one connection.
pub(super) struct Statistics<'a> {
    assignment: &'a Assignment,
    settings: &'a BridgeSettings,
    limits: TargetLimits,
    /// The last value that was sent, by local topic.
    sent: HashMap<String, String>,
}

impl<'a> Statistics<'a> {
    pub(super) fn new(
        assignment: &'a Assignment,
        settings: &'a BridgeSettings,
        limits: TargetLimits,
    ) -> Self {
        Self { assignment, settings, limits, sent: HashMap::default() }
    }

    /// Sends the values that have changed, as mosquitto does.
    pub(super) fn send(&mut self, values: &[Value], effects: &mut Effects) {
        let version = self.settings.version;
        let mut mapper = Mapper::new(self.settings, &self.assignment.cluster);
        let rights = self.assignment.role.as_ref().map(|role| role.context());
        for value in values {
            let Ok(mut head) = mapper.outgoing(&value.record()) else { continue };
            head.retain &= self.limits.retain_available;
            let is_allowed =
                rights.as_ref().is_none_or(|rights| rights.decide(Action::Subscribe, &value.topic));
            let fits = publish_len(version, &head, value.text.len()) <= self.limits.packet_max;
            let is_changed = self.sent.get(&value.topic) != Some(&value.text);
            if is_allowed && fits && is_changed && self.is_wanted(value) {
                encode_publish(&mut effects.to_target, version, head, value.text.as_bytes());
                effects.delivered += 1;
                self.sent.insert(value.topic.clone(), value.text.clone());
            }
        }
    }

    fn is_wanted(&self, value: &Value) -> bool {
        let settings = &self.assignment.settings;
        let mut record = Vec::new();
        value.record().encode(&mut record);
        let message = LoggedMessage {
            partition: Partition::new(0),
            offset: 0,
            stamp: group_time(),
            record: record.into(),
        };
        settings.forwards_qos0 && meets_condition(settings, &message) == Ok(true)
    }
}
