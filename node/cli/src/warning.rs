//! Warnings of a command. They go to standard error, so its output and its exit code stay as scripts expect them.

use std::collections::BTreeSet;
use std::io::Write;
use std::sync::{Mutex, PoisonError};

use holdfast_node_api::format::printable;

/// Prints a warning, unless this process has printed it before.
pub(crate) fn warn(text: &str) {
    static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if PRINTED.lock().unwrap_or_else(PoisonError::into_inner).insert(text.to_owned()) {
        // A closed pipe must not end the command.
        let _ = writeln!(std::io::stderr(), "warning: {}", printable(text));
    }
}
