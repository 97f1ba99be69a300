//! `holdfast delayed`: the messages that wait for their time.

use std::num::NonZeroUsize;

use clap::Subcommand;
use holdfast_node_api::format::counted;
use serde_json::json;
use ureq::http::Method;

use super::access::{cell, table, with_query};
use super::messages::payload;
use crate::client::{ApiClient, CallError};

/// Ids that the API takes in one request.
const IDS_MAX: usize = 1_000;

/// Commands for delayed messages.
#[derive(Debug, Subcommand)]
pub enum DelayedCommand {
    /// Lists the messages that wait, the next one first
    List {
        /// Only messages whose target this topic filter matches
        filter: Option<String>,
        /// Maximum number of rows
        #[arg(long, value_name = "N", default_value = "100")]
        limit: NonZeroUsize,
    },
    /// Cancels messages, so that they are never published
    Cancel {
        /// Their ids, as `list` shows them
        #[arg(value_name = "ID", required_unless_present = "filter")]
        ids: Vec<String>,
        /// Cancel all messages whose target this topic filter matches
        #[arg(long, conflicts_with = "ids")]
        filter: Option<String>,
    },
}

impl DelayedCommand {
    pub(super) fn run(&self, api: &ApiClient) -> Result<String, CallError> {
        let count = match self {
            Self::List { filter, limit } => return list(api, filter.as_deref(), limit.get()),
            Self::Cancel { filter: Some(filter), .. } => cancel_matching(api, filter)?,
            Self::Cancel { ids, .. } => {
                let cancelled = cancel(api, ids)?;
                let missed: Vec<_> = ids.iter().filter(|id| !cancelled.contains(id)).cloned().collect();
                if !missed.is_empty() {
                    return Err(CallError::Unknown(format!(
                        "cancelled {} of {}; published already, or unknown: {}",
                        cancelled.len(),
                        ids.len(),
                        missed.join(", ")
                    )));
                }
                cancelled.len()
            }
        };
        api.set_result(json!({ "cancelled": count }));
        Ok(format!("cancelled {}", counted(count as u64, "message")))
    }
}

fn list(api: &ApiClient, filter: Option<&str>, limit: usize) -> Result<String, CallError> {
    let mut page = api.pages(&with_query("delayed", &[("filter", filter)]), limit)?;
    for item in page["items"].as_array_mut().into_iter().flatten().filter(|item| item.is_object()) {
        item["payload"] = payload(item, "payload").into();
    }
    Ok(table(&page, &["id", "due", "topic", "client_id", "qos", "payload"]))
}

/// Returns the ids of the messages that are cancelled.
fn cancel(api: &ApiClient, ids: &[String]) -> Result<Vec<String>, CallError> {
    let mut cancelled = Vec::new();
    for ids in ids.chunks(IDS_MAX) {
        let answer = api.send(Method::POST, "/api/v1/delayed/cancel", Some(&json!({ "ids": ids })))?;
        cancelled.extend(answer["cancelled"].as_array().into_iter().flatten().map(cell));
    }
    Ok(cancelled)
}

/// Cancels page by page, because a million may wait. Returns their number.
fn cancel_matching(api: &ApiClient, filter: &str) -> Result<usize, CallError> {
    let limit = IDS_MAX.to_string();
    let mut cursor: Option<String> = None;
    let mut count = 0;
    loop {
        let query = [("filter", Some(filter)), ("limit", Some(&*limit)), ("cursor", cursor.as_deref())];
        let page = api.send(Method::GET, &with_query("delayed", &query), None)?;
        let ids: Vec<_> =
            page["items"].as_array().into_iter().flatten().map(|item| cell(&item["id"])).collect();
        count += cancel(api, &ids)?.len();
        cursor = page["next_cursor"].as_str().map(str::to_owned);
        if cursor.is_none() {
            return Ok(count);
        }
    }
}
