//! Passwords from standard input, and `holdfast passwd`.

use std::path::Path;

use holdfast_node_base::error_chain::chain;
use serde_json::json;

use crate::output::{FAILED, SUCCESS, print, print_error, print_misuse};
use crate::passwd::{self, Change, PasswdError};

/// Reads a password from standard input, without the line end.
fn read_password() -> std::io::Result<Vec<u8>> {
    use std::io::Read;
    let mut password = Vec::new();
    std::io::stdin().read_to_end(&mut password)?;
    let mut password = holdfast_node_base::text::without_mark(password);
    for end in *b"\n\r" {
        password.pop_if(|last| *last == end);
    }
    Ok(password)
}

/// The same as text, for the admin API.
pub(super) fn read_password_text() -> std::io::Result<String> {
    String::from_utf8(read_password()?).map_err(std::io::Error::other)
}

pub(super) fn set_password(file: &Path, name: &str, from_stdin: bool) -> u8 {
    match from_stdin.then(read_password).transpose() {
        Ok(password) => change_password(file, name, password.map_or(Change::Generate, Change::Set)),
        Err(error) => print_error(&error, FAILED),
    }
}

pub(super) fn change_password(file: &Path, name: &str, change: Change) -> u8 {
    match passwd::change(file, name, change) {
        Ok(generated) => {
            print(generated.as_deref().unwrap_or_default(), &json!({ "user": name, "password": generated }));
            SUCCESS
        }
        Err(error @ (PasswdError::Name(_) | PasswdError::Empty)) => print_misuse(&error),
        Err(error) => print_error(&chain(&error), FAILED),
    }
}
