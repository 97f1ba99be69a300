//! `holdfast backup`, `holdfast backup verify` and `holdfast restore`.

use std::io::IsTerminal;

use holdfast_node::backup::{self, BackupError, Location, Summary};
use holdfast_node_base::error_chain::chain;
use holdfast_node_cli::output::{FAILED, SUCCESS, print, print_aside, print_error, print_misuse};
use holdfast_node_cli::{BackupArgs, BackupCommand, RestoreArgs};

/// Makes or verifies a backup. Returns the exit code.
pub(crate) fn backup(args: &BackupArgs) -> u8 {
    if let Some(BackupCommand::Verify { from }) = &args.command {
        return Location::parse(from)
            .map_or_else(|error| print_misuse(&error), |from| finish(backup::verify(&from)));
    }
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
    backup::catch_interrupts();
    match Location::parse(&args.from) {
        Ok(from) => finish(backup::restore(&from, &args.data_dir)),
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
