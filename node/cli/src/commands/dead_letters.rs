//! `dead-letters`, `retry` and `discard`, for integrations, shared subscriptions and topic rules. `path` is that of their list in the API.

use holdfast_node_api::format::printable;
use serde_json::{Value, json};

use super::access::{cell, encode};
use super::status::columns;
use crate::client::{ApiClient, CallError};

/// Rows of the table.
const LISTED_MAX: usize = 50;

/// A table of dead letters, with further columns for `fields`.
pub(super) fn list(api: &ApiClient, path: &str, from: &str, fields: &[&str]) -> Result<String, CallError> {
    let page = api.pages(&format!("{path}?from={}", encode(from)), LISTED_MAX)?;
    let letters = page["items"].as_array().map_or(&[][..], Vec::as_slice);
    let fields = [&["time", "position", "topic"], fields, &["retried", "owed", "error"]].concat();
    let rows =
        letters.iter().map(|letter| fields.iter().map(|field| printable(&cell(&letter[field]))).collect());
    let mut text = columns(&fields, rows.collect());
    if let Some(last) = letters.last().filter(|_| !page["next_cursor"].is_null()) {
        text += &format!("there may be more: --from {}\n", cell(&last["position"]));
    }
    if api.prints_json {
        let whole = letters.iter().map(|letter| whole_message(api, letter)).collect::<Result<Vec<_>, _>>()?;
        api.set_result(json!({ "items": whole, "next_cursor": page["next_cursor"] }));
    }
    Ok(text)
}

/// The message with its payload and properties, and the fields of the list that it lacks.
fn whole_message(api: &ApiClient, letter: &Value) -> Result<Value, CallError> {
    let mut whole: Value =
        api.get(&format!("/api/v1/messages/{}/{}", letter["partition"], letter["offset"]))?;
    for field in ["error", "retried", "owed"] {
        whole[field] = letter[field].clone();
    }
    Ok(whole)
}

pub(super) fn retry(
    api: &ApiClient,
    path: &str,
    from: Option<&str>,
    to: Option<&str>,
    again: bool,
) -> Result<String, CallError> {
    let body = json!({ "from": from, "to": to, "again": again });
    let answer = api.send_text(&format!("{path}/retry"), body.to_string())?;
    let sent = match answer["skipped"].as_u64().unwrap_or(0) {
        0 => format!("{} sent again", answer["retried"]),
        skipped => {
            format!("{} sent again; {skipped} retried before, which only --again sends", answer["retried"])
        }
    };
    Ok(match answer["refused"].as_u64().unwrap_or(0) {
        0 => sent,
        refused => format!("{sent}; {refused} still refused by the topic rules"),
    })
}

pub(super) fn discard(
    api: &ApiClient,
    path: &str,
    from: Option<&str>,
    to: Option<&str>,
) -> Result<String, CallError> {
    let answer = api.send_text(&format!("{path}/discard"), json!({ "from": from, "to": to }).to_string())?;
    Ok(format!("{} discarded", answer["discarded"]))
}
