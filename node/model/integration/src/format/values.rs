//! Placeholders, and their values for one message.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use holdfast_codec::{Property, RawProperties};
use holdfast_node_base::clock::format_rfc_3339;
use serde::de::{Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::json_payload;
use crate::batch::{Message, TargetContext};

/// A part of a message, by its name in `${...}`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Placeholder {
    Id,
    Topic,
    /// Index of the level: `topic.1` has index 0.
    TopicLevel(usize),
    ClientId,
    User,
    CommonName,
    Qos,
    Retain,
    Timestamp,
    Time,
    ContentType,
    ResponseTopic,
    CorrelationData,
    Payload,
    PayloadBase64,
    /// Names of fields and indexes of arrays, separated by dots.
    PayloadPath(String),
    Property(String),
    Event,
    Integration,
    /// The element of the list of `each`.
    Item,
    ItemPath(String),
    /// Its position, from 0.
    Index,
}

impl Placeholder {
    pub(crate) fn named(name: &str) -> Option<Self> {
        Some(match name {
            "id" => Self::Id,
            "topic" => Self::Topic,
            "client_id" => Self::ClientId,
            "user" => Self::User,
            "cn" => Self::CommonName,
            "qos" => Self::Qos,
            "retain" => Self::Retain,
            "timestamp" => Self::Timestamp,
            "time" => Self::Time,
            "content_type" => Self::ContentType,
            "response_topic" => Self::ResponseTopic,
            "correlation_data" => Self::CorrelationData,
            "payload" => Self::Payload,
            "payload_base64" => Self::PayloadBase64,
            "event" => Self::Event,
            "integration" => Self::Integration,
            _ => match name.split_once('.').filter(|(_, rest)| !rest.is_empty())? {
                ("topic", level) => Self::TopicLevel(level.parse::<usize>().ok()?.checked_sub(1)?),
                ("payload", path) => Self::PayloadPath(path.to_owned()),
                ("property", name) => Self::Property(name.to_owned()),
                _ => return None,
            },
        })
    }

    /// A placeholder that needs the setting `each`.
    pub(crate) fn of_element(name: &str) -> Option<Self> {
        match name {
            "item" => Some(Self::Item),
            "index" => Some(Self::Index),
            _ => name
                .strip_prefix("item.")
                .filter(|path| !path.is_empty())
                .map(|path| Self::ItemPath(path.to_owned())),
        }
    }

    /// Whether it is a name of the publisher. The log has those only on demand.
    pub(crate) fn is_name(&self) -> bool {
        matches!(self, Self::ClientId | Self::User | Self::CommonName)
    }

    /// Whether it is the time at which the log took the message.
    pub(crate) fn is_time(&self) -> bool {
        matches!(self, Self::Timestamp | Self::Time)
    }
}

/// The value of a placeholder.
#[derive(Debug)]
pub(crate) enum Value<'a> {
    Text(Cow<'a, str>),
    Number(u64),
    /// Valid JSON that is no string, as the publisher wrote it.
    Json(&'a str),
}

impl<'a> Value<'a> {
    /// The value of valid JSON. Numbers are not parsed, so they keep all their digits. `None`: a string is not Unicode.
    pub(crate) fn of_json(json: &'a str) -> Option<Self> {
        if json.starts_with('"') {
            serde_json::from_str(json).ok().map(Self::Text)
        } else {
            Some(Self::Json(json))
        }
    }

    pub(crate) fn into_text(self) -> Cow<'a, str> {
        match self {
            Self::Text(text) => text,
            Self::Number(number) => number.to_string().into(),
            Self::Json(json) => json.into(),
        }
    }

    pub(crate) fn write_json(&self, out: &mut Vec<u8>) {
        match self {
            Self::Text(text) => write_json(text, out),
            Self::Number(number) => write_json(number, out),
            Self::Json(json) => out.extend_from_slice(json.as_bytes()),
        }
    }
}

/// Appends a value as JSON.
pub(crate) fn write_json(value: &(impl serde::Serialize + ?Sized), out: &mut Vec<u8>) {
    serde_json::to_writer(out, value).expect("texts, numbers and their collections are JSON");
}

/// The places of paths in one payload, so that it is not parsed again for each element of its list.
#[derive(Default)]
pub(super) struct PathCache(Mutex<BTreeMap<String, Option<Range<usize>>>>);

impl PathCache {
    fn json_at<'a>(&self, payload: &'a [u8], path: &str) -> Option<&'a str> {
        let mut places = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let place = places.entry(path.to_owned()).or_insert_with(|| {
            let json = json_at(payload, path)?;
            let start = json.as_ptr().addr() - payload.as_ptr().addr();
            Some(start..start + json.len())
        });
        std::str::from_utf8(&payload[place.clone()?]).ok()
    }
}

/// An element of a list in the payload.
#[derive(Clone, Copy)]
pub(super) struct Element<'a> {
    pub(super) index: u64,
    pub(super) json: &'a str,
    pub(super) paths: &'a PathCache,
}

/// The values of one message.
pub struct Values<'a> {
    pub(crate) message: &'a Message<'a>,
    pub(crate) context: &'a TargetContext,
    properties: RawProperties<'a>,
    pub(super) element: Option<Element<'a>>,
}

