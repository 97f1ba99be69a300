//! From a command to the code that runs it, and from its result to an exit code.

mod access;
mod certificates;
mod cluster;
mod passwords;

use std::path::PathBuf;
use std::time::Duration;

use clap::CommandFactory;
use holdfast_node_base::error_chain::chain;
use holdfast_node_import::emqx;

use crate::client::{ApiArgs, ApiClient, CallError};
use crate::commands::access::table;
use crate::commands::access_import::{plan_tbmq, store};
use crate::commands::apply::{ApplyArgs, ApplyError};
use crate::commands::export::export;
use crate::commands::node_names::number_of;
use crate::commands::payload::{AMBIGUOUS_PAYLOAD, PayloadArgs};
use crate::commands::resources::ResourceCommand;
use crate::commands::{nodes, status};
use crate::documents::{completions, write_manual};
use crate::help::arrange;
use crate::output::{FAILED, NEGATIVE, SUCCESS, print, print_bytes, print_error, print_line, print_misuse};
use crate::output::{with_api, with_file, with_report, with_verdict};
use crate::passwd::Change;
use crate::{
    BackupArgs, Cli, Command, ImportCommand, MosquittoArgs, RecoverArgs, RestoreArgs, SetAsideArgs, StartArgs,
};
use access::{block, role, run_access, user};
use certificates::certificates;
use cluster::{change_placement, check_before_upgrade, check_status, drain, hand_over, status};
use passwords::{change_password, read_password_text, set_password};

/// A command that starts a node, works on a data directory, or names the build. Only the program has the code for these.
#[derive(Debug)]
pub enum NodeCommand {
    /// `start`.
    Start(Box<StartArgs>),
    /// `check-config`, with its file.
    CheckConfig(PathBuf),
    /// `backup`.
    Backup(Box<BackupArgs>),
    /// `restore`.
    Restore(Box<RestoreArgs>),
    /// `recover`.
    Recover(Box<RecoverArgs>),
    /// `set-aside`.
    SetAside(Box<SetAsideArgs>),
    /// `convert`.
    Convert {
        /// The directory that is converted.
        data_dir: PathBuf,
        /// Those of the other nodes.
        other_dirs: Vec<PathBuf>,
    },
    /// `import mosquitto`.
    ImportMosquitto {
        /// Its arguments.
        args: Box<MosquittoArgs>,
        /// Whether it only reports.
        dry_run: bool,
    },
    /// `version`.
    Version,
}

