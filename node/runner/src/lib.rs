//! The integration thread: it runs the integrations that the hub assigns to this node, each as a task.
//!
//! Formats, TLS and sockets of targets are on this thread, so a slow target delays no worker.
//!
//! On the paths of HTTP and of republishing each `select!` is `biased`, so that one seed decides a simulation.

mod batches;
mod transactions;
pub mod republish;
pub mod bridge;
mod schedule;
mod refusal_streak;
mod feed;
mod run;
pub mod target;
mod http;
mod kafka;
mod postgres;
mod arrived;
pub mod outbound;

use std::sync::Arc;
use std::time::Duration;

use holdfast_node_channel::thread_progress::ThreadKind;
use holdfast_node_integration::assignment::StartRun;
use holdfast_node_integration::settings::KindSettings;
use holdfast_node_integration::target_settings::TargetSettings;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::JoinSet;

use run::Run;

pub use run::RunnerContext;

/// Time that all runs have to end when the node stops.
const STOP_MAX: Duration = Duration::from_secs(1);

/// Runs integrations until [`RunnerContext::stopping`] is set or the hub has ended.
///
/// # Errors
/// [`std::io::Error`] if the runtime cannot be created. The caller ends the process.
pub fn run_thread(context: RunnerContext, starts: UnboundedReceiver<StartRun>) -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.spawn(context.outbound.shared.threads.watch(ThreadKind::Integration).keep_stepping());
    runtime.block_on(run_all(context, starts));
    // The resolution of a name cannot be cancelled, and must not delay the stop.
    runtime.shutdown_background();
    Ok(())
}

/// The work of [`run_thread`], in the current runtime.
pub async fn run_all(context: RunnerContext, mut starts: UnboundedReceiver<StartRun>) {
    let mut stopping = context.stopping.clone();
    let context = Arc::new(context);
    let mut runs = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            _ = stopping.changed() => break,
            Some(_) = runs.join_next() => {}
            start = starts.recv() => match start {
                Some(start) => drop(runs.spawn(run(Arc::new(Run::new(start, Arc::clone(&context)))))),
                None => break,
            },
        }
    }
    drop(starts);
    // A run that is late is dropped. Its messages are sent again.
    let _ = tokio::time::timeout(STOP_MAX, runs.join_all()).await;
}

async fn run(run: Arc<Run>) {
    match &run.assignment.settings.kind {
        KindSettings::Target(TargetSettings::Postgres(settings)) => transactions::run(&run, settings).await,
        KindSettings::Target(target) => batches::run(&run, target).await,
        KindSettings::Mqtt(settings) => bridge::run(&run, settings).await,
        KindSettings::Republish(settings) => republish::run(&run, settings).await,
    }
}
