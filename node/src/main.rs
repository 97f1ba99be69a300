//! The `holdfast` command.

use std::io::IsTerminal;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use clap::{CommandFactory, FromArgMatches};
use holdfast_cluster::link::cert::{self, CertError};
use holdfast_cluster::link::key as link_key;
use holdfast_log::NodeId;
use holdfast_node::admin::{self, AccessCommandError, ApiArgs, ApiClient, CallError, UserChange};
use holdfast_node::bootstrap::chain;
use holdfast_node::cli::{
    AccessCommand, BlockCommand, CertCommand, Cli, Command, MovesAction, PlacementCommand, RecoverArgs,
    RoleCommand, UserCommand, cert_text, client_cert_text, completions, server_cert_text, write_manual,
};
use holdfast_node::passwd::{self, Change, PasswdError};
use holdfast_node::recover;
use holdfast_node::version::{VERSION, commit};
use holdfast_node_base::threads::STACK_BYTES;
use holdfast_node_cli::commands::access_import::{plan_mosquitto, plan_tbmq, store};
use holdfast_node_cli::commands::apply::{ApplyArgs, ApplyError};
use holdfast_node_cli::commands::check_upgrade::check_upgrade;
use holdfast_node_cli::commands::documents::set_block;
use holdfast_node_cli::commands::export::export;
use holdfast_node_cli::commands::payload::{AMBIGUOUS_PAYLOAD, PayloadArgs};
use holdfast_node_cli::commands::rebalance::{empty_node, rebalance};
use holdfast_node_cli::commands::resources::ResourceCommand;
use holdfast_node_cli::commands::status::{StatusLayout, check, status_in};
use holdfast_node_cli::commands::{access::table, nodes::force_hand_over};
use holdfast_node_cli::help::arrange;
use holdfast_node_cli::{ImportCommand, build_text, with_suggestion};
use holdfast_node_import::emqx;
use serde_json::json;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag::register_conditional_shutdown;

mod backup_commands;
mod set_aside_command;
mod start;
mod settings_check;
mod log_output;
mod log_filter;
mod output;

use output::{
    FAILED, MISUSED, NEGATIVE, SUCCESS, print, print_bytes, print_error, print_line, print_misuse, with_api,
    with_file, with_report, with_verdict,
};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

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
    ExitCode::from(run(command))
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

