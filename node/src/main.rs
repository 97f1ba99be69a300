//! The `holdfast` command.

use std::alloc::System;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use clap::{CommandFactory, FromArgMatches};
use holdfast_node::import::import_mosquitto;
use holdfast_node::recover;
use holdfast_node::version::{VERSION, commit};
use holdfast_node_base::error_chain::chain;
use holdfast_node_base::threads::STACK_BYTES;
use holdfast_node_cli::dispatch::{self, NodeCommand};
use holdfast_node_cli::help::arrange;
use holdfast_node_cli::output::{
    self, FAILED, MISUSED, SUCCESS, print, print_error, print_line, print_misuse,
};
use holdfast_node_cli::{Cli, Command, RecoverArgs, version_text, with_suggestion};
use mimalloc as _;
use serde_json::json;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag::register_conditional_shutdown;

mod backup_commands;
mod set_aside_command;
mod start;
mod settings_check;
mod log_output;

/// This calls `malloc`, which mimalloc replaces in the whole process.
///
/// The type `MiMalloc` asks for an aligned block instead. That takes the next size class unless the size is a power of two, so a
/// session of 320 bytes would take 384.
#[global_allocator]
static ALLOCATOR: System = System;

fn main() -> ExitCode {
    raise_stack_limit();
    let matches = arrange(Cli::command()).version(VERSION).try_get_matches();
    let Cli { command, json } = matches
        .and_then(|matches| Cli::from_arg_matches(&matches))
        .unwrap_or_else(|error| with_suggestion(error).exit());
    output::set_json(json);
    if !catches_signals(&command) {
        exit_on_signals_as_init();
    }
    ExitCode::from(dispatch::run(command).unwrap_or_else(run))
}

/// Whether a command has work left to do after SIGTERM or SIGINT.
fn catches_signals(command: &Command) -> bool {
    match command {
        Command::Backup(args) => args.command.is_none(),
        other => matches!(other, Command::Start(_) | Command::Restore(_)),
    }
}

/// Lets SIGTERM and SIGINT end the first process of a container too. The kernel drops the signals for which that has no handler.
fn exit_on_signals_as_init() {
    if std::process::id() != 1 {
        return;
    }
    for signal in [SIGTERM, SIGINT] {
        // The exit code is that which a shell reports. If this fails, the runtime sends SIGKILL later.
        let _ = register_conditional_shutdown(signal, 128 + signal, Arc::new(AtomicBool::new(true)));
    }
}

/// Lets the stack of the main thread grow as large as those of the others. It reads the files of commands, and the rules of a node
/// that starts.
fn raise_stack_limit() {
    let Ok((soft, hard)) = rlimit::Resource::STACK.get() else { return };
    // If it fails, the limit of the system stays, which is usually 8 MiB.
    let _ = rlimit::Resource::STACK.set(soft.max(STACK_BYTES as u64).min(hard), hard);
}

/// Runs a command that the crate of the command line cannot, and returns its exit code.
fn run(command: NodeCommand) -> u8 {
    match command {
        NodeCommand::Start(args) => match settings_check::load(&args.sources()) {
            Ok(config) => start::run(&config),
            Err(code) => code,
        },
        NodeCommand::CheckConfig(file) => settings_check::check_config(&file),
        NodeCommand::Backup(args) => backup_commands::backup(&args),
        NodeCommand::Restore(args) => backup_commands::restore(&args),
        NodeCommand::Recover(args) => recover(*args),
        NodeCommand::SetAside(args) => set_aside_command::run(*args),
        NodeCommand::Convert { data_dir, other_dirs } => convert(&data_dir, &other_dirs),
        NodeCommand::ImportMosquitto { args, dry_run } => import_mosquitto(&args, dry_run, print_line)
            .map_or_else(|error| print_error(&error, FAILED), |()| SUCCESS),
        NodeCommand::Version => version(),
    }
}

fn version() -> u8 {
    let (format, level) = (holdfast_cluster::FORMAT, holdfast_node_base::feature::LEVEL);
    print(
        &version_text(VERSION, format, level),
        &json!({ "version": env!("CARGO_PKG_VERSION"), "commit": commit(), "storage_format": format, "feature_level": level }),
    );
    SUCCESS
}

fn recover(args: RecoverArgs) -> u8 {
    let RecoverArgs { data_dir, write_list, lists, lost, other_dir, out, i_accept_data_loss } = args;
    let result = match (write_list, other_dir.is_empty(), i_accept_data_loss) {
        (Some(file), ..) => recover::write_list(&data_dir, &file),
        (None, _, true) if !lists.is_empty() => recover::recover_in_place(&data_dir, &lists, &lost),
        (None, _, false) if !lists.is_empty() => recover::report_in_place(&data_dir, &lists, &lost),
        (None, true, true) => recover::recover_as_single_node(&data_dir),
        (None, true, false) => recover::report(&data_dir),
        (None, false, true) if out.is_none() => {
            return print_misuse(&"with --other-dir, name a new directory in --out");
        }
        (None, false, _) => recover::merge(&[vec![data_dir], other_dir].concat(), out.as_deref()),
    };
    match result {
        Ok(report) => {
            print_line(&report.text);
            if report.whole { SUCCESS } else { FAILED }
        }
        Err(error) if error.is_misuse() => print_misuse(&chain(&error)),
        Err(error) => print_error(&chain(&error), FAILED),
    }
}

fn convert(data_dir: &Path, others: &[std::path::PathBuf]) -> u8 {
    match holdfast_node::layout_1::convert(data_dir, others) {
        Ok(text) => {
            print_line(&text);
            SUCCESS
        }
        Err(error) => print_error(&chain(&error), if error.is_misuse() { MISUSED } else { FAILED }),
    }
}
