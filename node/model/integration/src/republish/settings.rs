//! The settings of the kind `republish`, and the outputs that they give for a message.

use std::borrow::Cow;

use holdfast_codec::Qos;
use holdfast_node_base::message::{Extension, Order, Record};
use serde::Deserialize;

use super::chain::output_properties;
use super::topic::{self, TopicTemplate};
use super::value::{Payloads, ValueExpression};
use crate::expression::Expression;
use crate::failure::{Failure, InvalidSetting};
use crate::format::elements::Elements;
use crate::format::values::{Placeholder, Values};

/// The fields of the kind, as an operator writes them.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RepublishDocument {
    publish: PublishDocument,
    each: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table for `publish`")]
struct PublishDocument {
    topic: String,
    value: Option<String>,
    qos: Option<u8>,
    #[serde(default)]
    retain: bool,
}

impl RepublishDocument {
    pub(crate) fn check(self) -> Result<RepublishSettings, InvalidSetting> {
        let PublishDocument { topic, value, qos, retain } = self.publish;
        let elements = Elements::parse(self.each.as_deref())?;
        Ok(RepublishSettings {
            topic: TopicTemplate::parse(&topic, &elements)?,
            value: value.map(|source| ValueExpression::parse(&source, self.each.is_some())).transpose()?,
            qos: Qos::from_u8(qos.unwrap_or(1))
                .ok_or_else(|| InvalidSetting::new("publish.qos", "expected 0, 1 or 2"))?,
            retain,
            elements,
        })
    }
}

/// The checked fields.
#[derive(Debug)]
pub struct RepublishSettings {
    topic: TopicTemplate,
    /// `None`: the payload or the element stays as it is.
    value: Option<ValueExpression>,
    qos: Qos,
    retain: bool,
    elements: Elements,
}

impl RepublishSettings {
    /// Checks the topic against the filters that the integration reads.
    pub(crate) fn check_sources(&self, filters: &[&str], has_role: bool) -> Result<(), InvalidSetting> {
        for source in filters {
            if let Some(fed) = filters.iter().find(|filter| self.topic.can_feed(source, filter)) {
                let reason = format!(
                    "the integration would feed itself, because its filter {fed:?} can match this topic"
                );
                return Err(InvalidSetting::new(topic::FIELD, reason));
            }
            if !has_role && self.topic.has_open_root(source) {
                let reason = "publishers could choose any topic: limit it with a `role`, or begin it with a fixed level";
                return Err(InvalidSetting::new(topic::FIELD, reason));
            }
        }
        Ok(())
    }

    pub(crate) fn needs_names(&self) -> bool {
        self.topic.needs_names() || self.expression().is_some_and(Expression::needs_names)
    }

    pub(crate) fn expression(&self) -> Option<&Expression> {
        self.value.as_ref().map(|value| &value.0)
    }

    /// Whether an output has the payload of its source.
    pub fn keeps_payload(&self) -> bool {
        self.value.is_none() && self.elements == Elements::Message
    }

    /// Calls `take` with each output of `source`, whose values are given. Slot and publisher are left to the caller.
    ///
    /// # Errors
    /// The first [`Failure`], also of `take`. The caller discards the outputs before it.
    pub fn for_each_output(
        &self,
        source: &Record<'_>,
        values: &Values<'_>,
        mut take: impl FnMut(Record<'_>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let keeps_payload = self.keeps_payload();
        let properties = output_properties(source, &values.context.integration, keeps_payload)?;
        let mut bytes = 0;
        let mut render = |mut payloads: Option<Payloads<'_>>| {
            self.elements.for_each(values, |values| {
                let topic = self.topic.render(values)?;
                let payload: Cow<'_, [u8]> = match &mut payloads {
                    Some(payload_of) => payload_of(values.element())?.into(),
                    None if keeps_payload => source.payload.into(),
                    None => element_bytes(values)?.into(),
                };
                take(Record {
                    qos: self.qos,
                    retain: self.retain,
                    slot: 0,
                    publisher: 0,
                    // With an owner epoch, a node that has lost the session would leave the record out and still report success.
                    epoch: 0,
                    // In the last second of its source 0 is left, which would never expire.
                    expiry: source.expiry.map(|seconds| seconds.max(1)),
                    token: None,
                    order: Order::default(),
                    extension: Extension::default(),
                    topic: &topic,
                    properties: &properties,
                    payload: &payload,
                })?;
                bytes += topic.len() + properties.len() + payload.len();
                Ok(bytes)
            })
        };
        match &self.value {
            Some(value) => value.with_payloads(values.message, |payloads| render(Some(payloads))),
            None => render(None),
        }
    }
}

fn element_bytes(values: &Values<'_>) -> Result<Vec<u8>, Failure> {
    let text =
        values.text(&Placeholder::Item).ok_or_else(|| Failure::refused("an element is not valid Unicode"))?;
    Ok(text.into_owned().into_bytes())
}