/// Runs a command, and returns its exit code.
fn run(command: Command) -> u8 {
    match command {
        Command::Start(args) => match settings_check::load(&args.sources()) {
            Ok(config) => start::run(&config),
            Err(code) => code,
        },
        Command::CheckConfig { config } => settings_check::check_config(&config),
        Command::CheckUpgrade { api } => check_before_upgrade(&api),
        Command::Status { check: true, api, .. } => check_status(&api),
        Command::Status { partitions, api, .. } => status(&api, partitions),
        Command::Ready { api } => {
            api.of_one_node().map_or_else(|error| print_misuse(&error), |api| with_api(&api, admin::ready))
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
        Command::Drain { node, undo: true, api, .. } => with_report(&api, |api| admin::undrain(api, node)),
        Command::Drain { node, rate, wait, api, .. } => drain(&api, node, rate, Duration::from_secs(wait)),
        Command::Placement(command) => change_placement(command),
        Command::Remove { node, force, wait, api } => with_report(&api, |api| {
            admin::remove(api, node, force, Duration::from_secs(wait), &mut |line| print_line(line))
        }),
        Command::Admin { command, api } => with_api(&api, |api| command.run(api, read_password_text)),
        Command::Token { command, api } => with_api(&api, |api| command.run(api)),
        Command::Backup(args) => backup_commands::backup(&args),
        Command::Restore(args) => backup_commands::restore(&args),
        Command::Export { users, api } => with_file(&api, |api| export(api, users)),
        Command::Apply { args, api } => apply(&args, &api),
        Command::Mute { args, api } => with_api(&api, |api| args.run(api)),
        Command::Recover(args) => recover(args),
        Command::SetAside(args) => set_aside_command::run(args),
        Command::Convert { data_dir, other_dir } => convert(&data_dir, &other_dir),
        Command::Passwd { file, name, remove: true, .. } => change_password(&file, &name, Change::Remove),
        Command::Passwd { file, name, password_stdin, .. } => set_password(&file, &name, password_stdin),
        Command::Cert { command } => certificates(&command),
        Command::User { api, command } => with_api(&api, |api| user(api, command)),
        Command::Role { api, command } => with_api(&api, |api| role(api, command)),
        Command::Block { api, command } => with_api(&api, |api| block(api, command)),
        Command::Access { api, command } => run_access(&api, command),
        Command::Import { command, dry_run } => import(command, dry_run),
        Command::Integration { api, command } => with_api(&api, |api| command.run(api)),
        Command::Completions { shell } => print_bytes(&completions(Cli::command(), shell)),
        Command::Man { out } => match write_manual(arrange(Cli::command()), &out) {
            Ok(()) => SUCCESS,
            Err(error) => print_error(&format!("cannot write to {}: {error}", out.display()), FAILED),
        },
        Command::Version => version(),
    }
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

fn run_access(args: &ApiArgs, command: AccessCommand) -> u8 {
    match command {
        AccessCommand::Import { .. } => with_report(args, |api| access(api, command)),
        AccessCommand::Test { check: true, .. } => {
            with_verdict(args, |api| access(api, command), |result| result["allowed"] == true)
        }
        AccessCommand::Test { .. } => with_api(args, |api| access(api, command)),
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

fn status(args: &ApiArgs, partitions: bool) -> u8 {
    let layout = if std::io::stdout().is_terminal() {
        StatusLayout::Terminal { partitions }
    } else {
        StatusLayout::Piped
    };
    with_api(args, |api| status_in(api, layout))
}

fn check_status(args: &ApiArgs) -> u8 {
    let mut code = 3;
    with_api(args, |api| {
        check(api).map(|(text, found)| {
            code = found;
            text
        })
    });
    code
}

fn check_before_upgrade(args: &ApiArgs) -> u8 {
    let mut has_found = false;
    let code = with_api(args, |api| {
        check_upgrade(api).map(|(text, found)| {
            has_found = found;
            text
        })
    });
    if has_found { FAILED } else { code }
}

fn hand_over(args: &ApiArgs, force: bool, wait: Duration) -> u8 {
    let run = if force { force_hand_over } else { admin::hand_over };
    match args.of_one_node() {
        Ok(args) => with_report(&args, |api| run(api, wait, &mut print_line)),
        Err(error) => print_misuse(&error),
    }
}

fn version() -> u8 {
    let (format, level) = (holdfast_cluster::FORMAT, holdfast_node::state::meta::LEVEL);
    print(
        &build_text(VERSION, format, level),
        &json!({ "version": env!("CARGO_PKG_VERSION"), "commit": commit(), "storage_format": format, "feature_level": level }),
    );
    SUCCESS
}

fn user(api: &ApiClient, command: UserCommand) -> Result<String, AccessCommandError> {
    let password = |stdin: bool| match stdin.then(read_password_text).transpose() {
        Ok(password) => Ok(password),
        Err(error) => Err(CallError::Password(error)),
    };
    let changed = |name: &str, change| admin::change_user(api, name, false, change);
    let path = |name: &str| format!("users/{}", admin::encode(name));
    match command {
        UserCommand::Add { name, roles, client_ids, password_stdin } => {
            let (password, roles, client_ids) = (password(password_stdin)?, Some(roles), Some(client_ids));
            let change = UserChange { roles, client_ids, password, ..UserChange::default() };
            admin::change_user(api, &name, true, change)
        }
        UserCommand::Password { name, password_stdin } => {
            let password = password(password_stdin)?;
            changed(&name, UserChange { generate: password.is_none(), password, ..UserChange::default() })
        }
        UserCommand::Roles { name, roles } => {
            changed(&name, UserChange { roles: Some(roles), ..UserChange::default() })
        }
        UserCommand::Disable { name } => {
            changed(&name, UserChange { enabled: Some(false), ..UserChange::default() })
        }
        UserCommand::Enable { name } => {
            changed(&name, UserChange { enabled: Some(true), ..UserChange::default() })
        }
        UserCommand::List => {
            admin::list_access(api, "users", &["user", "client_id", "roles", "disabled", "note"])
        }
        UserCommand::Show { name } => admin::show_access(api, &path(&name)),
        UserCommand::Remove { name } => admin::remove_access(api, &path(&name)),
    }
}

fn role(api: &ApiClient, command: RoleCommand) -> Result<String, AccessCommandError> {
    let path = |name: &str| format!("roles/{}", admin::encode(name));
    match command {
        RoleCommand::Set { name, file: Some(file), .. } | RoleCommand::Set { name, path: Some(file), .. } => {
            admin::set_role(api, &name, &file)
        }
        RoleCommand::Set { name, allow, replay, .. } => admin::allow_topics(api, &name, &allow, replay),
        RoleCommand::List => admin::list_access(api, "roles", &["name", "version", "changed"]),
        RoleCommand::Show { name } => admin::show_access(api, &path(&name)),
        RoleCommand::Remove { name } => admin::remove_access(api, &path(&name)),
    }
}

fn block(api: &ApiClient, command: BlockCommand) -> Result<String, AccessCommandError> {
    let path = |kind: &str, value: &str| format!("blocks/{kind}/{}", admin::encode(value));
    match command {
        BlockCommand::Add { kind, value, until, reason, discard_will } => {
            let block = json!({ "until": until, "reason": reason, "discard_will": discard_will });
            admin::add_block(api, (kind.text(), &value), &block)
        }
        BlockCommand::List => admin::list_access(api, "blocks", &["kind", "value", "until", "reason"]),
        BlockCommand::Show { kind, value } => admin::show_access(api, &path(kind.text(), &value)),
        BlockCommand::Set { kind, value, file } => set_block(api, kind.text(), &value, &file),
        BlockCommand::Remove { kind, value } => admin::remove_access(api, &path(kind.text(), &value)),
    }
}

fn access(api: &ApiClient, command: AccessCommand) -> Result<String, AccessCommandError> {
    match command {
        AccessCommand::Test { user, client_id, publish, subscribe, qos, retain, .. } => {
            let action = if publish.is_some() { "publish" } else { "subscribe" };
            let topic = publish.or(subscribe);
            let question = json!({
                "user": user, "client_id": client_id, "action": action, "topic": topic, "qos": qos, "retain": retain,
            });
            admin::test_access(api, &question)
        }
        AccessCommand::Import { mosquitto_passwords: Some(passwords), mosquitto_acl, dry_run, .. } => {
            store(api, plan_mosquitto(&passwords, mosquitto_acl.as_deref()), dry_run)
        }
        AccessCommand::Import { tbmq_csv, allow_no_password, dry_run, .. } => store(
            api,
            plan_tbmq(&tbmq_csv.expect("clap asks for one of the files"), allow_no_password),
            dry_run,
        ),
    }
}

fn import(command: ImportCommand, dry_run: bool) -> u8 {
    match command {
        ImportCommand::Mosquitto(args) if args.out.is_none() && !dry_run => {
            print_misuse(&"name a directory with --out, or use --dry-run")
        }
        ImportCommand::Mosquitto(args) => holdfast_node::import::import_mosquitto(&args, dry_run, print_line)
            .map_or_else(|error| print_error(&error, FAILED), |()| SUCCESS),
        ImportCommand::Emqx { args, api } => with_report(&api, |api| store(api, emqx::read(&args), dry_run)),
        ImportCommand::Tbmq { file, allow_no_password, api } => {
            with_report(&api, |api| store(api, plan_tbmq(&file, allow_no_password), dry_run))
        }
    }
}

fn certificates(command: &CertCommand) -> u8 {
    let (written, text) = match command {
        // The last file of each command.
        CertCommand::New { out, nodes, if_missing: true }
            if out.join(format!("node-{nodes}.key")).exists() =>
        {
            return SUCCESS;
        }
        CertCommand::Server { out, if_missing: true, .. } if out.join("server.key").exists() => {
            return SUCCESS;
        }
        CertCommand::Node { number, out, if_missing: true, .. }
            if out.join(format!("node-{number}.key")).exists() =>
        {
            return SUCCESS;
        }
        CertCommand::Node { number, authority, out, .. } => {
            let written = cert::write_node_files(authority, out, NodeId::new(u64::from(*number)));
            let text = written.iter().flatten().map(|path| format!("Created {}\n", path.display())).collect();
            (written, text)
        }
        CertCommand::Key { out } => {
            let id = link_key::write_file(out);
            let text = id.iter().map(|id| holdfast_node_cli::link_key_text(out, id)).collect();
            (id.map(|_| vec![out.clone()]), text)
        }
        CertCommand::New { out, nodes, .. } => (cert::write_files(out, *nodes), cert_text(out, *nodes)),
        CertCommand::Server { out, hosts, .. } => {
            (cert::write_server_files(out, hosts), server_cert_text(out))
        }
        CertCommand::Client { out, name } => {
            (cert::write_client_files(out, name), client_cert_text(out, name))
        }
    };
    match written {
        Ok(_) => {
            print_line(&text);
            SUCCESS
        }
        Err(error @ CertError::Exists(_)) => print_misuse(&error),
        Err(error) => print_error(&chain(&error), FAILED),
    }
}

/// Reads a password from standard input, without the line end.
fn read_password() -> std::io::Result<Vec<u8>> {
    use std::io::Read;
    let mut password = Vec::new();
    std::io::stdin().read_to_end(&mut password)?;
    let mut password = holdfast_node_base::text::without_mark(password);
    for end in [b'\n', b'\r'] {
        password.pop_if(|last| *last == end);
    }
    Ok(password)
}

/// The same as text, for the admin API.
fn read_password_text() -> std::io::Result<String> {
    String::from_utf8(read_password()?).map_err(std::io::Error::other)
}

fn set_password(file: &Path, name: &str, from_stdin: bool) -> u8 {
    match from_stdin.then(read_password).transpose() {
        Ok(password) => change_password(file, name, password.map_or(Change::Generate, Change::Set)),
        Err(error) => print_error(&error, FAILED),
    }
}

fn change_password(file: &Path, name: &str, change: Change) -> u8 {
    match passwd::change(file, name, change) {
        Ok(generated) => {
            print(generated.as_deref().unwrap_or_default(), &json!({ "user": name, "password": generated }));
            SUCCESS
        }
        Err(error @ (PasswdError::Name(_) | PasswdError::Empty)) => print_misuse(&error),
        Err(error) => print_error(&chain(&error), FAILED),
    }
}

fn drain(args: &ApiArgs, node: u64, rate: Option<u64>, wait: Duration) -> u8 {
    with_report(args, |api| {
        if let Some(rate) = rate {
            empty_node(api, node, rate, &mut print_line)?;
        }
        admin::drain(api, node, wait, &mut print_line)
    })
}

fn change_placement(command: PlacementCommand) -> u8 {
    match command {
        PlacementCommand::Replace { node, api } => with_api(&api, |api| admin::replace(api, node)),
        PlacementCommand::Maintenance { node, length, api, .. } => {
            with_api(&api, |api| admin::maintain(api, node, length))
        }
        PlacementCommand::Moves { action, api } => {
            with_api(&api, |api| admin::pause_moves(api, action == MovesAction::Pause))
        }
        PlacementCommand::Reshape { args, api: node } => {
            with_api(&node, |api| args.run(api, &node, &mut print_line))
        }
        PlacementCommand::Rebalance { rate, api } => {
            with_report(&api, |api| rebalance(api, rate, &mut print_line))
        }
    }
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
