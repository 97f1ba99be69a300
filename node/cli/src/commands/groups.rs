//! `holdfast group`: Kafka consumer groups.

use clap::Subcommand;
use serde_json::{Value, json};
use ureq::http::Method;

use super::access::{cell, encode, table, with_waiting};
use crate::client::{ApiClient, CallError};
use crate::times::past;

const SUMMARY: [&str; 9] =
    ["id", "user", "state", "member_count", "behind", "bytes", "age_seconds", "lost", "waiting"];

/// Commands for consumer groups.
#[derive(Debug, Subcommand)]
pub enum GroupCommand {
    /// Lists the groups with their lag
    List,
    /// Shows the members and offsets of a group
    Show {
        /// Its group.id
        id: String,
    },
    /// Resets the offsets of a group that has no members
    Reset {
        /// Its group.id
        id: String,
        /// now, first, 2h (ago), 08:00 or 2026-12-31T12:00:00Z
        #[arg(allow_hyphen_values = true, value_parser = past)]
        to: String,
        /// Only in this view
        #[arg(long, value_name = "NAME")]
        view: Option<String>,
    },
    /// Gives a group without members, with its offsets, to the next user who joins it
    Release {
        /// Its group.id
        id: String,
    },
    /// Removes a group without members, and its offsets
    Remove {
        /// Its group.id
        id: String,
        /// Only its offsets in this view, which it no longer reads; it may have members
        #[arg(long, value_name = "NAME")]
        view: Option<String>,
    },
}

impl GroupCommand {
    pub(super) fn run(&self, api: &ApiClient) -> Result<String, CallError> {
        let path = |id: &str, action: &str| format!("/api/v1/kafka/groups/{}{action}", encode(id));
        match self {
            Self::List => Ok(table(&with_waiting(api.pages("/api/v1/kafka/groups", usize::MAX)?), &SUMMARY)),
            Self::Show { id } => Ok(details(&api.get(&path(id, ""))?)),
            Self::Reset { id, to, view } => api
                .send(Method::POST, &path(id, "/reset"), Some(&json!({ "to": to, "view": view })))
                .map(|_| format!("{id} continues at {to}")),
            Self::Release { id } => api
                .send(Method::POST, &path(id, "/release"), None)
                .map(|_| format!("{id} goes to the next user who joins it")),
            Self::Remove { id, view: Some(view) } => api
                .send(Method::DELETE, &path(id, &format!("?view={}", encode(view))), None)
                .map(|_| format!("{id} has no offsets in {view} any more")),
            Self::Remove { id, view: None } => {
                api.send(Method::DELETE, &path(id, ""), None).map(|_| format!("{id} is removed"))
            }
        }
    }
}

fn details(group: &Value) -> String {
    let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
    let (members, mut partitions) = (items(&group["members"]), Vec::new());
    for view in items(&group["views"]) {
        for mut row in items(&view["partitions"]) {
            let reader = members
                .iter()
                .find(|member| items(&member["partitions"][cell(&view["view"])]).contains(&row["partition"]));
            row["member"] = reader.map(|member| member["id"].clone()).into();
            row["view"] = view["view"].clone();
            partitions.push(row);
        }
    }
    let tables: [(_, &[_]); 3] = [
        (items(&with_waiting(json!({ "items": [group] }))["items"]), &SUMMARY),
        (members, &["id", "client_id", "instance_id", "address"]),
        (partitions, &["view", "partition", "committed", "end", "behind", "member"]),
    ];
    let texts = tables
        .into_iter()
        .filter(|(rows, _)| !rows.is_empty())
        .map(|(rows, fields)| table(&json!({ "items": rows }), fields).trim_end().to_owned());
    texts.collect::<Vec<_>>().join("\n\n")
}
