//! `holdfast integration`: commands that save, inspect and operate integrations through the admin API.

use std::path::PathBuf;

use clap::Subcommand;
use holdfast_node_api::format::printable;
use serde_json::{Map, Value, json};
use ureq::http::Method;

use super::access::{encode, pending};
use super::dead_letters::{self, LetterRange, LetterStart, RetriedLetters};
use super::files::read_settings;
use super::status::columns;
use crate::client::{ApiClient, CallError};
use crate::warning::warn;

/// Commands for integrations.
#[derive(Debug, Subcommand)]
pub enum IntegrationCommand {
    /// Lists the integrations with their state and lag
    List,
    /// Creates or replaces an integration
    Set {
        /// Name of the integration
        name: String,
        /// Its settings, as TOML or JSON
        file: PathBuf,
    },
    /// Prints the settings of an integration as JSON, without secrets
    Show {
        /// Name of the integration
        name: String,
    },
    /// Shows state, lag, counts and the last errors of an integration
    Status {
        /// Name of the integration
        name: String,
    },
    /// Connects to the target and shows each step; exit code 1 if one fails
    Test {
        /// Name of the integration
        name: String,
        /// Use the settings in this file instead of the saved ones
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// Also send a message
        #[arg(long)]
        send: bool,
    },
    /// Shows the last matching messages as they would be sent, and sends nothing
    Preview {
        /// Name of the integration
        name: String,
        /// Use the settings in this file instead of the saved ones
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
    },
    /// Stops sending; messages wait in the log
    Pause {
        /// Name of the integration
        name: String,
    },
    /// Continues after a pause
    Resume {
        /// Name of the integration
        #[arg(required_unless_present = "all")]
        name: Option<String>,
        /// Resume all integrations that a restore has paused
        #[arg(long, conflicts_with = "name")]
        all: bool,
    },
    /// Continues at another position of the log
    Seek {
        /// Name of the integration
        name: String,
        /// now, earliest, -1h, 'today 08:00', 2026-12-31T12:00:00Z, or PARTITION:OFFSET,...
        #[arg(allow_hyphen_values = true, value_parser = crate::times::past_or_offsets)]
        to: String,
    },
    /// Skips one unfinished message; `status` names the oldest
    Skip {
        /// Name of the integration
        name: String,
        /// The message
        #[arg(value_name = "PARTITION:OFFSET", value_parser = position)]
        message: (u16, u64),
    },
    /// Lists the messages that the target has refused
    DeadLetters {
        /// Name of the integration
        name: String,
        /// The start.
        #[command(flatten)]
        start: LetterStart,
    },
    /// Sends dead letters again
    Retry {
        /// Name of the integration
        name: String,
        /// The letters.
        #[command(flatten)]
        letters: RetriedLetters,
    },
    /// Gives up dead letters, so that retention deletes them
    Discard {
        /// Name of the integration
        name: String,
        /// The letters.
        #[command(flatten)]
        letters: LetterRange,
    },
    /// Removes an integration; its pending messages are never sent
    Remove {
        /// Name of the integration
        name: String,
    },
}