/// Runs a command and returns its exit code, unless it needs the crates of a node.
///
/// # Errors
/// The command that is left to the caller.
pub fn run(command: Command) -> Result<u8, NodeCommand> {
    Ok(match command {
        Command::Start(args) => return Err(NodeCommand::Start(args)),
        Command::CheckConfig { config } => return Err(NodeCommand::CheckConfig(config)),
        Command::CheckUpgrade { api } => check_before_upgrade(&api),
        Command::Status { check: true, api, .. } => check_status(&api),
        Command::Status { partitions, api, .. } => status(&api, partitions),
        Command::Ready { api } => {
            api.of_one_node().map_or_else(|error| print_misuse(&error), |api| with_api(&api, status::ready))
        }
        Command::HandOver { force, wait, api } => hand_over(&api, force, Duration::from_secs(wait)),
        Command::Resource(command) => resource(&command),
        Command::Subscribe { args, api } => {
            exit_code(ApiClient::new(&api).and_then(|api| args.run(&api, print)))
        }
        Command::Context { command } => exit_code(
            command.run().map(|all| print(&table(&all, &["name", "current", "http", "token_file"]), &all)),
        ),
        Command::Messages { args, api } => with_api(&api, |api| args.run(api)),
        Command::Trace { args, api } => with_api(&api, |api| args.run(api)),
        Command::Clients { args, api } => with_api(&api, |api| args.run(api)),
        Command::Topics { args, api } => with_api(&api, |api| args.run(api)),
        Command::Publish { args, api } => with_payload(&api, &args.payload, |api| args.run(api)),
        Command::Request { args, api } => with_payload(&api, &args.payload, |api| args.run(api)),
        Command::Drain { node, undo: true, api, .. } => {
            with_report(&api, |api| nodes::undrain(api, number_of(api, &node)?))
        }
        Command::Drain { node, rate, wait, api, .. } => drain(&api, &node, rate, Duration::from_secs(wait)),
        Command::Placement(command) => change_placement(command),
        Command::Remove { node, force, wait, api } => with_report(&api, |api| {
            nodes::remove(api, number_of(api, &node)?, force, Duration::from_secs(wait), &mut |line| {
                print_line(line)
            })
        }),
        Command::Admin { command, api } => with_api(&api, |api| command.run(api, read_password_text)),
        Command::Token { command, api } => with_api(&api, |api| command.run(api)),
        Command::Backup(args) => return Err(NodeCommand::Backup(Box::new(args))),
        Command::Restore(args) => return Err(NodeCommand::Restore(Box::new(args))),
        Command::Export { users, api } => with_file(&api, |api| export(api, users)),
        Command::Apply { args, api } => apply(&args, &api),
        Command::Mute { args, api } => with_api(&api, |api| args.run(api)),
        Command::Recover(args) => return Err(NodeCommand::Recover(Box::new(args))),
        Command::SetAside(args) => return Err(NodeCommand::SetAside(Box::new(args))),
        Command::Convert { data_dir, other_dir } => {
            return Err(NodeCommand::Convert { data_dir, other_dirs: other_dir });
        }
        Command::Passwd { file, name, remove: true, .. } => change_password(&file, &name, Change::Remove),
        Command::Passwd { file, name, password_stdin, .. } => set_password(&file, &name, password_stdin),
        Command::Cert { command } => certificates(&command),
        Command::User { api, command } => with_api(&api, |api| user(api, command)),
        Command::Role { api, command } => with_api(&api, |api| role(api, command)),
        Command::Block { api, command } => with_api(&api, |api| block(api, command)),
        Command::Access { api, command } => run_access(&api, command),
        Command::Import { command, dry_run } => return import(command, dry_run),
        Command::Integration { api, command } => with_api(&api, |api| command.run(api)),
        Command::Completions { shell } => print_bytes(&completions(Cli::command(), shell)),
        Command::Man { out } => match write_manual(arrange(Cli::command()), &out) {
            Ok(()) => SUCCESS,
            Err(error) => print_error(&format!("cannot write to {}: {error}", out.display()), FAILED),
        },
        Command::Version => return Err(NodeCommand::Version),
    })
}

fn import(command: ImportCommand, dry_run: bool) -> Result<u8, NodeCommand> {
    Ok(match command {
        ImportCommand::Mosquitto(args) if args.out.is_none() && !dry_run => {
            print_misuse(&"name a directory with --out, or use --dry-run")
        }
        ImportCommand::Mosquitto(args) => {
            return Err(NodeCommand::ImportMosquitto { args: args.into(), dry_run });
        }
        ImportCommand::Emqx { args, api } => with_report(&api, |api| store(api, emqx::read(&args), dry_run)),
        ImportCommand::Tbmq { file, allow_no_password, api } => {
            with_report(&api, |api| store(api, plan_tbmq(&file, allow_no_password), dry_run))
        }
    })
}

fn with_payload(
    api: &ApiArgs,
    payload: &PayloadArgs,
    run: impl FnOnce(&ApiClient) -> Result<String, CallError>,
) -> u8 {
    if payload.is_ambiguous() { print_misuse(&AMBIGUOUS_PAYLOAD) } else { with_api(api, run) }
}

fn resource(command: &ResourceCommand) -> u8 {
    match command.capture() {
        Some(args) => exit_code(ApiClient::new(command.api()).and_then(|api| args.run(&api, print))),
        None if command.has_ambiguous_payload() => print_misuse(&AMBIGUOUS_PAYLOAD),
        None if command.is_check() => {
            with_verdict(command.api(), |api| command.run(api), |result| result["refusal"].is_null())
        }
        None => with_api(command.api(), |api| command.run(api)),
    }
}

fn apply(args: &ApplyArgs, node: &ApiArgs) -> u8 {
    let mut differs = false;
    let code = with_api(node, |api| {
        let applied = args.run(api, &mut |text, json| _ = print(text, json))?;
        differs = applied.differs;
        Ok::<_, ApplyError>(applied.summary)
    });
    if differs { NEGATIVE } else { code }
}

fn exit_code<T>(result: Result<T, CallError>) -> u8 {
    result.map_or_else(|error| print_error(&chain(&error), FAILED), |_| SUCCESS)
}
