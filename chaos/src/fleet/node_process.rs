//! The process of one node. Its settings come from the environment, and its commands from standard input.

use std::io::{self, Write};
use std::sync::Arc;

use holdfast_node::bootstrap::{Node, NodeError, ThreadHooks};
use holdfast_node_base::error_chain::chain;
use holdfast_node_config::{Config, Sources};

use super::command::{Command, Status};
use super::counters::{Counters, counters, turn_ended};
use super::worker_thread;

/// Runs a node until standard input ends.
///
/// # Errors
/// [`io::Error`] if its settings or a command are wrong.
pub fn run_node() -> io::Result<()> {
    tracing_subscriber::fmt().with_writer(io::stderr).with_ansi(false).init();
    let config = Config::load(&Sources::default().with_environment())
        .map_err(|mistakes| io::Error::other(mistakes.to_string()))?;
    let failed = |error: NodeError| drop(counters().status.fault.replace(chain(&error)));
    let hooks = ThreadHooks {
        run_worker: worker_thread::run,
        hub_turned: || turn_ended(|status| &mut status.hub_micros),
    };
    // Commands are answered while the node starts. It ends with the process.
    std::thread::spawn(move || {
        Node::start_with(&config, Arc::new(failed), hooks).map_or_else(failed, std::mem::forget)
    });
    for line in io::stdin().lines() {
        let mut numbers = Vec::new();
        match serde_json::from_str(&line?)? {
            Command::Status => {}
            Command::Received => numbers.clone_from(&counters().numbers),
            Command::Begin { round } => *counters() = Counters { round, ..Counters::default() },
            command => worker_thread::send(command),
        }
        let status = Status { numbers, ..counters().status.clone() };
        writeln!(io::stdout(), "{}", serde_json::to_string(&status)?)?;
    }
    // The usual exit destroys the globals of RocksDB under its threads.
    signal_hook::low_level::exit(0)
}