/// A command that has failed. It is printed, and the process ends with 1.
#[derive(Debug, thiserror::Error)]
pub enum IntegrationCommandError {
    /// A file cannot be used, or the node refused the request or does not answer.
    #[error(transparent)]
    Call(#[from] CallError),
    /// A step of `test` failed. The text is the table of all steps.
    #[error("the test failed\n{0}")]
    Test(String),
}

impl IntegrationCommand {
    /// Runs the command, and returns the text to print.
    ///
    /// # Errors
    /// [`IntegrationCommandError`]. The caller prints it and ends.
    pub fn run(&self, api: &ApiClient) -> Result<String, IntegrationCommandError> {
        let path = |name: &str| format!("/api/v1/integrations/{}", encode(name));
        let post = |name: &str, action: &str, mut body: Value| {
            body.as_object_mut().into_iter().for_each(|fields| fields.retain(|_, value| !value.is_null()));
            api.send_text(&format!("{}/{action}", path(name)), body.to_string())
        };
        let done = |name: &str, answer: Value, what: &str| {
            pending(api, &answer, &format!("the integration {name} {what}"))
        };
        let unsaved = |file: &Option<PathBuf>| file.as_deref().map(read_settings).transpose();
        Ok(match self {
            Self::List => list_text(&api.get("/api/v1/integrations")?),
            Self::Set { name, file } => {
                let settings = read_settings(file)?;
                // After an error the change fails too, or the node is too old to check it.
                let checked = post(name, "warnings", json!({ "settings": settings })).unwrap_or_default();
                items(&checked["warnings"]).filter_map(Value::as_str).for_each(warn);
                done(name, api.send(Method::PUT, &path(name), Some(&settings))?, "is saved")
            }
            Self::Show { name } => format!("{:#}", api.get::<Value>(&path(name))?),
            Self::Status { name } => status_text(&api.get(&format!("{}/status", path(name)))?),
            Self::Test { name, file, send } => {
                test_text(&post(name, "test", json!({ "settings": unsaved(file)?, "send": send }))?)?
            }
            Self::Preview { name, file } => {
                preview_text(&post(name, "preview", json!({ "settings": unsaved(file)? }))?)
            }
            Self::Pause { name } => done(name, post(name, "pause", json!({}))?, "is paused"),
            Self::Resume { name: Some(name), .. } => {
                done(name, post(name, "resume", json!({}))?, "continues")
            }
            Self::Resume { name: None, .. } => resume_restored(api)?,
            Self::Seek { name, to } => {
                done(name, post(name, "seek", json!({ "to": seek_target(to) }))?, "has its new position")
            }
            Self::Skip { name, message: (partition, offset) } => {
                let answer = post(name, "skip", json!({ "partition": partition, "offset": offset }))?;
                done(name, answer, "has skipped the message")
            }
            Self::DeadLetters { name, start } => {
                dead_letters::list(api, &format!("{}/dead_letters", path(name)), start, &[])?
            }
            Self::Retry { name, letters } => {
                dead_letters::retry(api, &format!("{}/dead_letters", path(name)), letters)?
            }
            Self::Discard { name, letters } => {
                dead_letters::discard(api, &format!("{}/dead_letters", path(name)), letters)?
            }
            Self::Remove { name } => done(name, api.send(Method::DELETE, &path(name), None)?, "is removed"),
        })
    }
}

/// An integration that was paused before the backup stays so, because an operator had a reason.
fn resume_restored(api: &ApiClient) -> Result<String, CallError> {
    let page: Value = api.get("/api/v1/integrations")?;
    let mut lines = Vec::new();
    for item in items(&page["items"]).filter(|item| item["paused"] == true) {
        let name = cell(&item["name"]);
        if item["status"]["paused_by"] == "restore" {
            let answer =
                api.send_text(&format!("/api/v1/integrations/{}/resume", encode(&name)), "{}".to_owned())?;
            lines.push(pending(api, &answer, &format!("the integration {name} continues")));
        } else {
            lines
                .push(format!("the integration {name} was not paused by the restore; resume it by its name"));
        }
    }
    Ok(if lines.is_empty() { "no integration is paused".to_owned() } else { lines.join("\n") })
}

fn position(text: &str) -> Result<(u16, u64), &'static str> {
    let numbers =
        text.split_once(':').and_then(|(partition, offset)| partition.parse().ok().zip(offset.parse().ok()));
    numbers.ok_or("expected two numbers such as 3:1200")
}

fn seek_target(text: &str) -> Value {
    let entry = |text| position(text).map(|(partition, offset)| (partition.to_string(), offset.into()));
    text.split(',').map(entry).collect::<Result<Map<_, _>, _>>().map_or_else(|_| text.into(), Value::Object)
}

