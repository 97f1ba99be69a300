//! `holdfast start`: runs a node until a signal or a failure ends it.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_node::bootstrap::{Node, NodeError};
use holdfast_node::service_manager::{ServiceState, notify};
use holdfast_node_base::error_chain::chain;
use holdfast_node_cli::output::{FAILED, MISUSED, SUCCESS, print_error, print_misuse};
use holdfast_node_config::{Config, ListenerKind};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::log_output;

/// The target of these log lines. Scripts wait for `holdfast: ready`.
const PROGRAM: &str = "holdfast";
/// Time for closing listeners and clients after a stall.
const CLOSE_TIME: Duration = Duration::from_secs(1);

/// Returns the exit code.
pub(crate) fn run(config: &Config) -> u8 {
    log_output::install(config.log_format);
    // Messages, hashes and keys in the data directory are for the user of the node only.
    rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
    for warning in &config.warnings {
        tracing::warn!(target: PROGRAM, "{warning}");
    }
    let (sender, events) = std::sync::mpsc::channel();
    let stopping = Arc::new(AtomicBool::new(false));
    if let Err(error) = signals(sender.clone(), Arc::clone(&stopping)) {
        return print_misuse(&error);
    }
    let failed = Arc::new(move |error| {
        if matches!(error, NodeError::Stalled(_)) {
            drop(sender.send(MainEvent::Stalled));
            exit_stalled(&error);
        }
        drop(sender.send(MainEvent::Failed(error)));
    });
    let node = match Node::start(config, failed, &stopping) {
        Ok(node) => node,
        Err(NodeError::Stopped) => {
            tracing::info!(target: PROGRAM, "stopped before the node served clients");
            exit_now(SUCCESS);
        }
        Err(NodeError::Reshaped) => start_anew(&stopping),
        Err(error) => {
            let wrong = matches!(
                error,
                NodeError::Listen { .. }
                    | NodeError::FewFiles { .. }
                    | NodeError::Identity(_)
                    | NodeError::Alone { .. }
                    | NodeError::CopyOfSingleNode { .. }
                    | NodeError::Refused { .. }
                    | NodeError::MovedWithoutSeeds { .. }
                    | NodeError::Duplicate { .. }
                    | NodeError::Join(_)
                    | NodeError::NoAdvertise(_)
                    | NodeError::OtherCluster { .. }
                    | NodeError::Certificate { .. }
                    | NodeError::RanAlone { .. }
                    | NodeError::ListenerCertificate { .. }
                    | NodeError::Access(_)
                    | NodeError::Form(_)
                    | NodeError::Link(_)
                    | NodeError::NoLinkKey(_)
            ) || matches!(&error, NodeError::Convert(error) if error.is_misuse())
                || matches!(&error, NodeError::Restore(error) if error.is_misuse());
            print_misuse(&chain(&error));
            exit_now(if wrong { MISUSED } else { FAILED });
        }
    };
    log_ready(&node, config);
    report_state(ServiceState::Ready);
    serve(node, &events, &stopping)
}

/// Handles events until one ends the node. Returns the exit code.
fn serve(node: Node, events: &std::sync::mpsc::Receiver<MainEvent>, stopping: &AtomicBool) -> u8 {
    loop {
        match events.recv() {
            Ok(MainEvent::CheckFiles) => {
                tracing::info!(
                    target: PROGRAM,
                    "SIGHUP: reloading users, rules, secrets, certificates and integrations; settings need a restart"
                );
                node.check_access_files();
            }
            Ok(MainEvent::Stalled) => {
                node.close_store();
                std::thread::park_timeout(CLOSE_TIME);
                exit_now(FAILED);
            }
            Ok(MainEvent::Failed(NodeError::Reshaped)) => {
                node.close_store();
                start_anew(stopping);
            }
            Ok(MainEvent::Failed(error)) => {
                tracing::error!(target: PROGRAM, "{}", chain(&error));
                node.close_store();
                exit_now(if matches!(error, NodeError::Refused { .. }) { MISUSED } else { FAILED });
            }
            Ok(MainEvent::Stop) | Err(_) => break,
        }
    }
    tracing::info!(target: PROGRAM, "stopping");
    report_state(ServiceState::Stopping);
    match node.stop() {
        Ok(()) => SUCCESS,
        // After an error a thread may still use the store.
        Err(NodeError::Reshaped) => exit_now(SUCCESS),
        Err(error @ NodeError::ThreadsLeft(_)) => {
            tracing::warn!(target: PROGRAM, "{error}");
            exit_now(SUCCESS)
        }
        Err(error) => exit_now(print_error(&chain(&error), FAILED)),
    }
}

