//! `holdfast backup` with its subcommands, and `holdfast restore`.

use std::io::IsTerminal;
use std::path::Path;

use holdfast_node::backup::{self, BackupError, Location, Summary};
use holdfast_node_base::error_chain::chain;
use holdfast_node_cli::output::{FAILED, SUCCESS, print, print_aside, print_error, print_misuse};
use holdfast_node_cli::{BackupArgs, BackupCommand, RestoreArgs};

use crate::settings_check;

/// Makes, lists or verifies backups. Returns the exit code.
pub(crate) fn backup(args: &BackupArgs) -> u8 {
    match &args.command {
        Some(BackupCommand::List { folder }) => with_location(folder, backup::list),
        Some(BackupCommand::Verify { from }) => with_location(from, backup::verify),
        None => save(args),
    }
}

fn save(args: &BackupArgs) -> u8 {
    backup::catch_interrupts();
    let out = match Location::parse(&args.out).and_then(|out| out.with_part_bytes(args.part_size)) {
        Ok(Location::Standard) if std::io::stdout().is_terminal() => {
            return print_misuse(
                &"--out - writes an archive to standard output; redirect that to a file or a pipe",
            );
        }
        Ok(out) => out,
        Err(error) => {
            let code = print_misuse(&error);
            // A job with a wrong URL fails like this every night.
            if let Ok(apis) = backup::connect(&args.api, &[]) {
                backup::report_failed_start(&apis, &error);
            }
            return code;
        }
    };
    let saved = backup::connect(&args.api, &args.other_http).and_then(|apis| backup::save_to(&apis, &out));
    match saved {
        Ok(Summary { message, fields }) if matches!(out, Location::Standard) => {
            print_aside(&message, &fields);
            SUCCESS
        }
        other => finish(other),
    }
}

/// Restores a backup. Returns the exit code.
pub(crate) fn restore(args: &RestoreArgs) -> u8 {
    let config = args.config.as_deref();
    let dir = match args.data_dir.clone().map_or_else(|| settings_check::data_dir(config), Ok) {
        Ok(dir) => dir,
        Err(code) => return code,
    };
    backup::catch_interrupts();
    with_location(&args.from, |from| backup::restore(from, &dir, config))
}

fn with_location(argument: &Path, run: impl FnOnce(&Location) -> Result<Summary, BackupError>) -> u8 {
    match Location::parse(argument) {
        Ok(location) => finish(run(&location)),
        Err(error) => print_misuse(&error),
    }
}

fn finish(result: Result<Summary, BackupError>) -> u8 {
    match result {
        Ok(Summary { message, fields }) => {
            print(&message, &fields);
            SUCCESS
        }
        Err(error) => {
            let code = print_error(&chain(&error), FAILED);
            if backup::is_interrupted() {
                // An abandoned thread may have a store open, which the destructors of RocksDB do not expect.
                signal_hook::low_level::exit(code.into());
            }
            code
        }
    }
}
