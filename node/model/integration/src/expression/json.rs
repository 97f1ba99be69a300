//! Finds the parts of JSON that is known to be valid, without building a tree of it.
//!
//! A part is the text from its first byte to the end of the document, so nothing is read to find its end.

use std::borrow::Cow;

use super::budget::Budget;
use super::error::Evaluated;
use super::number::Number;
use super::value::Value;

/// Work to make a value, beside its bytes.
const VALUE_WORK: usize = 4;

/// The value at the start of a text.
pub(super) fn read<'a>(json: &'a str, budget: &mut Budget) -> Evaluated<Value<'a>> {
    let (value, bytes) = match json.as_bytes()[0] {
        b'n' => (Value::Null, 0),
        b't' => (Value::Bool(true), 0),
        b'f' => (Value::Bool(false), 0),
        b'[' => (Value::Array(json), 0),
        b'{' => (Value::Object(json), 0),
        b'"' => {
            let text = string(json);
            let bytes = text.len();
            (Value::computed_text(text, budget)?, bytes)
        }
        _ => {
            let end = value_end(json.as_bytes(), 0);
            (Value::Number(Number::Json(&json[..end])), end)
        }
    };
    budget.spend(VALUE_WORK + bytes)?;
    Ok(value)
}

/// The string at the start of a text.
pub(super) fn string(json: &str) -> Cow<'_, str> {
    let quoted = &json[..string_end(json.as_bytes(), 0)];
    if quoted.contains('\\') {
        serde_json::from_str::<String>(quoted).unwrap_or_default().into()
    } else {
        quoted[1..quoted.len() - 1].into()
    }
}

/// The value behind the key at the start of a text.
pub(super) fn behind_key(json: &str) -> &str {
    let bytes = json.as_bytes();
    let colon = after_spaces(bytes, string_end(bytes, 0));
    &json[after_spaces(bytes, colon + 1)..]
}

/// The positions of the elements of an array, or of the keys of an object.
pub(super) struct Starts<'a> {
    bytes: &'a [u8],
    /// The next one, or at the end the closing bracket.
    pub(super) position: usize,
}

impl<'a> Starts<'a> {
    pub(super) fn of(container: &'a str) -> Self {
        let bytes = container.as_bytes();
        Self { bytes, position: after_spaces(bytes, 1) }
    }
}

impl Iterator for Starts<'_> {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        let Self { bytes, position: start } = *self;
        if matches!(bytes[start], b']' | b'}') {
            return None;
        }
        let mut end = after_spaces(bytes, value_end(bytes, start));
        if bytes[end] == b':' {
            end = after_spaces(bytes, value_end(bytes, after_spaces(bytes, end + 1)));
        }
        self.position = if bytes[end] == b',' { after_spaces(bytes, end + 1) } else { end };
        Some(start)
    }
}

fn after_spaces(bytes: &[u8], start: usize) -> usize {
    bytes.len() - bytes[start..].trim_ascii_start().len()
}

fn string_end(bytes: &[u8], start: usize) -> usize {
    let mut at = start + 1;
    while bytes[at] != b'"' {
        at += if bytes[at] == b'\\' { 2 } else { 1 };
    }
    at + 1
}

fn value_end(bytes: &[u8], start: usize) -> usize {
    let is_in_scalar = |byte: &&u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'+' | b'.');
    match bytes[start] {
        b'"' => string_end(bytes, start),
        b'[' | b'{' => container_end(bytes, start),
        _ => start + bytes[start..].iter().take_while(is_in_scalar).count(),
    }
}

fn container_end(bytes: &[u8], start: usize) -> usize {
    let mut depth = 1_usize;
    let mut at = start + 1;
    while depth > 0 {
        match bytes[at] {
            b'"' => at = string_end(bytes, at) - 1,
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth -= 1,
            _ => {}
        }
        at += 1;
    }
    at
}
