//! The admin API and the runner of a simulated node. They are tasks of a runtime whose clock only the simulation moves.

use std::cell::Cell;
use std::sync::{Arc, Once, OnceLock};
use std::time::Duration;

use holdfast_node::bootstrap::{all_mistakes, http_access, outbound};
use holdfast_node_access::hosts::Hosts;
use holdfast_node_admin::{ApiState, BrokerHandle, IntegrationSetup, LocalNode, Monitor, Server};
use holdfast_node_api::secret::SecretDigest;
use holdfast_node_base::clock::Clock;
use holdfast_node_base::error_chain::chain;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::backup::BackupReader;
use holdfast_node_channel::query::integration::IntegrationQuery;
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_channel::{Event, Mailbox, Request};
use holdfast_node_config::{Config, NodeDescription};
use holdfast_node_runner::{RunnerContext, run_all};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::exchange::{ApiRequest, Exchange, OPERATOR_KEY};
use super::targets::Targets;

/// The resolution of the runtime's timers. There is at most one turn in this time.
const TURN: Duration = Duration::from_millis(1);
/// A timer of the tasks is late by at most this time.
const TICK: Duration = Duration::from_millis(25);
/// Time that the broker has to answer, as in a real node.
const ANSWER_MAX: Duration = Duration::from_secs(5);

thread_local! {
    /// The runtime catches the panic of a task, which would end a real node.
    static HAS_PANICKED: Cell<bool> = const { Cell::new(false) };
}

/// The parts of a node that its tasks use.
pub(super) struct TaskChannels {
    pub(super) broker: BrokerHandle,
    pub(super) backup: BackupReader,
    pub(super) hub: Arc<Mailbox<Request>>,
    pub(super) workers: Vec<Arc<Mailbox<Event>>>,
    pub(super) shared: Arc<SharedState>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) targets: Arc<Targets>,
}

pub(super) struct Tasks {
    runtime: Runtime,
    server: Server,
    integrations: Arc<IntegrationSetup>,
    runner: JoinHandle<()>,
    stopping: watch::Sender<bool>,
    /// The runtime's time when the node's monotonic clock was 0.
    origin: Instant,
    /// The monotonic time that the runtime has reached, in whole turns.
    reached: Duration,
}

impl Tasks {
    /// # Errors
    /// Description of the error if a file of the settings cannot be used.
    pub(super) fn start(config: &Config, channels: TaskChannels) -> Result<Self, String> {
        let TaskChannels { broker, backup, hub, workers, shared, clock, targets } = channels;
        watch_panics();
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.map_err(|error| error.to_string())?;
        let entered = runtime.enter();
        let outbound = outbound(config, &shared).map_err(|error| chain(&error))?;
        let outbound = outbound.with_simulated_targets(targets);
        let integrations = Arc::new(IntegrationSetup {
            dir: config.integrations.dir.clone(),
            outbound: OnceLock::from(outbound.clone()),
            ..IntegrationSetup::default()
        });
        if integrations.dir.is_some() {
            integrations.reload.notify_one();
        }
        let server = holdfast_node_admin::open_simulated(api_state(
            config,
            broker,
            backup,
            Arc::clone(&integrations),
        )?);
        let (sender, starts) = mpsc::unbounded_channel();
        hub.send_one(Request::Query(Query::Integration(IntegrationQuery::ThreadStarted(sender))));
        let reached = whole_turns(clock.monotonic());
        let stopping = watch::Sender::new(false);
        let context = RunnerContext { hub, workers, clock, outbound, stopping: stopping.subscribe() };
        let runner = runtime.spawn(run_all(context, starts));
        let origin = Instant::now() - reached;
        drop(entered);
        Ok(Self { runtime, server, integrations, runner, stopping, origin, reached })
    }

    pub(super) fn request(&self, request: ApiRequest) -> Exchange {
        Exchange::begin(&self.runtime, &self.server, request)
    }

    /// Reads `integrations.dir` at once.
    pub(super) fn reload_integrations(&self) {
        self.integrations.reload.notify_one();
    }

    /// Whether a task was woken since the last turn.
    pub(super) fn is_woken(&self) -> bool {
        self.runtime.metrics().global_queue_depth() > 0
    }

    /// Whether a turn is due at this monotonic time.
    pub(super) fn is_due(&self, now: Duration) -> bool {
        now >= self.reached + TICK || now >= self.reached + TURN && self.is_woken()
    }

    /// Runs all tasks until they wait, with the timers up to this monotonic time.
    pub(super) fn turn(&mut self, now: Duration) {
        let now = whole_turns(now);
        let skipped = now - TURN - self.reached;
        self.runtime.block_on(async {
            tokio::time::advance(skipped).await;
            // A paused clock moves on only when no task has work.
            tokio::time::sleep_until(self.origin + now).await;
        });
        self.reached = now;
        assert!(!HAS_PANICKED.take(), "a task has panicked");
    }

    /// Tells the runner that the node stops. Returns whether it has ended.
    pub(super) fn stop_runner(&self) -> bool {
        self.stopping.send_if_modified(|stopping| !std::mem::replace(stopping, true));
        self.runner.is_finished()
    }
}

fn api_state(
    config: &Config,
    broker: BrokerHandle,
    backup: BackupReader,
    integrations: Arc<IntegrationSetup>,
) -> Result<ApiState, String> {
    let operator_key = Arc::new(OnceLock::from(SecretDigest::of(OPERATOR_KEY)));
    let api = ApiState {
        broker,
        // The recorder is one for all nodes of the process.
        metrics: None,
        answer_max: ANSWER_MAX,
        node: Default::default(),
        hosts: Hosts::new(&config.http.hosts, config.cluster.hosts()),
        connections_max: 256,
        tls: None,
        access: http_access(config, &operator_key).map_err(|error| chain(&error))?,
        backup: Arc::new(OnceLock::from(backup)),
        monitor: Monitor::new(config),
        live: Default::default(),
        integrations,
        removals: Default::default(),
    };
    api.node.set(LocalNode {
        config: config.clone(),
        description: NodeDescription { settings: config.settings.clone(), ..NodeDescription::default() },
        connect: Box::new(|_| Err("a simulated node has no sockets")),
        find_mistakes: all_mistakes,
    });
    Ok(api)
}

fn whole_turns(time: Duration) -> Duration {
    Duration::from_millis(time.as_millis() as u64)
}

/// From now on, notes each panic of this thread.
fn watch_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let earlier = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            HAS_PANICKED.set(true);
            earlier(panic);
        }));
    });
    HAS_PANICKED.set(false);
}
