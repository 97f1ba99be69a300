//! A lifecycle event as a message: JSON at QoS 1 on the topic of its client. docs/reference/events.md describes the fields.

use holdfast_codec::{Property, Qos};
use holdfast_node_api::answer::Time;
use holdfast_node_base::events::{EVENT_PROPERTY, EventKind, event_topic};
use holdfast_node_base::message::{ExtensionFields, Record};
use holdfast_node_base::routing::Routing;
use serde::Serialize;

/// A lifecycle event. An event that sums up others has no client.
#[derive(Debug, Serialize)]
pub struct EventMessage<'a, T> {
    /// Kind of the event.
    pub event: EventKind,
    /// Client Identifier.
    pub client_id: Option<&'a str>,
    /// User name of the client.
    pub user: Option<&'a str>,
    /// Address of the client.
    pub address: Option<&'a str>,
    /// Number of the client's node.
    pub node: u64,
    /// Time of the event.
    pub time: Time,
    /// Owner epoch of the connection; `None`: it has no session.
    pub epoch: Option<u64>,
    /// The fields of this kind.
    #[serde(flatten)]
    pub details: T,
}

impl<T: Serialize> EventMessage<'_, T> {
    /// Passes the record of the event to `write`.
    pub fn write(&self, write: impl FnOnce(Record<'_>)) {
        let mut payload = Vec::with_capacity(256);
        serde_json::to_writer(&mut payload, self).expect("the details are a map with texts as keys");
        let topic = event_topic(self.client_id.unwrap_or_default());
        let (mut properties, mut block) = (Vec::with_capacity(64), Vec::with_capacity(64));
        Property::ContentType("application/json").encode(&mut properties);
        Property::UserProperty(EVENT_PROPERTY, self.event.name()).encode(&mut properties);
        // A client without a session has only claimed its user name.
        let user = self.user.filter(|_| self.epoch.is_some());
        let names = ExtensionFields { client_id: self.client_id, user, ..ExtensionFields::default() };
        write(Record {
            order: Default::default(),
            qos: Qos::AtLeastOnce,
            retain: false,
            slot: Routing::slot(&topic),
            // The broker publishes it: No Local does not apply.
            publisher: 0,
            epoch: 0,
            expiry: None,
            token: None,
            extension: names.encode(&mut block),
            topic: &topic,
            properties: &properties,
            payload: &payload,
        });
    }
}
