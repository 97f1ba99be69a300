//! What a command prints, as text or as JSON, and its exit code.

use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};

use holdfast_node::admin::{ApiArgs, ApiClient, CallError};
use holdfast_node::bootstrap::chain;
use holdfast_node_api::format::printable_lines;
use serde_json::{Value, json};

/// Exit code after success, or after a requested stop.
pub(crate) const SUCCESS: u8 = 0;

/// Exit code after a failure.
pub(crate) const FAILED: u8 = 1;

/// Exit code for invalid settings or arguments.
pub(crate) const MISUSED: u8 = 2;

static IS_JSON: AtomicBool = AtomicBool::new(false);

pub(crate) fn set_json(is_json: bool) {
    IS_JSON.store(is_json, Ordering::Relaxed);
}

/// Runs a command that uses the API of a running node, and prints its result.
pub(crate) fn with_api<E: std::error::Error + From<CallError>>(
    args: &ApiArgs,
    run: impl FnOnce(&ApiClient) -> Result<String, E>,
) -> u8 {
    let api = match ApiClient::new(args) {
        Ok(api) => api.asking_on_a_terminal().printing_json(IS_JSON.load(Ordering::Relaxed)),
        Err(error) => return print_error(&chain(&error), FAILED),
    };
    match (run(&api), api.set_result(Value::Null)) {
        (Ok(text), result) => {
            print(&text, &result);
            SUCCESS
        }
        (Err(error), result) => {
            // A failed test has its steps, and a node that is not ready its reasons.
            if result["ok"] == false || result["reasons"].is_array() {
                print("", &result);
            }
            print_error(&chain(&error), FAILED)
        }
    }
}

/// The same for a command of many requests. Its result is its text.
pub(crate) fn with_report<E: std::error::Error + From<CallError>>(
    args: &ApiArgs,
    run: impl FnOnce(&ApiClient) -> Result<String, E>,
) -> u8 {
    with_api(args, |api| run(api).inspect(|_| drop(api.set_result(Value::Null))))
}

/// Prints a result. Without `json` the text is its field `message`. Returns whether anybody reads.
pub(crate) fn print(text: &str, json: &Value) -> bool {
    let line = match (IS_JSON.load(Ordering::Relaxed), json) {
        (false, _) if text.is_empty() => return true,
        (false, _) => text.trim_end().to_owned(),
        (true, Value::Null) => json!({ "message": text.trim_end() }).to_string(),
        (true, json) => json.to_string(),
    };
    writeln!(std::io::stdout(), "{}", printable_lines(&line)).is_ok()
}

pub(crate) fn print_line(text: &str) {
    print(&format!("{text}\n"), &Value::Null);
}

pub(crate) fn print_misuse(what: &dyn std::fmt::Display) -> u8 {
    print_error(what, MISUSED)
}

pub(crate) fn print_error(what: &dyn std::fmt::Display, code: u8) -> u8 {
    // Nothing can be reported if standard error is closed.
    let _ = writeln!(std::io::stderr(), "holdfast: {}", printable_lines(&what.to_string()));
    code
}

pub(crate) fn print_bytes(what: &[u8]) -> u8 {
    // The reader may have closed standard output.
    let _ = std::io::stdout().write_all(what);
    SUCCESS
}