/// Replaces the program of this process by itself, because all threads size their tables by the shape of the cluster. The process
/// id stays, so a service manager sees no restart.
fn start_anew(stopping: &AtomicBool) -> ! {
    if stopping.load(Ordering::Acquire) {
        exit_now(SUCCESS);
    }
    tracing::info!(target: PROGRAM, "starting anew with the new shape of the cluster");
    // If a package has replaced the file meanwhile, only this link leads to the program that runs.
    let program =
        std::env::current_exe().ok().filter(|path| path.exists()).unwrap_or_else(|| "/proc/self/exe".into());
    let mut arguments = std::env::args_os();
    let error = Command::new(program).arg0(arguments.next().unwrap_or_default()).args(arguments).exec();
    tracing::error!(target: PROGRAM, "cannot start anew after a reshape: {error}; start this node again");
    exit_now(FAILED)
}

/// Logs `ready` with the bound addresses. Kinds without listeners are left out.
fn log_ready(node: &Node, config: &Config) {
    let addresses = |kind| {
        let texts: Vec<String> = node.mqtt(kind).iter().map(ToString::to_string).collect();
        Some(texts.join(",")).filter(|text| !text.is_empty()).map(tracing::field::display)
    };
    let sockets: Vec<_> =
        config.listeners.mqtt.iter().filter_map(|listener| listener.socket.as_ref()?.to_str()).collect();
    tracing::info!(
        target: PROGRAM,
        mqtt = addresses(ListenerKind::Mqtt),
        mqtts = addresses(ListenerKind::Mqtts),
        ws = addresses(ListenerKind::Ws),
        wss = addresses(ListenerKind::Wss),
        kafka = addresses(ListenerKind::Kafka),
        kafkas = addresses(ListenerKind::Kafkas),
        socket = (!sockets.is_empty()).then(|| sockets.join(",")),
        http = %node.http(),
        cluster = %node.cluster(),
        data_dir = %config.data_dir.display(),
        console = %console_url(node.http(), config),
        "ready"
    );
}

/// Address of the console for a browser on this machine.
fn console_url(http: std::net::SocketAddr, config: &Config) -> String {
    let scheme = if config.http.tls.is_some() { "https" } else { "http" };
    if http.ip().is_unspecified() {
        format!("{scheme}://localhost:{}/", http.port())
    } else {
        format!("{scheme}://{http}/")
    }
}

/// Reports a state to the service manager, if one has started this process.
fn report_state(state: ServiceState) {
    if let Err(error) = notify(state) {
        tracing::warn!(target: PROGRAM, "cannot report to the service manager (NOTIFY_SOCKET): {error}");
    }
}

/// Events for the main thread.
enum MainEvent {
    /// The node has failed.
    Failed(NodeError),
    /// The node is stalled, and another thread is about to end the process.
    Stalled,
    /// The process has to stop.
    Stop,
    /// The files of users and rules may have changed.
    CheckFiles,
}

/// Starts the thread that handles signals. SIGTERM and SIGINT stop the node gracefully, and SIGHUP reloads its files.
fn signals(sender: std::sync::mpsc::Sender<MainEvent>, stopping: Arc<AtomicBool>) -> std::io::Result<()> {
    let mut signals = Signals::new([SIGTERM, SIGINT, SIGHUP])?;
    std::thread::Builder::new().name("signals".to_owned()).spawn(move || {
        for signal in &mut signals {
            stopping.fetch_or(signal != SIGHUP, Ordering::Release);
            drop(sender.send(if signal == SIGHUP { MainEvent::CheckFiles } else { MainEvent::Stop }));
        }
    })?;
    Ok(())
}

/// Ends the process after a stall, whatever the other threads wait for.
fn exit_stalled(error: &NodeError) -> ! {
    let text = chain(error);
    // The log may be on the stalled disk.
    drop(
        std::thread::Builder::new()
            .name("last-log".to_owned())
            .spawn(move || tracing::error!(target: PROGRAM, "{text}")),
    );
    std::thread::park_timeout(CLOSE_TIME);
    exit_now(FAILED)
}

/// Ends the process while the store may be open. The usual exit destroys the globals of RocksDB: that waits for its threads, and
/// crashes ours.
fn exit_now(code: u8) -> ! {
    signal_hook::low_level::exit(code.into())
}
