//! A result as the payload of a message.

use super::collections::{Collections, Members};
use super::error::{Evaluated, EvaluationError};
use super::value::{Owned, Value};
use crate::format::values::write_json;

const NOT_JSON: EvaluationError =
    EvaluationError::Value("its result has a value that JSON lacks, such as infinity or bytes");

/// A string or bytes as they are, and any other value as JSON.
pub(super) fn payload(value: &Value<'_>, collections: &mut Collections) -> Evaluated<Vec<u8>> {
    let mut writer = Writer { out: Owned::empty(&mut collections.budget)?, collections };
    match value {
        Value::Text(text) => writer.put(text.as_bytes())?,
        Value::Type(name) => writer.put(name.as_bytes())?,
        Value::Bytes(bytes) => writer.put(bytes)?,
        other => writer.write(other)?,
    }
    Ok(writer.out.content)
}

struct Writer<'a> {
    out: Owned<Vec<u8>>,
    collections: &'a mut Collections,
}

impl Writer<'_> {
    fn put(&mut self, bytes: &[u8]) -> Evaluated<()> {
        self.out.grow(bytes.len(), &mut self.collections.budget)?.extend_from_slice(bytes);
        Ok(())
    }

    fn write_string(&mut self, text: &str) -> Evaluated<()> {
        let escaped_bytes = |byte: u8| match byte {
            b'"' | b'\\' | b'\n' | b'\r' | b'\t' => 2,
            ..b' ' => 6,
            _ => 1,
        };
        let bytes = 2 + text.bytes().map(escaped_bytes).sum::<usize>();
        write_json(text, self.out.grow(bytes, &mut self.collections.budget)?);
        Ok(())
    }

    fn write(&mut self, value: &Value<'_>) -> Evaluated<()> {
        match value {
            Value::Null => self.put(b"null"),
            Value::Bool(truth) => self.put(if *truth { b"true" } else { b"false" }),
            Value::Number(number) => self.put(number.json().ok_or(NOT_JSON)?.as_bytes()),
            Value::Text(text) => self.write_string(text),
            Value::Type(name) => self.write_string(name),
            _ => {
                let members = self.collections.members(value)?.ok_or(NOT_JSON)?;
                if value.is_map() { self.write_object(&members) } else { self.write_array(&members) }
            }
        }
    }

    fn write_array(&mut self, members: &Members<'_>) -> Evaluated<()> {
        self.put(b"[")?;
        for at in 0..members.len() {
            self.put(if at == 0 { b"" } else { b"," })?;
            let element = members.item(at, &mut self.collections.budget)?;
            self.write(&element)?;
        }
        self.put(b"]")
    }

    /// Keys are in the order of their texts, as those of JSON are in its index.
    fn write_object(&mut self, members: &Members<'_>) -> Evaluated<()> {
        let mut order = Vec::new();
        if let Members::Map(map) = members {
            order.extend(0..members.len());
            order.sort_by_cached_key(|at| key_text(&map.content[*at].0));
        }
        self.put(b"{")?;
        for place in 0..members.len() {
            let at = order.get(place).copied().unwrap_or(place);
            self.put(if place == 0 { b"" } else { b"," })?;
            let key = members.item(at, &mut self.collections.budget)?;
            self.write_string(&key_text(&key))?;
            self.put(b":")?;
            let value = members.value(at, &mut self.collections.budget)?;
            self.write(&value)?;
        }
        self.put(b"}")
    }
}

/// A key is a string, an integer or a bool.
fn key_text(key: &Value<'_>) -> String {
    match key {
        Value::Text(text) => (**text).to_owned(),
        Value::Number(number) => number.text(),
        other => matches!(other, Value::Bool(true)).to_string(),
    }
}
