//! The commands that list, retry and discard dead letters. `path` is that of their list in the API.

use clap::{Args, Subcommand};
use holdfast_node_api::format::printable;
use serde_json::{Value, json};

use super::access::{cell, encode};
use super::status::columns;
use crate::client::{ApiClient, CallError};
use crate::times::past;

/// Rows of the table.
const LISTED_MAX: usize = 50;

/// Commands for the dead letters of any source.
#[derive(Debug, Subcommand)]
pub enum DeadLetterCommand {
    /// Lists the dead letters of a source
    List {
        /// refused:SENDER, share:NAME, rule:NAME, or the name of an integration
        source: String,
        /// The start.
        #[command(flatten)]
        start: LetterStart,
    },
    /// Sends dead letters again; refused messages are checked again first
    Retry {
        /// refused:SENDER, share:NAME, rule:NAME, or the name of an integration
        source: String,
        /// The letters.
        #[command(flatten)]
        letters: RetriedLetters,
    },
    /// Gives up dead letters, so that retention deletes them
    Discard {
        /// refused:SENDER, share:NAME, rule:NAME, or the name of an integration
        source: String,
        /// The letters.
        #[command(flatten)]
        letters: LetterRange,
    },
}

/// The start of a list.
#[derive(Debug, Args)]
pub struct LetterStart {
    /// Start time: 1h (ago), 08:00, 2026-12-31T12:00:00Z, `first`, or the position of the previous dead letter
    #[arg(long, value_name = "TIME", default_value = "first", allow_hyphen_values = true, value_parser = past)]
    from: String,
}

/// Some dead letters of a source.
#[derive(Debug, Args)]
pub struct LetterRange {
    /// Time or position of the first [default: the oldest]
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = past)]
    from: Option<String>,
    /// Time or position of the last [default: the newest]
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = past)]
    to: Option<String>,
}

/// Those that a retry sends.
#[derive(Debug, Args)]
pub struct RetriedLetters {
    #[command(flatten)]
    range: LetterRange,
    /// Also send those that were retried before
    #[arg(long)]
    again: bool,
}

impl DeadLetterCommand {
    pub(super) fn run(&self, api: &ApiClient) -> Result<String, CallError> {
        let path = |source: &str| format!("/api/v1/dead_letters/{}", encode(source));
        match self {
            Self::List { source, start } => list(api, &path(source), start, &[]),
            Self::Retry { source, letters } => retry(api, &path(source), letters),
            Self::Discard { source, letters } => discard(api, &path(source), letters),
        }
    }
}

/// A table of dead letters, with further columns for `fields`.
pub(super) fn list(
    api: &ApiClient,
    path: &str,
    LetterStart { from }: &LetterStart,
    fields: &[&str],
) -> Result<String, CallError> {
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

pub(super) fn retry(api: &ApiClient, path: &str, letters: &RetriedLetters) -> Result<String, CallError> {
    let RetriedLetters { range: LetterRange { from, to }, again } = letters;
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
        refused => format!("{sent}; {refused} still refused"),
    })
}

pub(super) fn discard(
    api: &ApiClient,
    path: &str,
    LetterRange { from, to }: &LetterRange,
) -> Result<String, CallError> {
    let answer = api.send_text(&format!("{path}/discard"), json!({ "from": from, "to": to }).to_string())?;
    Ok(format!("{} discarded", answer["discarded"]))
}
