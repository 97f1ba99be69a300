//! Finds a settings file that the operator has probably forgotten to name. Without its users and rules, the node would serve its
//! stored messages to anybody.

use std::path::{Path, PathBuf};

use holdfast_node_config::{Config, Sources};

/// The name that the packages and the manual give the settings file.
const USUAL_FILE: &str = "holdfast.toml";
/// The directory of that file in the Debian package.
const PACKAGE_DIR: &str = "/etc/holdfast";

/// The refusal of a start that would not read such a file.
pub fn unread_settings(sources: &Sources, data_dir: Option<&Path>) -> Option<String> {
    if sources.file.is_some() {
        return None;
    }
    let file = nearby_files().find(|file| file.is_file()).or_else(|| file_of(data_dir?))?;
    Some(format!(
        "{0} would not be read; start with --config {0}, or with --config /dev/null to use no file",
        file.display()
    ))
}

/// All places at which [`unread_settings`] looks.
pub(super) fn usual_files(data_dir: &Path) -> Vec<PathBuf> {
    let data_dir = data_dir.canonicalize().unwrap_or_default();
    nearby_files().chain(settings_dirs(&data_dir).map(|dir| dir.join(USUAL_FILE))).collect()
}

fn nearby_files() -> impl Iterator<Item = PathBuf> {
    let beside_binary = std::env::current_exe().ok().map(|binary| binary.with_file_name(USUAL_FILE));
    [PathBuf::from(USUAL_FILE)].into_iter().chain(beside_binary)
}

fn settings_dirs(data_dir: &Path) -> impl Iterator<Item = &Path> {
    data_dir.parent().into_iter().chain([Path::new(PACKAGE_DIR)])
}

/// The settings file that names this data directory, if it is beside the directory or is that of the package.
fn file_of(data_dir: &Path) -> Option<PathBuf> {
    let data_dir = data_dir.canonicalize().ok()?;
    let names_it = |dir: &&Path| {
        let sources = Sources { file: Some(dir.join(USUAL_FILE)), ..Sources::default() };
        let named = Config::load_with_mistakes(&sources).0.map(|config| dir.join(config.data_dir));
        named.is_some_and(|named| named.canonicalize().is_ok_and(|named| named == data_dir))
    };
    let mut dirs = settings_dirs(&data_dir).filter(|dir| dir.join(USUAL_FILE).is_file());
    dirs.find(names_it).map(|dir| dir.join(USUAL_FILE))
}
