//! Topic and properties of a message on the other side of a bridge, and the detection of loops.
//!
//! In 5.0 each bridge adds a User Property `holdfast-path`: `out:CLUSTER` when a message leaves a cluster, and
//! `in:CLUSTER` when it enters one. A message leaves a cluster once, and enters none that it has passed.
//! If the first bridge fetches it from another cluster, `holdfast-origin` names that one.

use holdfast_codec::{Limits, Property, PublishHead, Qos, RawProperties, Version, topic_name_valid};
use holdfast_node_base::message::Record;

use super::settings::BridgeSettings;

const PATH_PROPERTY: &str = "holdfast-path";
const ORIGIN_PROPERTY: &str = "holdfast-origin";
/// The User Property by which a CONNECT asks for the id of a cluster, and a CONNACK gives it.
pub const CLUSTER_PROPERTY: &str = "holdfast-cluster";

/// The value of [`CLUSTER_PROPERTY`].
pub fn cluster_property<'a>(properties: &'a RawProperties<'_>) -> Option<&'a str> {
    properties.iter().find_map(|property| {
        if let Property::UserProperty(CLUSTER_PROPERTY, id) = property { Some(id) } else { None }
    })
}

/// Bridges that one message crosses, at most.
const PATH_MAX: usize = 8;

/// Reason why a message does not cross a bridge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unmapped {
    /// No filter matches its topic.
    #[error("no filter matches its topic")]
    NoFilter,
    /// It has passed this cluster before, or too many bridges.
    #[error("it is in a loop of bridges")]
    Loop,
    /// Its topic is empty or too long after the renaming.
    #[error("its topic is invalid with these prefixes")]
    InvalidTopic,
}

/// Maps messages. A result borrows its buffers.
#[derive(Debug)]
pub struct Mapper<'a> {
    settings: &'a BridgeSettings,
    /// Values of the path for a message that leaves this cluster, and for one that enters it.
    leaves: String,
    enters: String,
    /// Id of the target, if it is a cluster of Holdfast.
    pub target_cluster: Option<String>,
    topic: String,
    properties: Vec<u8>,
}

impl<'a> Mapper<'a> {
    /// A mapper for a bridge of the cluster with this id.
    pub fn new(settings: &'a BridgeSettings, cluster: &str) -> Self {
        let (leaves, enters) = (format!("out:{cluster}"), format!("in:{cluster}"));
        Self { settings, leaves, enters, target_cluster: None, topic: String::new(), properties: Vec::new() }
    }

    /// The PUBLISH for the target, without Packet Identifier and before the limits of the target apply.
    ///
    /// # Errors
    /// [`Unmapped`] if the message is not sent.
    pub fn outgoing(&mut self, record: &Record<'_>) -> Result<PublishHead<'_>, Unmapped> {
        let mapping = self.settings.outgoing_mapping(record.topic).ok_or(Unmapped::NoFilter)?;
        mapping.rename(record.topic, &mut self.topic);
        self.extend_path(record.properties, false)?;
        self.head(
            record.qos.min(mapping.qos_max),
            record.retain && self.settings.options.sends_retain,
            record.expiry,
        )
    }

    /// The local PUBLISH for one of the target. It keeps its QoS: the subscription has limited that.
    ///
    /// # Errors
    /// [`Unmapped`] if the message is dropped.
    pub fn incoming(&mut self, head: &PublishHead<'_>) -> Result<PublishHead<'_>, Unmapped> {
        let mapping = self.settings.incoming.iter().find(|mapping| mapping.matches(head.topic));
        mapping.ok_or(Unmapped::NoFilter)?.rename(head.topic, &mut self.topic);
        self.extend_path(head.forward, true)?;
        Ok(PublishHead { packet_id: head.packet_id, ..self.head(head.qos, head.retain, head.expiry)? })
    }

    fn extend_path(&mut self, properties: &[u8], is_incoming: bool) -> Result<(), Unmapped> {
        let mut bridges = 0;
        for property in RawProperties::new(properties).iter() {
            if is_incoming
                && matches!(property, Property::UserProperty(ORIGIN_PROPERTY, id) if self.enters.strip_prefix("in:") == Some(id))
            {
                return Err(Unmapped::Loop);
            }
            if let Property::UserProperty(PATH_PROPERTY, value) = property {
                bridges += 1;
                if bridges >= PATH_MAX || value == self.leaves || is_incoming && value == self.enters {
                    return Err(Unmapped::Loop);
                }
            }
        }
        if self.settings.version == Version::V5 {
            properties.clone_into(&mut self.properties);
            let own = if is_incoming { &self.enters } else { &self.leaves };
            Property::UserProperty(PATH_PROPERTY, own).encode(&mut self.properties);
            if is_incoming
                && bridges == 0
                && let Some(id) = &self.target_cluster
            {
                Property::UserProperty(ORIGIN_PROPERTY, id).encode(&mut self.properties);
            }
        }
        Ok(())
    }

    fn head(&self, qos: Qos, retain: bool, expiry: Option<u32>) -> Result<PublishHead<'_>, Unmapped> {
        if !topic_name_valid(&self.topic, &Limits::WIDEST) {
            return Err(Unmapped::InvalidTopic);
        }
        let retain = retain && self.settings.keeps_retain;
        Ok(PublishHead { retain, expiry, forward: &self.properties, ..plain_head(&self.topic, qos) })
    }
}

/// A PUBLISH without flags, properties and Packet Identifier.
pub fn plain_head(topic: &str, qos: Qos) -> PublishHead<'_> {
    PublishHead {
        dup: false,
        qos,
        retain: false,
        packet_id: None,
        topic,
        alias: None,
        expiry: None,
        subscription_ids: &[],
        forward: &[],
    }
}
