//! Reports the mistakes in the settings, for `check-config` and the commands that load them.

use std::path::{Path, PathBuf};

use holdfast_node::bootstrap::{all_mistakes, unread_settings};
use holdfast_node_cli::StartArgs;
use holdfast_node_cli::output::{MISUSED, SUCCESS, print, print_misuse};
use holdfast_node_config::{Config, Sources};
use serde_json::json;

/// `holdfast check-config`. Returns the exit code.
pub(crate) fn check_config(file: &Path) -> u8 {
    let mistakes = all_mistakes(&Sources { file: Some(file.into()), ..Sources::default() });
    let lines: Vec<&str> = mistakes.iter().flat_map(|text| text.lines()).map(str::trim).collect();
    print("", &json!({ "ok": lines.is_empty(), "mistakes": lines }));
    mistakes.iter().map(|text| print_misuse(text)).max().unwrap_or(SUCCESS)
}

/// The data directory of a node that starts with the settings in `file`.
///
/// # Errors
/// As [`load`].
pub(crate) fn data_dir(file: Option<&Path>) -> Result<PathBuf, u8> {
    let start = StartArgs { config: file.map(Path::to_owned), ..StartArgs::default() };
    Ok(load(&start.sources())?.data_dir)
}

/// The settings for `holdfast start`.
///
/// # Errors
/// The exit code, after all mistakes are printed.
pub(crate) fn load(sources: &Sources) -> Result<Config, u8> {
    let (config, mistakes) = Config::load_with_mistakes(sources);
    let data_dir = config.as_ref().map(|config| config.data_dir.as_path());
    let unread = unread_settings(sources, data_dir);
    if let Some(config) = config.filter(|_| mistakes.0.is_empty() && unread.is_none()) {
        return Ok(config);
    }
    for text in all_mistakes(sources).iter().chain(&unread) {
        print_misuse(text);
    }
    Err(MISUSED)
}
