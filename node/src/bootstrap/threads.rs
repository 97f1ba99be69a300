//! The threads of a node, and the channels between them.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;

use holdfast_cluster::rollback::refusal;
use holdfast_cluster::shape::ClusterShape;
use holdfast_cluster::{ClusterRecord, Identity};
use holdfast_log::{ReadError, RocksStore, Store};
use holdfast_node_access::FileAccess;
use holdfast_node_authentication::Verifiers;
use holdfast_node_base::clock::Clock;
use holdfast_node_base::feature::LEVEL;
use holdfast_node_base::metrics::{Counters, count_torn_writes};
use holdfast_node_channel::history::HistoryRequest;
use holdfast_node_channel::query::backup::BackupReader;
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_channel::thread_progress::ThreadKind;
use holdfast_node_channel::{Event, Mailbox, ReadRequest, Request, Wake};
use holdfast_node_config::Config;
use holdfast_node_context::counters::WorkerCounters;
use holdfast_node_context::environment::WorkerContext;
use holdfast_node_driver::{self as driver, Channels, Wakeup};
use holdfast_node_hub::{self as hub, HubConfig, HubError, OpenError, OpenedHub};
use holdfast_node_reader::{HistoryReader, LogReader};
use holdfast_node_state::meta::ClusterKey;
use holdfast_node_transport::TransportConfig;
use holdfast_node_worker::worker::Worker;
use tokio::sync::Notify;

use super::foreign_cluster::ForeignClusterCheck;
use super::formation::Membership;
use super::settings::{fsync_name, limits, log_config, settings, store_config};
use super::thread_stop::ThreadStop;
use super::{NodeError, chain};
use crate::backup::BackupSource;

/// Interval between two checks of a node that waits to serve.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The threads of a node.
pub(super) struct Threads {
    pub(super) hub: JoinHandle<Result<(), NodeError>>,
    pub(super) catchup: JoinHandle<Result<(), ReadError>>,
    pub(super) history: JoinHandle<()>,
    pub(super) workers: Vec<JoinHandle<std::io::Result<()>>>,
    pub(super) shared: Arc<SharedState>,
    /// Set when the hub first serves.
    serving: Arc<AtomicBool>,
}

impl Threads {
    /// Waits for the threads that use the store, which were told to end.
    ///
    /// # Errors
    /// [`NodeError`] of a thread that has failed, or if the hub is stuck.
    pub(super) fn join(self, stop: &mut ThreadStop) -> Result<(), NodeError> {
        // All three end before an error is returned: see `Node::close_store`.
        let hub = stop.join(self.hub);
        let catchup = stop.join(self.catchup);
        let history = stop.join(self.history);
        let stuck =
            || NodeError::Ended("the hub is stuck, so the node exits without its last writes".to_owned());
        hub.ok_or_else(stuck)?.map_err(|_| NodeError::Panicked("hub"))??;
        catchup.transpose().map_err(|_| NodeError::Panicked("catchup"))?.transpose()?;
        history.transpose().map_err(|_| NodeError::Panicked("history"))?;
        Ok(())
    }
}

/// Channels and clock that several threads use.
pub(super) struct NodeChannels {
    pub(super) clock: Arc<dyn Clock>,
    pub(super) wakeups: Vec<Wakeup>,
    pub(super) workers: Vec<Arc<Mailbox<Event>>>,
    pub(super) inbox: Arc<Mailbox<Request>>,
    pub(super) history: Arc<Mailbox<HistoryRequest>>,
    pub(super) stop: Arc<AtomicBool>,
    /// Layers of each listener for MQTT clients, by its number.
    pub(super) transports: Arc<[TransportConfig]>,
    hooks: ThreadHooks,
    pub(super) kafka: Arc<Mailbox<Event>>,
    pub(super) kafka_wakeup: Arc<Notify>,
}

/// Wakes a task of tokio.
struct NotifyWake(Arc<Notify>);

impl Wake for NotifyWake {
    fn wake(&self) {
        self.0.notify_one();
    }
}

/// Lets a benchmark take the place of the sockets, and time the turns of the hub.
#[derive(Clone, Copy)]
pub struct ThreadHooks {
    /// Runs on the thread of each worker.
    pub run_worker: fn(Worker, Channels) -> std::io::Result<()>,
    /// Called by the hub after each turn.
    pub hub_turned: fn(),
}

impl Default for ThreadHooks {
    fn default() -> Self {
        Self { run_worker: driver::run, hub_turned: || () }
    }
}

/// Called from another thread when the node has failed.
pub type Failed = Arc<dyn Fn(NodeError) + Send + Sync>;

