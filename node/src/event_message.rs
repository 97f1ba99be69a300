//! A lifecycle event as a message: JSON at QoS 1 on the topic of its client. docs/events.md describes the fields.

use holdfast_codec::{Property, Qos};
use serde::Serialize;

use crate::admin::Time;
use crate::events::{EVENT_PROPERTY, EventKind, event_topic};
use crate::message::{ExtensionFields, Record};
use crate::routing::Routing;

/// A lifecycle event. An event that sums up others has no client.
#[derive(Debug, Serialize)]
pub(crate) struct EventMessage<'a, T> {
    pub(crate) event: EventKind,
    pub(crate) client_id: Option<&'a str>,
    pub(crate) user: Option<&'a str>,
    pub(crate) address: Option<&'a str>,
    pub(crate) node: u64,
    pub(crate) time: Time,
    /// Owner epoch of the connection; `None`: it has no session.
    pub(crate) epoch: Option<u64>,
    /// The fields of this kind.
    #[serde(flatten)]
    pub(crate) details: T,
}

impl<T: Serialize> EventMessage<'_, T> {
    /// Passes the record of the event to `write`.
    pub(crate) fn write(&self, write: impl FnOnce(Record<'_>)) {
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