impl<'a> Values<'a> {
    /// The values of one message.
    pub fn new(message: &'a Message<'a>, context: &'a TargetContext) -> Self {
        Self { message, context, properties: RawProperties::new(message.properties), element: None }
    }

    pub(super) fn with_element(&self, element: Element<'a>) -> Self {
        Self { element: Some(element), ..Self::new(self.message, self.context) }
    }

    /// `None`: the message has no such value.
    pub(crate) fn get(&self, placeholder: &Placeholder) -> Option<Value<'_>> {
        let message = self.message;
        let owned = |text: String| Some(Value::Text(text.into()));
        let text = match placeholder {
            Placeholder::Id => return owned(message.id.text(&self.context.cluster)),
            Placeholder::Qos => return Some(Value::Number(message.qos.get().into())),
            Placeholder::Retain => return Some(Value::Json(if message.retain { "true" } else { "false" })),
            Placeholder::Timestamp => return Some(Value::Number(message.timestamp)),
            Placeholder::Time => return owned(format_rfc_3339(message.timestamp)),
            Placeholder::CorrelationData => return owned(BASE64_STANDARD.encode(self.correlation_data()?)),
            Placeholder::PayloadBase64 => return owned(BASE64_STANDARD.encode(message.payload)),
            Placeholder::PayloadPath(path) => return Value::of_json(self.payload_at(path)?),
            Placeholder::Item => return Value::of_json(self.element?.json),
            Placeholder::ItemPath(path) => {
                return Value::of_json(json_at(self.element?.json.as_bytes(), path)?);
            }
            Placeholder::Index => return Some(Value::Number(self.element?.index)),
            Placeholder::Topic => message.topic,
            Placeholder::TopicLevel(index) => message.topic.split('/').nth(*index)?,
            Placeholder::ClientId => message.client_id?,
            Placeholder::User => message.user?,
            Placeholder::CommonName => message.common_name?,
            Placeholder::ContentType => self.properties.iter().find_map(|property| match property {
                Property::ContentType(text) => Some(text),
                _ => None,
            })?,
            Placeholder::ResponseTopic => self.properties.iter().find_map(|property| match property {
                Property::ResponseTopic(text) => Some(text),
                _ => None,
            })?,
            Placeholder::Payload => std::str::from_utf8(message.payload).ok()?,
            Placeholder::Property(name) => self.user_property(name)?,
            // Any client can set the property, but none can publish to these topics.
            Placeholder::Event => {
                self.user_property("event").filter(|_| message.topic.starts_with("$events/"))?
            }
            Placeholder::Integration => &self.context.integration,
        };
        Some(Value::Text(text.into()))
    }

    /// Position and JSON of the element of `each`.
    pub(crate) fn element(&self) -> Option<(u64, &str)> {
        self.element.map(|element| (element.index, element.json))
    }

    /// The value as a text.
    pub(crate) fn text(&self, placeholder: &Placeholder) -> Option<Cow<'_, str>> {
        self.get(placeholder).map(Value::into_text)
    }

    /// The payload, if it is JSON.
    pub(crate) fn json_payload(&self) -> Option<&str> {
        json_payload::whole(self.message.payload)
    }

    pub(crate) fn correlation_data(&self) -> Option<&[u8]> {
        self.properties.iter().find_map(|property| match property {
            Property::CorrelationData(data) => Some(data),
            _ => None,
        })
    }

    /// Names and values, in their order.
    pub(crate) fn user_properties(&self) -> impl Iterator<Item = (&str, &str)> {
        self.properties.iter().filter_map(|property| match property {
            Property::UserProperty(name, value) => Some((name, value)),
            _ => None,
        })
    }

    fn payload_at(&self, path: &str) -> Option<&str> {
        match self.element {
            Some(element) => element.paths.json_at(self.message.payload, path),
            None => json_at(self.message.payload, path),
        }
    }

    fn user_property(&self, name: &str) -> Option<&str> {
        self.user_properties().find(|(own, _)| *own == name).map(|(_, value)| value)
    }
}

/// The part of a JSON payload at a path.
pub(super) fn json_at<'a>(payload: &'a [u8], path: &str) -> Option<&'a str> {
    let mut json = std::str::from_utf8(json_payload::unframed(payload)).ok()?;
    for name in path.split('.') {
        json = if json.trim_start().starts_with('[') {
            json_payload::elements(json, name.parse().ok()?, 1)?.pop()?
        } else {
            let mut reader = serde_json::Deserializer::from_str(json);
            let found = reader.deserialize_map(FieldFinder(name)).ok()??;
            reader.end().ok()?;
            found.get()
        };
    }
    Some(json)
}

/// Finds the last field with this name in an object, without an allocation for the others.
struct FieldFinder<'a>(&'a str);

#[derive(serde::Deserialize)]
struct FieldName<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de> Visitor<'de> for FieldFinder<'_> {
    type Value = Option<&'de RawValue>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some(FieldName(name)) = fields.next_key()? {
            if name == self.0 {
                found = Some(fields.next_value()?);
            } else {
                fields.next_value::<IgnoredAny>()?;
            }
        }
        Ok(found)
    }
}