/// What the hub gets besides the settings.
pub(super) struct Resources {
    /// Seed of its random numbers.
    pub(super) seed: u64,
    /// Files that the store may keep open.
    pub(super) store_files: usize,
    /// Users and rules of the files.
    pub(super) access: FileAccess,
    /// Gets the function that reads backups.
    pub(super) backup: Arc<OnceLock<BackupReader>>,
}

impl NodeChannels {
    pub(super) fn new(
        config: &Config,
        clock: Arc<dyn Clock>,
        (inbox, history): (Arc<Mailbox<Request>>, Arc<Mailbox<HistoryRequest>>),
        transports: Arc<[TransportConfig]>,
        hooks: ThreadHooks,
    ) -> Self {
        let wakeups: Vec<Wakeup> = (0..config.workers).map(|_| Wakeup::default()).collect();
        let workers =
            wakeups.iter().map(|wakeup| Arc::new(Mailbox::waking(Box::new(wakeup.clone())))).collect();
        let kafka_wakeup = Arc::new(Notify::new());
        Self {
            clock,
            wakeups,
            kafka: Arc::new(Mailbox::waking(Box::new(NotifyWake(Arc::clone(&kafka_wakeup))))),
            kafka_wakeup,
            workers,
            inbox,
            history,
            stop: Arc::new(AtomicBool::new(false)),
            transports,
            hooks,
        }
    }

    /// Opens the store of the data directory and the hub.
    ///
    /// # Errors
    /// [`NodeError`] if the directory is damaged or cannot be used. The caller ends the process.
    pub(super) fn open(
        &self,
        config: &Config,
        membership: Membership,
        resources: Resources,
    ) -> Result<OpenedHub, NodeError> {
        let Resources { seed, store_files, access, backup } = resources;
        let store = Arc::new(RocksStore::open(&config.data_dir, &store_config(config, store_files))?);
        for file in store.torn_files() {
            tracing::warn!(file = %file.display(), "dropped an unfinished write, which was never acknowledged");
        }
        count_torn_writes(store.torn_files().len() as u64);
        Identity::mark_started(&config.data_dir)?;
        let held_link = membership.held_link(config);
        let Membership { identity, members, joined, net, answer, advertised, link, .. } = membership;
        let source = BackupSource::new(&store, Arc::clone(&self.inbox), identity.clone());
        backup.get_or_init(|| Box::new(move |request, send| source.read(request, send)));
        let store: Arc<dyn Store> = store;
        let mut opened = hub::open(HubConfig {
            identity,
            store,
            log: log_config(config),
            seed,
            founding_key: random_key()?,
            limits: limits(config),
            replicas: config.replicas,
            placement: super::settings::placement(config),
            clock: Arc::clone(&self.clock),
            inbox: Arc::clone(&self.inbox),
            workers: self.workers.clone(),
            flush_on_thread: true,
            commit_interval: config.storage.commit_interval,
            fsync: fsync_name(config.storage.fsync).to_owned(),
            level: config.pretence.level.unwrap_or(LEVEL),
            fault: config.fault,
            ignore_local_replicas: config.ignore_local_replicas,
            advertised,
            members,
            joined,
            net,
            answer_non_member: answer,
            lease: config.cluster.lease,
            access: Arc::new(access),
            sys_interval: config.mqtt.sys_interval,
        })
        .map_err(|error| match error {
            OpenError::Hub(HubError::Reshaped(shape)) => adopt_shape(&config.data_dir, &shape),
            other => other.into(),
        })?;
        opened.shared.set_memory_max(config.memory_max);
        opened.shared.set_read_thresholds(super::settings::read_thresholds(config));
        if !config.storage.is_commit_interval_set {
            opened.hub.adapt_commit_interval();
        }
        if let Some(link) = link {
            link.spawn(opened.shared.threads.watch(ThreadKind::Link).keep_stepping());
        }
        if let Some(link) = held_link {
            link.release(config, opened.registered_address())?;
        }
        Ok(opened)
    }

    /// Waits until this node serves: the other nodes grant its boot epoch.
    ///
    /// # Errors
    /// [`NodeError`] if the node is stopped, has failed, or reaches only nodes of another cluster. The threads have
    /// ended then.
    pub(super) fn wait_until_serving(
        &self,
        threads: Threads,
        stopping: &AtomicBool,
        foreign_check: &mut ForeignClusterCheck,
    ) -> Result<Threads, NodeError> {
        while !threads.serving.load(Ordering::Acquire) {
            let stopped = stopping.load(Ordering::Acquire);
            let checked = foreign_check.check();
            if stopped || checked.is_err() || threads.hub.is_finished() {
                self.inbox.send_one(Request::Stop);
                self.stop.store(true, Ordering::Release);
                for worker in &self.workers {
                    worker.send_one(Event::Stop);
                }
                let mut stop = ThreadStop::new(Arc::clone(&threads.shared));
                threads.join(&mut stop)?;
                return Err(checked.err().unwrap_or(NodeError::Stopped));
            }
            std::thread::park_timeout(POLL_INTERVAL);
        }
        Ok(threads)
    }

