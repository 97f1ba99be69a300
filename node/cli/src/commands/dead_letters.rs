//! `dead-letters`, `retry` and `discard`, for integrations, shared subscriptions and topic rules. `path` is that of their list in the API.

use holdfast_node_api::format::printable;
use serde_json::{Value, json};

use super::access::{cell, encode};
use super::status::columns;
use crate::client::{ApiClient, CallError};

/// Rows of the table.
const LISTED_MAX: usize = 50;

/// A table of dead letters, with further columns for `fields`. `filter` matches their topics.
pub(super) fn list(
    api: &ApiClient,
    path: &str,
    filter: &str,
    from: &str,
    fields: &[&str],
) -> Result<String, CallError> {
    let page = match api.pages(&format!("{path}?from={}", encode(from)), LISTED_MAX) {
        // A node of 0.4.0 lacks the route. An unknown name also has status 404, so only the text tells them apart.
        Err(CallError::Refused { detail, .. }) if detail.contains("there is nothing at") => {
            page_from_messages(api, filter, from, fields)?
        }
        page => page?,
    };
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

/// The same page from a search of the stored messages. It does not say which letters were retried.
fn page_from_messages(
    api: &ApiClient,
    filter: &str,
    from: &str,
    fields: &[&str],
) -> Result<Value, CallError> {
    let search = format!("/api/v1/messages?filter={}&from={}", encode(filter), encode(from));
    let mut page = api.pages(&search, LISTED_MAX)?;
    for letter in page["items"].as_array_mut().into_iter().flatten() {
        let message = stored_message(api, letter)?;
        let properties = message["properties"]["user_properties"].as_array().map_or(&[][..], Vec::as_slice);
        for &field in ["topic", "error"].iter().chain(fields) {
            // The broker's properties follow those of the publisher.
            let found = properties.iter().rfind(|property| property["name"] == field);
            letter[field] = found.map_or(Value::Null, |property| property["value"].clone());
        }
    }
    Ok(page)
}

fn stored_message(api: &ApiClient, letter: &Value) -> Result<Value, CallError> {
    api.get(&format!("/api/v1/messages/{}/{}", letter["partition"], letter["offset"]))
}

/// The message with its payload and properties, and the fields of the list that it lacks.
fn whole_message(api: &ApiClient, letter: &Value) -> Result<Value, CallError> {
    let mut whole = stored_message(api, letter)?;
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
    let mut body = json!({ "from": from, "to": to });
    // A node of 0.4.0 refuses the field.
    if again {
        body["again"] = true.into();
    }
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

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;
    use std::thread;

    use super::*;
    use crate::api_args::ApiArgs;

    /// The table from a node that has one dead letter, and answers the route of the list with 404 and `detail`.
    fn listed(detail: &'static str) -> Result<String, CallError> {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let http = listener.local_addr().expect("bound").to_string();
        thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: String = lines.take_while(|line| !line.is_empty()).collect();
                let (status, body) = if head.starts_with("GET /api/v1/messages?") {
                    (200, json!({ "items": [{ "partition": 3, "offset": 7, "position": "3:7" }] }))
                } else if head.starts_with("GET /api/v1/messages/3/7 ") {
                    let all = [("topic", "of the publisher"), ("topic", "jobs/a"), ("error", "refused")];
                    let all = all.map(|(name, value)| json!({ "name": name, "value": value }));
                    (200, json!({ "properties": { "user_properties": all } }))
                } else {
                    (404, json!({ "detail": detail }))
                };
                write!(stream, "HTTP/1.1 {status} -\r\nConnection: close\r\n\r\n{body}").expect("open");
            }
        });
        let api = ApiClient::new(&ApiArgs { http, ..ApiArgs::default() })?;
        list(&api, "/api/v1/shared_dead_letters/crew", "$dead_letter_shared/crew/#", "first", &[])
    }

    #[test]
    fn a_node_without_the_route_is_searched_and_an_unknown_name_stays_an_error() {
        let table = listed("there is nothing at /api/v1/shared_dead_letters/crew").expect("a table");
        assert!(["3:7", "jobs/a", "refused"].iter().all(|cell| table.contains(cell)), "{table}");
        let error = listed("no shared subscription has the share name").expect_err("refused");
        assert!(error.to_string().starts_with("no shared subscription"), "{error}");
    }
}
