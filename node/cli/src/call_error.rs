//! The ways in which a request to a node fails.

use std::path::PathBuf;

/// A failed request. The command prints it and ends.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The person at the terminal has not confirmed the change.
    #[error("not confirmed, so this change was not made")]
    Declined,
    /// The node cannot be reached or does not answer.
    #[error("no answer from {address}: {cause}")]
    Unreachable {
        /// Address of the node.
        address: String,
        /// Description of the cause.
        cause: String,
    },
    /// The node refused the request.
    #[error("{address} answers with \"{status}\"{detail}")]
    Refused {
        /// Address of the node.
        address: String,
        /// HTTP status: code and reason.
        status: String,
        /// Explanation of the node, after a colon; empty if there is none.
        detail: String,
    },
    /// The response is not that of a node, or of one with another version.
    #[error("{address} answers with something else than a node")]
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