/// A value as text. Control characters are escaped, because they could change the terminal.
fn cell(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => printable(text),
        _ if value.is_f64() => format!("{:.1}", value.as_f64().unwrap_or_default()),
        _ => value.to_string(),
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// A table of these fields after an empty line; nothing for an empty list.
fn table(list: &Value, fields: &[&str]) -> String {
    let rows: Vec<_> =
        items(list).map(|item| fields.iter().map(|field| cell(&item[field])).collect()).collect();
    if rows.is_empty() { String::new() } else { format!("\n{}", columns(fields, rows)) }
}

/// These fields as `3 messages, 40 bytes`.
fn counts(object: &Value, fields: &[&str]) -> String {
    fields.iter().map(|field| format!("{} {field}", cell(&object[field]))).collect::<Vec<_>>().join(", ")
}

/// Marks a text that begins with the messages of a lag, if there may be more.
fn lag_text(lag: &Value, text: String) -> String {
    match lag["messages_are_more"].as_bool() {
        Some(true) if lag["messages"] == 0 => "unknown".to_owned(),
        Some(true) => format!("at least {text}"),
        _ => text,
    }
}

fn list_text(page: &Value) -> String {
    let fields = [
        "/name",
        "/kind",
        "/status/state",
        "/status/node",
        "/status/mean_rate",
        "/status/lag/messages",
        "/status/reason",
    ];
    let row = |item: &Value| {
        let text = |field: &str| {
            let text = cell(
                item.pointer(field).or(item.pointer(&field.replace("mean_", ""))).unwrap_or(&Value::Null),
            );
            if field.contains("/lag/") { lag_text(&item["status"]["lag"], text) } else { text }
        };
        fields.map(text).into()
    };
    columns(
        &["name", "kind", "state", "node", "messages/s", "lag", "reason"],
        items(&page["items"]).map(row).collect(),
    )
}

fn status_text(status: &Value) -> String {
    let present = ["state", "reason", "refusal", "next_attempt", "node", "epoch"]
        .into_iter()
        .filter(|name| !status[name].is_null());
    let mut lines: Vec<_> = present.map(|name| (name, cell(&status[name]))).collect();
    lines.push(("rate", format!("{} messages/s", cell(status.get("mean_rate").unwrap_or(&status["rate"])))));
    lines.push(("lag", lag_text(&status["lag"], counts(&status["lag"], &["messages", "bytes", "seconds"]))));
    lines.push((
        "messages",
        counts(&status["messages"], &["delivered", "dead_letter", "skipped", "expired", "lost"]),
    ));
    lines.extend(
        status["when_errors"]
            .as_u64()
            .filter(|count| *count > 0)
            .map(|count| ("when_errors", count.to_string())),
    );
    if let oldest @ Value::Object(_) = &status["oldest"] {
        lines.push(("oldest", format!("{}:{}", oldest["partition"], oldest["offset"])));
    }
    let text: String = lines.iter().map(|(name, value)| format!("{name:<13} {value}\n")).collect();
    text + &table(&status["errors"], &["last", "count", "error", "body"])
        + &table(&status["gaps"], &["time", "partition", "from", "to"])
}

fn test_text(answer: &Value) -> Result<String, IntegrationCommandError> {
    let rows = items(&answer["steps"]).map(|step| {
        let result = if step["error"].is_null() { "ok".to_owned() } else { cell(&step["error"]) };
        vec![
            cell(&step["step"]),
            format!("{:.1}", step["seconds"].as_f64().unwrap_or_default() * 1e3),
            result,
        ]
    });
    let steps = columns(&["step", "ms", "result"], rows.collect());
    let text = format!("{steps}tested from node {}\n", cell(&answer["node"]));
    if answer["ok"] == true { Ok(text) } else { Err(IntegrationCommandError::Test(text)) }
}

fn preview_text(answer: &Value) -> String {
    let mut text = String::new();
    for request in items(&answer["requests"]) {
        let line = |label: &str, field: &str| match &request[field] {
            Value::Null => String::new(),
            value => format!("{label}{}\n", cell(value)),
        };
        text.extend([
            line("# ", "topic"),
            line(if request["skipped"] == true { "error: " } else { "dead letter: " }, "error"),
            line("", "destination"),
            line("key: ", "key"),
        ]);
        text.extend(
            items(&request["headers"]).map(|header| format!("{}: {}\n", cell(&header[0]), cell(&header[1]))),
        );
        text.extend([line("\n", "body"), line("\nBase64: ", "body_base64"), "\n".to_owned()]);
    }
    format!("{text}matching messages a second: {}", counts(&answer["matching"], &["qos0", "qos1", "qos2"]))
}
