//! Files in TOML or JSON that commands take.

use std::io;
use std::path::Path;

use holdfast_node_base::text;
use serde_json::Value;

use crate::client::CallError;

/// Reads a file.
pub(super) fn read_settings(path: &Path) -> Result<Value, CallError> {
    text::read(path)
        .and_then(|text| parse(&text))
        .map_err(|source| CallError::File { path: path.to_owned(), source })
}

/// Reads a document to store. The file may be what `show` has printed.
pub(super) fn read_document(path: &Path) -> Result<Value, CallError> {
    let mut document = read_settings(path)?;
    if let Some(fields) = document.as_object_mut() {
        fields.retain(|field, _| !matches!(field.as_str(), "name" | "version" | "changed"));
    }
    Ok(document)
}

/// Parses JSON if the text begins with a brace, and TOML otherwise.
pub(super) fn parse(text: &str) -> io::Result<Value> {
    if text.trim_start().starts_with('{') {
        return Ok(serde_json::from_str(text)?);
    }
    let table = text.parse().map_err(|error: toml::de::Error| {
        // The whole error would repeat the line, which may have a secret.
        let before = text.bytes().take(error.span().map_or(0, |span| span.start));
        let line = 1 + before.filter(|byte| *byte == b'\n').count();
        io::Error::other(format!("line {line}: {}", error.message()))
    })?;
    Ok(to_json(toml::Value::Table(table)))
}

/// A time of TOML becomes its text, as the API takes it.
fn to_json(value: toml::Value) -> Value {
    match value {
        toml::Value::String(text) => text.into(),
        toml::Value::Integer(number) => number.into(),
        toml::Value::Float(number) => number.into(),
        toml::Value::Boolean(flag) => flag.into(),
        toml::Value::Datetime(time) => time.to_string().into(),
        toml::Value::Array(items) => items.into_iter().map(to_json).collect(),
        toml::Value::Table(fields) => {
            fields.into_iter().map(|(name, value)| (name, to_json(value))).collect()
        }
    }
}
