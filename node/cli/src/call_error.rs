//! The ways in which a request to a node fails.

use std::path::PathBuf;

/// A failed request. The command prints it and ends.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The person at the terminal has not confirmed the change.
    #[error("not confirmed, so this change was not made")]
    Declined,
    /// A change needs a yes, and there is no terminal to ask on.
    #[error("nothing was changed; to accept this harm, run the command with --yes")]
    Unconfirmed,
    /// The node cannot be reached or does not answer.
    #[error("{cause} (no response from {address})")]
    Unreachable {
        /// Address of the node.
        address: String,
        /// Description of the cause.
        cause: String,
    },
    /// The node refused the request.
    #[error("{}", refusal_text(address, status, detail))]
    Refused {
        /// Address of the node.
        address: String,
        /// HTTP status: code and reason.
        status: String,
        /// Explanation of the node, after a colon; empty if there is none.
        detail: String,
    },
    /// The response is not that of a node, or of one with another version.
    #[error("the server is not a Holdfast node, or its response cannot be read ({address})")]
    Strange {
        /// Address of the node.
        address: String,
        /// Error of the decoder.
        source: serde_json::Error,
    },
    /// A file with a token or a certificate cannot be used.
    #[error("cannot use {}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The error.
        source: std::io::Error,
    },
    /// The password cannot be read from standard input.
    #[error("cannot read the password")]
    Password(#[source] std::io::Error),
    /// There is nothing of this name.
    #[error("{0}")]
    Unknown(String),
    /// The node does not serve MQTT, for these reasons.
    #[error("not ready: {0}")]
    NotReady(String),
}

/// The cause first, then status and address. Advice stays on the following lines.
fn refusal_text(address: &str, status: &str, detail: &str) -> String {
    let detail = detail.strip_prefix(": ").unwrap_or(detail);
    let (cause, advice) = detail.split_at(detail.find('\n').unwrap_or(detail.len()));
    let cause = match cause {
        "" if status.starts_with("404") => {
            "the server is not a Holdfast node, or its release lacks this feature"
        }
        "" => "the server refused the request without a reason",
        cause => cause,
    };
    format!("{cause} (HTTP {status} from {address}){advice}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_begins_with_its_cause() {
        let text = |detail: &str| {
            let (address, status) = ("http://a:1".to_owned(), "409 Conflict".to_owned());
            CallError::Refused { address, status, detail: detail.to_owned() }.to_string()
        };
        assert_eq!(
            text(": it exists\nRemove it."),
            "it exists (HTTP 409 Conflict from http://a:1)\nRemove it."
        );
        assert!(text("").starts_with("the server refused"));
    }
}
