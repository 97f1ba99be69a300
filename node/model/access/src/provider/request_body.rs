//! The body of a request to a service, with what the client shows in place of its placeholders.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use crate::placeholders::translate;

/// The placeholders in their own spelling.
pub(super) const PLACEHOLDERS: [&str; 4] = ["${client_id}", "${user}", "${password}", "${cn}"];

/// What a client shows, for the body of the request.
#[derive(Clone, Copy, Debug)]
pub struct Shown<'a> {
    /// Client Identifier.
    pub client_id: &'a str,
    /// User name.
    pub user: Option<&'a str>,
    /// Password.
    pub password: Option<&'a [u8]>,
    /// Common Name of the certificate.
    pub common_name: Option<&'a str>,
}

/// The index in [`PLACEHOLDERS`] of one in any spelling.
fn index(written: &str) -> Option<usize> {
    let spelling = translate(written).ok().filter(|_| written.starts_with("${"));
    PLACEHOLDERS.iter().position(|known| *known == spelling.as_deref().unwrap_or(written))
}

/// Cuts a text into placeholders and what lies between them.
fn pieces(mut rest: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let end = if rest.starts_with("${") { rest.find('}').map(|at| at + 1) } else { rest.find("${") };
        let piece;
        (piece, rest) = rest.split_at(end.unwrap_or(rest.len()));
        (!piece.is_empty()).then_some(piece)
    })
}

/// All texts that are values.
pub(super) fn texts(value: &Value) -> Vec<&str> {
    match value {
        Value::String(text) => vec![text],
        Value::Array(items) => items.iter().flat_map(texts).collect(),
        Value::Object(fields) => fields.values().flat_map(texts).collect(),
        _ => Vec::new(),
    }
}

/// The first placeholder that would be sent as text.
pub(super) fn unknown_placeholder(value: &Value) -> Option<&str> {
    match value {
        Value::String(text) => pieces(text).find(|piece| piece.starts_with("${") && index(piece).is_none()),
        Value::Array(items) => items.iter().find_map(unknown_placeholder),
        Value::Object(fields) => fields
            .iter()
            .find_map(|(name, item)| name.contains("${").then_some(&**name).or(unknown_placeholder(item))),
        _ => None,
    }
}

/// Fills in `shown`, which has the order of [`PLACEHOLDERS`]. What is missing is `null` as a whole value, and else empty.
pub(super) fn filled(value: &Value, shown: &[Option<&str>; 4]) -> Value {
    match value {
        Value::String(text) => match index(text) {
            Some(at) => shown[at].into(),
            None => pieces(text)
                .map(|piece| index(piece).map_or(piece, |at| shown[at].unwrap_or_default()))
                .collect::<String>()
                .into(),
        },
        Value::Array(items) => items.iter().map(|item| filled(item, shown)).collect(),
        Value::Object(fields) => {
            fields.iter().map(|(name, item)| (name.clone(), filled(item, shown))).collect()
        }
        _ => value.clone(),
    }
}

/// The fields of an object as `application/x-www-form-urlencoded`.
pub(super) fn form(body: &Value) -> String {
    let encode = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
    let fields = body.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
    let pair = |(name, value): (&String, &Value)| {
        format!("{}={}", encode(name), encode(value.as_str().unwrap_or(&value.to_string())))
    };
    fields.map(pair).collect::<Vec<_>>().join("&")
}
