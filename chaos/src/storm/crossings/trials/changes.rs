//! The changes that are tried: their receivers, their requests, and the messages that they may give up.

use serde_json::{Value, json};

use super::super::super::api::escaped;

/// The receiver of a trial. It has the name of the trial, and reads the two branches `a` and `b` of its topics.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Receiver {
    Session,
    /// A shared subscription with one member.
    Share,
    Integration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Change {
    /// It gives up nothing. The backlog has a message that expires, and one that is too large for the client.
    Disconnect,
    ForgetSession,
    RemoveUser,
    Unsubscribe,
    ResetShare,
    ForgetLastMember,
    RemoveIntegration,
    SeekIntegration,
    RemoveFilter,
    AddCondition,
    /// The backlog consists of dead letters. It is tried only without faults, which may give a message two letters.
    RemoveWithDeadLetters,
    /// It gives up nothing. The backlog consists of dead letters that nobody collects.
    RetryDeadLetters,
}

/// A request to the admin API.
pub(super) struct Request {
    pub(super) method: &'static str,
    pub(super) path: String,
    pub(super) body: Value,
}

impl Change {
    /// The changes whose trials are short.
    pub(super) const DRAWN: [Self; 10] = [
        Self::Disconnect,
        Self::ForgetSession,
        Self::RemoveUser,
        Self::Unsubscribe,
        Self::ResetShare,
        Self::ForgetLastMember,
        Self::RemoveIntegration,
        Self::SeekIntegration,
        Self::RemoveFilter,
        Self::AddCondition,
    ];

    pub(super) fn receiver(self) -> Receiver {
        match self {
            Self::Disconnect | Self::ForgetSession | Self::RemoveUser | Self::Unsubscribe => {
                Receiver::Session
            }
            Self::ResetShare | Self::ForgetLastMember => Receiver::Share,
            _ => Receiver::Integration,
        }
    }

    /// The branches of the topics whose waiting messages it may give up.
    pub(super) fn branches_at_stake(self) -> &'static [char] {
        match self {
            Self::Disconnect | Self::RetryDeadLetters => &[],
            Self::Unsubscribe | Self::RemoveFilter | Self::AddCondition => &['a'],
            _ => &['a', 'b'],
        }
    }

    /// Whether giving up messages is not its stated purpose, so that a command has to ask first.
    pub(super) fn harms_as_side_effect(self) -> bool {
        self.removes_integration()
            || matches!(self, Self::RemoveUser | Self::RemoveFilter | Self::AddCondition)
    }

    pub(super) fn removes_integration(self) -> bool {
        matches!(self, Self::RemoveIntegration | Self::RemoveWithDeadLetters)
    }

    /// Whether the target refuses the backlog.
    pub(super) fn has_dead_letters(self) -> bool {
        matches!(self, Self::RemoveWithDeadLetters | Self::RetryDeadLetters)
    }

    /// `topics` is the start of the topics of the trial, and `settings` are those of its integration. `None`: it has no harm
    /// to ask for.
    pub(super) fn request(self, name: &str, topics: &str, mut settings: Value) -> Option<Request> {
        let now = json!({ "to": "now" });
        let (method, path, body) = match self {
            Self::Disconnect => ("DELETE", format!("clients/{name}"), Value::Null),
            Self::ForgetSession | Self::ForgetLastMember => {
                ("DELETE", format!("clients/{name}?forget=true"), Value::Null)
            }
            Self::RemoveUser => ("DELETE", format!("access/users/{name}"), Value::Null),
            Self::Unsubscribe => {
                let filter = escaped(&format!("{topics}/a/#"));
                ("DELETE", format!("clients/{name}/subscriptions?filter={filter}"), Value::Null)
            }
            Self::ResetShare => {
                ("POST", format!("shared_subscriptions/{}/reset", escaped(&share_filter(name, topics))), now)
            }
            Self::RemoveIntegration | Self::RemoveWithDeadLetters => {
                ("DELETE", format!("integrations/{name}"), Value::Null)
            }
            Self::SeekIntegration => ("POST", format!("integrations/{name}/seek"), now),
            Self::RemoveFilter => {
                settings["topics"] = json!([format!("{topics}/b/#")]);
                ("PUT", format!("integrations/{name}"), settings)
            }
            Self::AddCondition => {
                settings["when"] = json!("levels[3] == 'b'");
                ("PUT", format!("integrations/{name}"), settings)
            }
            Self::RetryDeadLetters => return None,
        };
        Some(Request { method, path, body })
    }
}

pub(super) fn share_filter(name: &str, topics: &str) -> String {
    format!("$share/{name}/{topics}/#")
}
