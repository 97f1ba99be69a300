//! The parts of a message that an expression names.

use std::collections::BTreeSet;
use std::rc::Rc;

use holdfast_codec::{Property, RawProperties};

use super::budget::Budget;
use super::error::{Evaluated, EvaluationError};
use super::value::{Owned, Shared, Value};
use super::{functions, json};
use crate::batch::Message;
use crate::format::json_payload;

pub(super) const NAMES: [&str; 11] = [
    "topic",
    "levels",
    "client_id",
    "user",
    "cn",
    "qos",
    "retain",
    "timestamp",
    "property",
    "payload",
    "payload_text",
];

/// The variables of one message. Each is made at its first use.
pub(super) struct Variables<'a> {
    pub(super) message: Message<'a>,
    values: [Option<Value<'a>>; NAMES.len()],
    /// Why `payload` is a string or bytes.
    json_fault: Option<String>,
}

impl<'a> Variables<'a> {
    pub(super) fn new(message: Message<'a>) -> Self {
        Self { message, values: Default::default(), json_fault: None }
    }

    /// `None`: it is no variable.
    pub(super) fn get(&mut self, name: &str, budget: &mut Budget) -> Evaluated<Option<Value<'a>>> {
        let Some(at) = NAMES.iter().position(|known| *known == name) else { return Ok(None) };
        if self.values[at].is_none() {
            self.values[at] = Some(self.make(name, budget)?);
        }
        Ok(self.values[at].clone())
    }

    fn make(&mut self, name: &str, budget: &mut Budget) -> Evaluated<Value<'a>> {
        let message = self.message;
        Ok(match name {
            "topic" => Value::text(message.topic),
            "levels" => functions::split(&Shared::Borrowed(message.topic), "/", budget)?,
            "client_id" => Value::text(message.client_id.unwrap_or_default()),
            "user" => Value::text(message.user.unwrap_or_default()),
            "cn" => Value::text(message.common_name.unwrap_or_default()),
            "qos" => Value::int(message.qos.get().into()),
            "retain" => Value::Bool(message.retain),
            "timestamp" => Value::int(message.timestamp.cast_signed()),
            "property" => user_properties(message.properties, budget)?,
            "payload" => self.payload(budget)?,
            _ => Value::computed_text(String::from_utf8_lossy(message.payload), budget)?,
        })
    }

    /// The payload as JSON, or else as a string, or else as bytes.
    fn payload(&mut self, budget: &mut Budget) -> Evaluated<Value<'a>> {
        let payload = self.message.payload;
        match json_payload::checked(json_payload::unframed(payload)) {
            Ok(text) => json::read(text, budget),
            Err(fault) => {
                self.json_fault = Some(fault);
                Ok(str::from_utf8(payload).map_or(Value::Bytes(Shared::Borrowed(payload)), Value::text))
            }
        }
    }

    /// The error for an operator. A string in the place of another type is mostly a payload that was meant to be JSON.
    pub(super) fn explain(&self, error: EvaluationError) -> EvaluationError {
        match (&error, &self.json_fault) {
            (EvaluationError::Types { types, .. }, Some(fault))
                if types.contains("string") || types.contains("bytes") =>
            {
                EvaluationError::NotJson(fault.clone())
            }
            _ => error,
        }
    }
}

/// The first value of each name.
fn user_properties<'a>(properties: &'a [u8], budget: &mut Budget) -> Evaluated<Value<'a>> {
    let mut names = BTreeSet::new();
    let mut entries = Owned::empty(budget)?;
    let all = RawProperties::new(properties);
    for property in all.iter() {
        if let Property::UserProperty(name, value) = property
            && names.insert(name)
        {
            let entry = (
                Value::computed_text(name.to_owned(), budget)?,
                Value::computed_text(value.to_owned(), budget)?,
            );
            entries.push(entry, budget)?;
        }
    }
    Ok(Value::Map(Rc::new(entries)))
}