    /// Starts all threads.
    ///
    /// # Errors
    /// [`NodeError::Thread`] if a thread cannot be started. The caller ends the process.
    pub(super) fn spawn(
        &self,
        config: &Config,
        opened: OpenedHub,
        verifiers: &Verifiers,
        failed: &Failed,
    ) -> Result<Threads, NodeError> {
        let reads: Arc<Mailbox<ReadRequest>> = Arc::new(Mailbox::blocking());
        let log = opened.log_access();
        let OpenedHub { hub, boot, route, shared, clock_offset, serving, .. } = opened;
        let (node, hooks) = (hub.node(), self.hooks);
        let report = Arc::clone(failed);
        let dir = config.data_dir.clone();
        let hub = named("hub", move || {
            hub.run(hooks.hub_turned).map_err(|error| hub_failed(error, &dir, &report))
        })?;
        let history =
            HistoryReader::new(log.clone(), route, Arc::clone(&self.history), Arc::clone(&self.clock));
        let stop = Arc::clone(&self.stop);
        let history = named("history", move || history.run(&stop))?;
        let stop = Arc::clone(&self.stop);
        let catchup = LogReader::new(log, Arc::clone(&reads), self.workers.clone(), route.partitions(), stop);
        let report = Arc::clone(failed);
        let catchup = named("catchup", move || {
            catchup.run().inspect_err(|error| report(NodeError::Ended(chain(error))))
        })?;
        let settings = Arc::new(settings(config));
        let connected_clients = Arc::new(AtomicUsize::new(0));
        let mut workers = Vec::new();
        for (number, wakeup) in (0u32..).zip(&self.wakeups) {
            let context = WorkerContext {
                worker: number,
                workers: u32::try_from(config.workers).expect("a handful"),
                node,
                boot,
                route,
                shared: Arc::clone(&shared),
                connected_clients: Arc::clone(&connected_clients),
            };
            let channels = Channels {
                inbox: Arc::clone(&self.workers[number as usize]),
                wakeup: wakeup.clone(),
                hub: Arc::clone(&self.inbox),
                reads: Arc::clone(&reads),
                history: Arc::clone(&self.history),
                verifiers: verifiers.clone(),
                peers: self.workers.clone(),
                clock: Arc::clone(&self.clock),
                clock_offset: Arc::clone(&clock_offset),
                transports: Arc::clone(&self.transports),
            };
            let settings = Arc::clone(&settings);
            let thread = named("worker", move || {
                let worker = Worker::new(context, settings, WorkerCounters::new(Counters::new()));
                (hooks.run_worker)(worker, channels)
            })?;
            workers.push(thread);
        }
        Ok(Threads { hub, catchup, history, workers, shared, serving })
    }
}

/// Writes the new shape of the cluster into the data directory. The node has to start again with it.
fn adopt_shape(dir: &Path, shape: &ClusterShape) -> NodeError {
    ClusterRecord::write_shape(dir, shape).map_or_else(NodeError::from, |()| NodeError::Reshaped)
}

/// Marks a directory that must not start again, and reports the error with which the hub has ended.
fn hub_failed(error: HubError, dir: &Path, report: &Failed) -> NodeError {
    if let HubError::Reshaped(shape) = &error {
        let adopted = adopt_shape(dir, shape);
        let ended = if matches!(adopted, NodeError::Reshaped) {
            NodeError::Reshaped
        } else {
            NodeError::Ended(chain(&adopted))
        };
        report(ended);
        return adopted;
    }
    let marked = match &error {
        HubError::Removed { .. } => Identity::mark_removed(dir),
        HubError::Rollback(cause) => refusal::write(dir, cause.to_string()),
        _ => Ok(()),
    };
    if let Err(error) = marked {
        tracing::warn!("{}", chain(&error));
    }
    if let HubError::Rollback(cause) = error {
        let refused = || NodeError::Refused { path: dir.to_owned(), reason: cause.to_string() };
        report(refused());
        return refused();
    }
    report(NodeError::Ended(chain(&error)));
    error.into()
}

/// Random key of the cluster. It counts only if this node founds the cluster.
fn random_key() -> Result<ClusterKey, NodeError> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(|error| NodeError::Random(error.into()))?;
    Ok(ClusterKey::new(bytes))
}

pub(super) fn named<T: Send + 'static>(
    name: &str,
    run: impl FnOnce() -> T + Send + 'static,
) -> Result<JoinHandle<T>, NodeError> {
    holdfast_node_base::threads::builder(name).spawn(run).map_err(NodeError::Thread)
}
