//! The User Properties that only the broker may set.

use holdfast_codec::{Property, RawProperties};
use holdfast_node_base::characters::has_disallowed;
use holdfast_node_base::clock::format_rfc_3339;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The publisher of a message.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sender<'a> {
    /// Its Client Identifier.
    pub client_id: Option<&'a str>,
    /// Its user name, only if a provider has authenticated it.
    pub user: Option<&'a str>,
    /// The Common Name of its certificate.
    pub common_name: Option<&'a str>,
}

/// A User Property that a topic rule adds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum AddedProperty {
    /// `holdfast-user`.
    User,
    /// `holdfast-client-id`.
    ClientId,
    /// `holdfast-time`.
    Time,
}

impl AddedProperty {
    const ALL: [Self; 3] = [Self::User, Self::ClientId, Self::Time];

    fn name(self) -> &'static str {
        match self {
            Self::User => "holdfast-user",
            Self::ClientId => "holdfast-client-id",
            Self::Time => "holdfast-time",
        }
    }
}

/// Receivers turn properties into HTTP headers or variables, where case, outer spaces and the kind of separator are lost.
fn is_reserved(property: &Property<'_>) -> bool {
    let Property::UserProperty(name, _) = property else { return false };
    let name = name.trim();
    let fold = |byte: u8| if byte.is_ascii_alphanumeric() { byte.to_ascii_lowercase() } else { b'-' };
    AddedProperty::ALL.iter().any(|added| name.bytes().map(fold).eq(added.name().bytes()))
}

/// The encoded properties of one message at a time.
#[derive(Debug, Default)]
pub(super) struct PropertyBuffer {
    pub(super) bytes: Vec<u8>,
    /// The date that `time` shows, ms since 1970. All messages of a turn have the same one.
    date: Option<u64>,
    time: String,
}

impl PropertyBuffer {
    /// Begins with the properties of a publisher, except those that only the broker may set.
    pub(super) fn copy_unreserved(&mut self, properties: &[u8]) {
        self.bytes.clear();
        if properties.is_empty() {
            return;
        }
        for property in RawProperties::new(properties).iter().filter(|property| !is_reserved(property)) {
            property.encode(&mut self.bytes);
        }
    }

    /// Appends a property, if the sender has a value for it.
    pub(super) fn add(&mut self, property: AddedProperty, sender: Sender<'_>, date: u64) {
        let value = match property {
            AddedProperty::User => sender.user.filter(|name| is_deliverable(name)),
            AddedProperty::ClientId => sender.client_id.filter(|name| is_deliverable(name)),
            AddedProperty::Time => {
                if self.date.replace(date) != Some(date) {
                    self.time = format_rfc_3339(date);
                }
                Some(self.time.as_str())
            }
        };
        if let Some(value) = value {
            Property::UserProperty(property.name(), value).encode(&mut self.bytes);
        }
    }
}

/// Subscribers may disconnect at a control character (MQTT 5.0, 1.5.4), and an escaped name could be somebody else's.
fn is_deliverable(name: &str) -> bool {
    name.len() <= usize::from(u16::MAX) && !has_disallowed(name)
}
