//! Reports the mistakes in the settings, for `check-config` and `start`.

use std::path::{Path, PathBuf};

use holdfast_node::bootstrap::all_mistakes;
use holdfast_node_cli::output::{MISUSED, SUCCESS, print, print_misuse};
use holdfast_node_config::{Config, Sources};
use serde_json::json;

/// The name that the packages and the manual give the settings file.
const USUAL_FILE: &str = "holdfast.toml";
/// The directory of that file in the Debian package.
const PACKAGE_DIR: &str = "/etc/holdfast";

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
    let (config, mistakes) = Config::load_with_mistakes(sources);
    let data_dir = config.as_ref().map(|config| config.data_dir.as_path());
    let unread = if sources.file.is_none() { unread_file(data_dir) } else { None };
    if let Some(config) = config.filter(|_| mistakes.0.is_empty() && unread.is_none()) {
        return Ok(config);
    }
    let advice = unread.map(|file| {
        format!(
            "{0} would not be read; start with --config {0}, or with --config /dev/null to use no file",
            file.display()
        )
    });
    for text in all_mistakes(sources).iter().chain(&advice) {
        print_misuse(text);
    }
    Err(MISUSED)
}

/// A settings file that the operator has probably forgotten to name. Without its users and rules, the node would serve its stored
/// messages to anybody.
fn unread_file(data_dir: Option<&Path>) -> Option<PathBuf> {
    let beside_binary = std::env::current_exe().ok().map(|binary| binary.with_file_name(USUAL_FILE));
    let mut nearby = [PathBuf::from(USUAL_FILE)].into_iter().chain(beside_binary);
    nearby.find(|file| file.is_file()).or_else(|| file_of(data_dir?))
}

/// The settings file that names this data directory, if it is beside the directory or is that of the package.
fn file_of(data_dir: &Path) -> Option<PathBuf> {
    let data_dir = data_dir.canonicalize().ok()?;
    let names_it = |dir: &&Path| {
        let sources = Sources { file: Some(dir.join(USUAL_FILE)), ..Sources::default() };
        let named = Config::load_with_mistakes(&sources).0.map(|config| dir.join(config.data_dir));
        named.is_some_and(|named| named.canonicalize().is_ok_and(|named| named == data_dir))
    };
    let dirs = data_dir.parent().into_iter().chain([Path::new(PACKAGE_DIR)]);
    dirs.filter(|dir| dir.join(USUAL_FILE).is_file()).find(names_it).map(|dir| dir.join(USUAL_FILE))
}
