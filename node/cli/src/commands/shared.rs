//! `holdfast shared`: shared subscriptions, their policies and their dead letters.

use std::num::NonZeroUsize;

use clap::Subcommand;
use holdfast_node_base::strategy::SharedStrategy;
use serde_json::{Value, json};
use ureq::http::Method;

use super::access::{encode, pending, table, with_waiting};
use super::dead_letters::{self, LetterRange, LetterStart, RetriedLetters};
use crate::client::{ApiClient, CallError};
use crate::times::past;

const SUBSCRIPTION: [&str; 11] = [
    "share",
    "filter",
    "node",
    "member_count",
    "unacknowledged",
    "behind",
    "connected_count",
    "oldest_waiting_seconds",
    "dead_letters",
    "dispatchers",
    "waiting",
];
pub(super) const POLICY_COLUMNS: [&str; 6] =
    ["name", "ack_timeout", "attempts_max", "strategy", "warn_after", "dispatchers"];

/// Commands for shared subscriptions.
#[derive(Debug, Subcommand)]
pub enum SharedCommand {
    /// Lists the shared subscriptions with their members and lag
    List {
        /// Maximum number of rows
        #[arg(long, value_name = "N", default_value = "100")]
        limit: NonZeroUsize,
    },
    /// Moves a shared subscription to another position in the log
    Reset {
        /// Its name: $share/GROUP/FILTER
        share: String,
        /// now, first, a time such as 2h (ago) or 08:00, or the position of a message
        #[arg(allow_hyphen_values = true, value_parser = past)]
        to: String,
    },
    /// Makes a dead letter of the message that fails most often in a shared subscription
    GiveUp {
        /// Its name: $share/GROUP/FILTER
        share: String,
    },
    /// Replaces the policy of a share name; with any policy, refused messages become dead letters
    Set {
        /// The NAME of $share/NAME/FILTER
        #[arg(value_parser = share_name)]
        name: String,
        /// Disconnect a member whose oldest message stays unacknowledged for this long [default: never]
        #[arg(long, value_name = "DURATION")]
        ack_timeout: Option<String>,
        /// Make a dead letter of a message after this many failed attempts; one counts only if another message has succeeded
        /// since the last [default: never]
        #[arg(long, value_name = "N")]
        attempts_max: Option<u32>,
        /// How a member is chosen [default: as in the settings of the nodes]
        #[arg(long, ignore_case = true, value_parser = SharedStrategy::NAMES)]
        strategy: Option<String>,
        /// Warn when a message has waited for this long [default: 10m, or 30s without a connected member]
        #[arg(long, value_name = "DURATION")]
        warn_after: Option<String>,
        /// Threads that assign the messages of each subscription that is created from now on; several need
        /// --strategy round_robin or hash_topic [default: 1]
        #[arg(long, value_name = "N")]
        dispatchers: Option<u32>,
    },
    /// Lists the policies
    Policies,
    /// Removes the policy of a share name
    Unset {
        /// The NAME of $share/NAME/FILTER
        #[arg(value_parser = share_name)]
        name: String,
    },
    /// Lists the messages that were given up
    DeadLetters {
        /// The NAME of $share/NAME/FILTER
        #[arg(value_parser = share_name)]
        name: String,
        /// The start.
        #[command(flatten)]
        start: LetterStart,
    },
    /// Sends dead letters again, each to its own shared subscription alone
    Retry {
        /// The NAME of $share/NAME/FILTER
        #[arg(value_parser = share_name)]
        name: String,
        /// The letters.
        #[command(flatten)]
        letters: RetriedLetters,
    },
    /// Gives up dead letters, so that retention deletes them
    Discard {
        /// The NAME of $share/NAME/FILTER
        #[arg(value_parser = share_name)]
        name: String,
        /// The letters.
        #[command(flatten)]
        letters: LetterRange,
    },
}

/// A whole `$share/NAME/FILTER` would otherwise list no dead letters, as if there were none.
fn share_name(text: &str) -> Result<String, &'static str> {
    if text.is_empty() || text.contains(['/', '+', '#']) {
        Err("expected only the NAME of $share/NAME/FILTER")
    } else {
        Ok(text.to_owned())
    }
}

impl SharedCommand {
    pub(super) fn run(&self, api: &ApiClient) -> Result<String, CallError> {
        let policy_path = |name: &str| format!("/api/v1/shared_policies/{}", encode(name));
        let letters_path = |name: &str| format!("/api/v1/shared_dead_letters/{}", encode(name));
        Ok(match self {
            Self::List { limit } => {
                table(&with_waiting(api.pages("/api/v1/shared_subscriptions", limit.get())?), &SUBSCRIPTION)
            }
            Self::Reset { share, to } => {
                let path = format!("/api/v1/shared_subscriptions/{}/reset", encode(share));
                api.send(Method::POST, &path, Some(&json!({ "to": to })))?;
                format!("{share} continues at {to}")
            }
            Self::GiveUp { share } => give_up(api, share)?,
            Self::Set { name, ack_timeout, attempts_max, strategy, warn_after, dispatchers } => {
                let policy = json!({ "ack_timeout": ack_timeout, "attempts_max": attempts_max, "strategy": strategy, "warn_after": warn_after, "dispatchers": dispatchers });
                let mut done = format!("the policy of {name} is set");
                if dispatchers.is_some() {
                    done.push_str("; a subscription that exists keeps its number of dispatchers");
                }
                let answer = api.send(Method::PUT, &policy_path(name), Some(&policy))?;
                pending(api, &answer, &done)
            }
            Self::Policies => table(&api.pages("/api/v1/shared_policies", usize::MAX)?, &POLICY_COLUMNS),
            Self::Unset { name } => {
                let answer = api.send(Method::DELETE, &policy_path(name), None)?;
                pending(api, &answer, &format!("the policy of {name} is removed"))
            }
            Self::DeadLetters { name, start } => {
                dead_letters::list(api, &letters_path(name), start, &["reason", "member", "attempts"])?
            }
            Self::Discard { name, letters } => dead_letters::discard(api, &letters_path(name), letters)?,
            Self::Retry { name, letters } => dead_letters::retry(api, &letters_path(name), letters)?,
        })
    }
}

fn give_up(api: &ApiClient, share: &str) -> Result<String, CallError> {
    let all = api.pages("/api/v1/shared_subscriptions", usize::MAX)?;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let is_named = |one: &&Value| format!("$share/{}/{}", text(&one["share"]), text(&one["filter"])) == share;
    let found = all["items"].as_array().into_iter().flatten().find(is_named);
    // The node says what is wrong if there is no such subscription or message.
    let place =
        |field: &str| found.and_then(|one| one["failing_message"][field].as_u64()).unwrap_or_default();
    let message = json!({ "partition": place("partition"), "offset": place("offset") });
    api.send(
        Method::POST,
        &format!("/api/v1/shared_subscriptions/{}/give_up", encode(share)),
        Some(&message),
    )?;
    Ok(format!(
        "the message at offset {} of partition {} becomes a dead letter",
        message["offset"], message["partition"]
    ))
}
