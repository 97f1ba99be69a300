//! What a command prints, as text or as JSON, and its exit code.

use std::io::{IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use holdfast_node_api::format::printable_lines;
use holdfast_node_base::error_chain::chain;
use serde_json::{Value, json};

use crate::client::{ApiArgs, ApiClient, CallError};

/// Exit code after success, or after a requested stop.
pub const SUCCESS: u8 = 0;

/// Exit code after a failure.
pub const FAILED: u8 = 1;

/// Exit code for invalid settings or arguments.
pub const MISUSED: u8 = 2;

/// Exit code of a check whose answer is no: there is a difference, or something is refused.
pub(crate) const NEGATIVE: u8 = 3;

static IS_JSON: AtomicBool = AtomicBool::new(false);

/// Chooses between text and JSON for all that the process prints.
pub fn set_json(is_json: bool) {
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

/// The same for a test. `passes` judges the answer of the node.
pub(crate) fn with_verdict<E: std::error::Error + From<CallError>>(
    args: &ApiArgs,
    run: impl FnOnce(&ApiClient) -> Result<String, E>,
    passes: fn(&Value) -> bool,
) -> u8 {
    let mut has_failed = false;
    let code = with_api(args, |api| {
        let text = run(api)?;
        let result = api.set_result(Value::Null);
        has_failed = !passes(&result);
        api.set_result(result);
        Ok::<_, E>(text)
    });
    if has_failed { NEGATIVE } else { code }
}

/// The same for a command that prints a file. A file that is cut short must not look like a success.
pub(crate) fn with_file(args: &ApiArgs, run: impl FnOnce(&ApiClient) -> Result<String, CallError>) -> u8 {
    let text =
        match ApiClient::new(args).and_then(|api| run(&api.printing_json(IS_JSON.load(Ordering::Relaxed)))) {
            Ok(text) => text,
            Err(error) => return print_error(&chain(&error), FAILED),
        };
    let mut output = std::io::stdout();
    let text = if output.is_terminal() { printable_lines(&text) } else { text };
    match output.write_all(text.as_bytes()).and_then(|()| output.flush()) {
        Ok(()) => SUCCESS,
        Err(error) => print_error(&format!("cannot write the output: {error}"), FAILED),
    }
}

/// Prints a result of a command whose standard output carries data.
pub fn print_aside(text: &str, json: &Value) {
    let line = if IS_JSON.load(Ordering::Relaxed) { json.to_string() } else { text.to_owned() };
    // Nothing can be reported if standard error is closed.
    let _ = writeln!(std::io::stderr(), "{}", printable_lines(&line));
}

/// Prints a result. Without `json` the text is its field `message`. Returns whether anybody reads.
pub fn print(text: &str, json: &Value) -> bool {
    let line = match (IS_JSON.load(Ordering::Relaxed), json) {
        (false, _) if text.is_empty() => return true,
        (false, _) => text.trim_end().to_owned(),
        (true, Value::Null) => json!({ "message": text.trim_end() }).to_string(),
        (true, json) => json.to_string(),
    };
    writeln!(std::io::stdout(), "{}", printable_lines(&line)).is_ok()
}

/// Prints a text as a result.
pub fn print_line(text: &str) {
    print(&format!("{text}\n"), &Value::Null);
}

/// Prints what is wrong with the settings or arguments, and returns [`MISUSED`].
pub fn print_misuse(what: &dyn std::fmt::Display) -> u8 {
    print_error(what, MISUSED)
}

/// Prints an error, and returns `code`.
pub fn print_error(what: &dyn std::fmt::Display, code: u8) -> u8 {
    // Nothing can be reported if standard error is closed.
    let _ = writeln!(std::io::stderr(), "holdfast: {}", printable_lines(&what.to_string()));
    code
}

/// Prints bytes as they are, and returns [`SUCCESS`].
pub(crate) fn print_bytes(what: &[u8]) -> u8 {
    // The reader may have closed standard output.
    let _ = std::io::stdout().write_all(what);
    SUCCESS
}
