//! Reports the mistakes in the settings, for `check-config` and `start`.

use std::path::{Path, PathBuf};

use holdfast_node::bootstrap::all_mistakes;
use holdfast_node::config::{Config, Sources};
use serde_json::json;

use crate::output::{MISUSED, SUCCESS, print, print_misuse};

/// The name that the packages and the manual give the settings file.
const USUAL_FILE: &str = "holdfast.toml";

/// `holdfast check-config`. Returns the exit code.
pub(crate) fn check_config(file: &Path) -> u8 {
    let mistakes = all_mistakes(&Sources { file: Some(file.into()), ..Sources::default() });
    let lines: Vec<&str> = mistakes.iter().flat_map(|text| text.lines()).map(str::trim).collect();
    print("", &json!({ "ok": lines.is_empty(), "mistakes": lines }));
    mistakes.iter().map(|text| print_misuse(text)).max().unwrap_or(SUCCESS)
}

/// The settings for `holdfast start`.
///
/// # Errors
/// The exit code, after all mistakes are printed.
pub(crate) fn load(sources: &Sources) -> Result<Config, u8> {
    let unread = unread_file(sources)
        .map(|file| format!("{0} is not read; to use it, start with --config {0}", file.display()));
    let Ok(mut config) = Config::load(sources) else {
        for text in all_mistakes(sources).iter().chain(&unread) {
            print_misuse(text);
        }
        return Err(MISUSED);
    };
    config.warnings.extend(unread);
    Ok(config)
}

/// A settings file in the working directory or beside the binary, if no file is named.
fn unread_file(sources: &Sources) -> Option<PathBuf> {
    let beside_binary = std::env::current_exe().ok().map(|binary| binary.with_file_name(USUAL_FILE));
    let mut usual = [PathBuf::from(USUAL_FILE)].into_iter().chain(beside_binary);
    usual.find(|file| sources.file.is_none() && file.is_file())
}
