//! The command line of `holdfast set-aside`: which directory is meant, and what the operator is told.

use std::path::{Path, PathBuf};

use holdfast_node::set_aside::{SetAside, SetAsideError, find_directory, set_aside};
use holdfast_node_base::error_chain::chain;
use holdfast_node_cli::output::{FAILED, MISUSED, SUCCESS, print, print_error};
use holdfast_node_cli::{DATA_DIR_VARIABLE, DATA_DIRS, SetAsideArgs};
use serde_json::json;

use crate::settings_check;

/// Returns the exit code.
pub(crate) fn run(args: SetAsideArgs) -> u8 {
    let moved = directory(args).and_then(|dir| Ok((set_aside(&dir).map_err(report)?, dir)));
    match moved {
        Ok((moved, dir)) => {
            let folder = moved.as_ref().map(|moved| moved.folder.display().to_string());
            print(
                &text(&dir, moved.as_ref()),
                &json!({ "data_dir": dir.display().to_string(), "moved_to": folder }),
            );
            SUCCESS
        }
        Err(code) => code,
    }
}

/// The directory that a start would use. The error is the exit code, after the mistake is printed.
fn directory(SetAsideArgs { data_dir, config }: SetAsideArgs) -> Result<PathBuf, u8> {
    let named = data_dir.or_else(|| std::env::var_os(DATA_DIR_VARIABLE).map(PathBuf::from));
    match (named, config) {
        (Some(dir), _) => Ok(dir),
        (None, None) => find_directory(DATA_DIRS.map(PathBuf::from)).map_err(report),
        (None, Some(file)) => settings_check::data_dir(Some(&file)),
    }
}

fn report(error: SetAsideError) -> u8 {
    print_error(&chain(&error), if error.is_misuse() { MISUSED } else { FAILED })
}

fn text(dir: &Path, moved: Option<&SetAside>) -> String {
    let dir = dir.display();
    let Some(SetAside { folder, member }) = moved else {
        return format!("{dir} has no data of a node. Nothing was changed.");
    };
    let folder = folder.display();
    let removal = member.map(|node| {
        format!("\nIt was node {node}. If its cluster continues on other nodes, run `holdfast remove {node}` there.")
    });
    format!(
        "Moved the data of {dir} to {folder}. The next start is that of a new node.{}\n\
         To bring the data back, stop the node, run this command again, and move the contents of {folder} to {dir}.\n\
         Delete that folder when you no longer need it.",
        removal.unwrap_or_default()
    )
}
