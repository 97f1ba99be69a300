//! A whole node without threads. The simulation runs hub, workers, readers and tasks one turn at a time.
//!
//! The work is divided as in a real node: a worker ends its turn with batches that are sent one by one, and others may
//! run between them.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::http::StatusCode;
use holdfast_cluster::Identity;
use holdfast_cluster::link::{Net, SingleNodeNet};
use holdfast_cluster::shape::ClusterShape;
use holdfast_cluster::time::ClusterTime;
use holdfast_log::{Reader, Store};
use holdfast_node::bootstrap::{broker, file_access};
use holdfast_node_access::Method;
use holdfast_node_base::clock::Clock;
use holdfast_node_base::error_chain::chain;
use holdfast_node_base::feature::LEVEL;
use holdfast_node_base::routing::Routing;
use holdfast_node_channel::history::HistoryRequest;
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_channel::{Event, Mailbox, ReadRequest, Request, ServiceCall};
use holdfast_node_context::environment::{Now, Outgoing, WorkerContext};
use holdfast_node_hub as hub;
use holdfast_node_hub::{Hub, HubConfig, HubError, OpenError};
use holdfast_node_kafka::{Service, ServiceConfig};
use holdfast_node_reader::LogReader;
use holdfast_node_state::session::op::Kind;
use holdfast_node_worker::worker::UnreadInput;

use super::backup;
use super::clock::{SimClock, Time};
use super::disk::SimDisk;
use super::exchange::{ApiRequest, Exchange};
use super::history_thread::HistoryThread;
use super::inbox::Inbox;
use super::net::{SimNet, SimNetwork};
use super::node_config::{NodeConfig, REPLICAS};
use super::socket::Socket;
use super::targets::Targets;
use super::tasks::{TaskChannels, Tasks};
use super::worker_thread::{Batch, Sockets, WorkerThread};
use super::writer::SimWriter;

/// Interval of the timers of workers and hub, in microseconds.
const TICK_MICROS: u64 = 50_000;
/// Longest wait of a log reader for requests, in microseconds.
pub(super) const READER_IDLE_MICROS: u64 = 200_000;
/// A shorter wait of the hub cannot cost the lease, in microseconds.
const STALL_MICROS_MIN: u64 = 1_000_000;
/// Each start takes one of them. Steps are slow, so only a long interval holds publishes for several turns.
const COMMIT_INTERVALS: [Duration; 3] = [Duration::ZERO, Duration::from_millis(4), Duration::from_millis(40)];
/// Records that a paced node expects in a round. Bursts of quick clients still reach them.
const ROUND_RECORDS: u64 = 8;
/// Time between two publications of the `$SYS` topics.
const SYS_INTERVAL: Duration = Duration::from_secs(10);

fn commit_interval(config: &NodeConfig, seed: u64) -> Duration {
    let [.., longest] = COMMIT_INTERVALS;
    match config.timing {
        Some(timing) => timing.commit_interval,
        None if config.is_fleet => longest,
        None => COMMIT_INTERVALS[seed as usize % COMMIT_INTERVALS.len()],
    }
}

/// A backlog keeps the order of a connection only while group times agree as closely.
const TIME_JUMP_MS_MAX: u64 = 3_000;

/// Clock, disk and network of a node.
#[derive(Clone)]
pub(super) struct NodeEnvironment {
    pub(super) time: Arc<Time>,
    pub(super) clock: Arc<SimClock>,
    pub(super) disk: Arc<SimDisk>,
    /// The network and the index of the node; `None` on a single node.
    pub(super) network: Option<(Arc<SimNetwork>, usize)>,
    /// The shape in the identity file. `None`: that of the settings.
    pub(super) shape: Arc<Mutex<Option<ClusterShape>>>,
    pub(super) targets: Arc<Targets>,
}

/// The error with which a process ends to start anew with another shape.
pub(super) const RESHAPED: &str = "reshaped";

impl NodeEnvironment {
    /// The identity of the node, with the last shape that it has learnt.
    pub(super) fn identity(&self, config: &NodeConfig) -> Identity {
        let mut identity = config.identity.clone();
        self.shape
            .lock()
            .expect("no panic under the lock")
            .iter()
            .for_each(|shape| identity.set_shape(shape));
        identity
    }

    pub(super) fn set_shape(&self, shape: ClusterShape) {
        *self.shape.lock().expect("no panic under the lock") = Some(shape);
    }

    /// Lets a node that knows no time of the cluster yet read its own clock, and not that of this machine.
    fn with_own_date<T>(&self, start: impl FnOnce() -> T) -> T {
        let time = Arc::new(ClusterTime::default());
        time.set_date_base(self.clock.wall().max(self.clock.set_from()));
        time.during(Duration::ZERO, start)
    }

    /// Does what the process does when its hub ends, and describes the error.
    fn hub_failed(&self, error: HubError) -> String {
        let HubError::Reshaped(shape) = error else { return chain(&error) };
        self.set_shape(*shape);
        RESHAPED.to_owned()
    }

    fn net(&self) -> Box<dyn Net + Send> {
        match self.network.clone() {
            None => Box::new(SingleNodeNet),
            Some((network, node)) => {
                let (time, disk) = (Arc::clone(&self.time), Arc::clone(&self.disk));
                Box::new(SimNet { network, time, disk, node })
            }
        }
    }

    fn kafka(&self, opened: &mut hub::OpenedHub, config: &NodeConfig, seed: u64) -> Service {
        let inbox = Arc::new(Mailbox::blocking());
        Service::without_threads(ServiceConfig {
            node: opened.hub.node(),
            worker: opened.connect_kafka(Arc::clone(&inbox)),
            inbox,
            log: opened.log_access(),
            route: opened.route,
            clock: Arc::clone(&self.clock) as Arc<dyn Clock>,
            clock_offset: Arc::clone(&opened.clock_offset),
            seed,
            fault: config.fault,
        })
    }
}

fn worker_threads(
    opened: &hub::OpenedHub,
    config: &NodeConfig,
    inboxes: Vec<Arc<Mailbox<Event>>>,
) -> Vec<WorkerThread> {
    let place = WorkerContext {
        worker: 0,
        workers: config.workers,
        node: opened.hub.node(),
        boot: opened.boot,
        route: opened.route,
        shared: Arc::clone(&opened.shared),
        connected_clients: Arc::new(AtomicUsize::new(0)),
    };
    let thread =
        |(worker, inbox)| WorkerThread::new(WorkerContext { worker, ..place.clone() }, config, inbox);
    (0u32..).zip(inboxes).map(thread).collect()
}

pub(super) struct Node {
    pub(super) hub: Hub,
    requests: Inbox<Request>,
    hub_tick_at: u64,
    /// See [`NodeConfig::is_fleet`].
    is_fleet: bool,
    writer: SimWriter,
    /// End of a wait of the hub for the disk. Until then the hub does nothing, and its messages are not seen.
    busy_until: u64,
    catchup: LogReader,
    catchup_turned_at: u64,
    reads: Inbox<ReadRequest>,
    history: HistoryThread,
    /// `None` unless the node is whole: see [`NodeConfig::files`].
    tasks: Option<Tasks>,
    threads: Vec<WorkerThread>,
    /// Questions of the workers to the services of providers.
    service_calls: Vec<ServiceCall>,
    environment: NodeEnvironment,
    /// Difference between group time and the monotonic clock, in milliseconds.
    ahead: Arc<AtomicU64>,
    /// Whether the node has ever served, so that clients can connect.
    pub(super) open: bool,
    pub(super) reader: Reader,
    pub(super) route: Routing,
    pub(super) shared: Arc<SharedState>,
    pub(super) kafka: Option<Service>,
    /// Operations that the workers have given to session groups, and those of them that commit a window.
    pub(super) session_operations: u64,
    pub(super) window_commits: u64,
}

impl Node {
    /// Starts a node from its disk.
    ///
    /// # Errors
    /// Description of the error if the node cannot start. The caller checks whether a fault of the disk explains it.
    pub(super) fn open(
        config: &NodeConfig,
        environment: &NodeEnvironment,
        seed: u64,
    ) -> Result<Node, String> {
        let hub_inbox = Arc::new(Mailbox::blocking());
        let inboxes: Vec<Arc<Mailbox<Event>>> =
            (0..config.workers).map(|_| Arc::new(Mailbox::blocking())).collect();
        let whole = config.files.as_ref().map(|files| &*files.config);
        let access = whole.map(file_access).transpose().map_err(|error| chain(&error))?;
        let hub_config = HubConfig {
            identity: environment.identity(config),
            store: Arc::clone(&environment.disk) as Arc<dyn Store>,
            log: config.log.clone(),
            seed,
            founding_key: config.key.clone(),
            limits: config.limits,
            replicas: whole.map_or(REPLICAS as u32, |whole| whole.replicas),
            placement: config.placement.clone(),
            clock: Arc::clone(&environment.clock) as Arc<dyn Clock>,
            inbox: Arc::clone(&hub_inbox),
            workers: inboxes.clone(),
            flush_on_thread: false,
            commit_interval: commit_interval(config, seed),
            fsync: "always".to_owned(),
            level: LEVEL,
            fault: config.fault,
            ignore_local_replicas: config.ignore_local_replicas,
            advertised: String::new(),
            members: config.members.clone(),
            joined: config.joins,
            net: environment.net(),
            answer_non_member: Box::new(|_| None),
            lease: config.lease,
            access: Arc::new(access.unwrap_or_default()),
            sys_interval: whole.map_or(SYS_INTERVAL, |whole| whole.mqtt.sys_interval),
        };
        let opened = environment.with_own_date(|| hub::open(hub_config)).map_err(|error| match error {
            OpenError::Hub(error) => environment.hub_failed(error),
            other => chain(&other),
        })?;
        let mut node = Self::of_hub(opened, config, environment, hub_inbox, inboxes, seed);
        node.tasks = whole.map(|whole| Tasks::start(whole, node.task_channels(config))).transpose()?;
        whole.iter().for_each(|whole| node.shared.set_memory_max(whole.memory_max));
        Ok(node)
    }

    fn task_channels(&self, config: &NodeConfig) -> TaskChannels {
        let hub = &self.requests.mailbox;
        TaskChannels {
            broker: broker(Arc::clone(hub), Arc::clone(&self.history.inbox)),
            backup: backup::reader(self.environment.identity(config), Arc::clone(&self.environment.disk)),
            hub: Arc::clone(hub),
            workers: self.threads.iter().map(|thread| Arc::clone(&thread.inbox.mailbox)).collect(),
            shared: Arc::clone(&self.shared),
            clock: Arc::clone(&self.environment.clock) as Arc<dyn Clock>,
            targets: Arc::clone(&self.environment.targets),
        }
    }

    /// Adds the other threads to a hub.
    fn of_hub(
        mut opened: hub::OpenedHub,
        config: &NodeConfig,
        environment: &NodeEnvironment,
        hub_inbox: Arc<Mailbox<Request>>,
        inboxes: Vec<Arc<Mailbox<Event>>>,
        seed: u64,
    ) -> Node {
        config
            .read_thresholds
            .into_iter()
            .for_each(|thresholds| opened.shared.set_read_thresholds(thresholds));
        let (route, reader, open) = (opened.route, opened.reader.clone(), opened.hub.serving());
        let clock = Arc::clone(&environment.clock) as Arc<dyn Clock>;
        let history = HistoryThread::new(opened.log_access(), route, clock);
        let reads = Arc::new(Mailbox::blocking());
        let stop = Arc::new(AtomicBool::new(false));
        let catchup =
            LogReader::new(opened.log_access(), reads.clone(), inboxes.clone(), route.partitions(), stop);
        let threads = worker_threads(&opened, config, inboxes);
        let writes = opened.hub.detach_writes();
        config.step.into_iter().for_each(|step| opened.hub.set_sweep_step(step as u32));
        let draws_pace = !config.is_fleet && config.timing.is_none();
        // A quarter of the starts. Fleets count their syncs by a fixed interval.
        if draws_pace && seed.is_multiple_of(4) {
            opened.hub.adapt_commit_interval();
        }
        // Two fifths of the starts, so paced nodes meet each other and unpaced ones.
        if draws_pace && seed % 5 < 2 {
            opened.hub.assume_fleet(ROUND_RECORDS);
        }
        Node {
            kafka: config.has_kafka.then(|| environment.kafka(&mut opened, config, seed)),
            writer: SimWriter::new(
                writes,
                Arc::clone(&environment.disk),
                seed,
                config.timing.map(|timing| timing.sync),
            ),
            hub: opened.hub,
            requests: Inbox::new(hub_inbox),
            hub_tick_at: 0,
            is_fleet: config.is_fleet,
            busy_until: 0,
            catchup,
            catchup_turned_at: 0,
            reads: Inbox::new(reads),
            history,
            tasks: None,
            threads,
            service_calls: Vec::new(),
            environment: environment.clone(),
            ahead: opened.clock_offset,
            open,
            reader,
            route,
            shared: opened.shared,
            session_operations: 0,
            window_commits: 0,
        }
    }

    pub(super) fn is_serving(&self) -> bool {
        self.hub.serving()
    }

    /// Whether the hub waits for its disk so long that the lease may end meanwhile.
    pub(super) fn is_stalled(&self) -> bool {
        self.busy_until > self.environment.time.micros() + STALL_MICROS_MIN
    }

    /// Waits for an earlier message that a worker has given up since the last call.
    pub(super) fn take_order_timeouts(&mut self, worker: usize) -> u64 {
        let thread = &mut self.threads[worker];
        let total = thread.worker.order_timeouts();
        total - std::mem::replace(&mut thread.order_timeouts, total)
    }

    pub(super) fn has_delayed_message(&self) -> bool {
        self.threads.iter().any(|thread| thread.worker.has_delayed_message())
    }

    /// Passes a query of an operator to the hub.
    pub(super) fn ask(&self, query: holdfast_node_channel::query::Query) {
        self.send(Request::Query(query));
    }

    /// Passes a request to the hub.
    pub(super) fn send(&self, request: Request) {
        self.requests.mailbox.send_one(request);
    }

    /// Answers the open questions to HTTP services. `service` makes the status and body of a response from the body of a request.
    pub(super) fn answer_service_calls(&mut self, service: &mut impl FnMut(&[u8]) -> (u16, Vec<u8>)) {
        for ServiceCall { worker, connection, question, .. } in self.service_calls.drain(..) {
            let Method::Service(method) = question.provider.method() else { continue };
            let (status, body) = service(&question.body);
            let status = StatusCode::from_u16(status).expect("a status of HTTP");
            let answer = method.answer(status, &body, &question.client_id, question.user.as_deref());
            self.threads[worker as usize]
                .inbox
                .mailbox
                .send_one(Event::ServiceAnswered { connection, answer });
        }
    }

    /// Sends a request to the admin API.
    pub(super) fn request(&self, request: ApiRequest) -> Exchange {
        self.tasks.as_ref().expect("the node is whole").request(request)
    }

    pub(super) fn reload_integrations(&self) {
        self.tasks.iter().for_each(Tasks::reload_integrations);
    }

    /// Tells the runner that the node stops. Returns whether it has ended.
    pub(super) fn stop_runner(&self) -> bool {
        self.tasks.as_ref().is_none_or(Tasks::stop_runner)
    }

    pub(super) fn has_woken_tasks(&self) -> bool {
        self.tasks.as_ref().is_some_and(|tasks| tasks.is_woken() || self.history.is_woken())
    }

    pub(super) fn is_writing(&self) -> bool {
        self.writer.is_writing()
    }

    /// Whether admin API, runner or the reader of the history have work.
    pub(super) fn tasks_due(&self) -> bool {
        let is_due =
            |tasks: &Tasks| tasks.is_due(self.environment.clock.monotonic()) || self.history.is_woken();
        // What a hub has answered is not seen while it waits for the disk.
        self.environment.time.micros() >= self.busy_until && self.tasks.as_ref().is_some_and(is_due)
    }

    /// Runs one turn of them. Returns whether any had been woken.
    pub(super) fn tasks_turn(&mut self) -> bool {
        let was_woken = self.has_woken_tasks();
        let now = self.environment.clock.monotonic();
        Arc::clone(&self.shared.time).during(now, || {
            self.history.turn();
            self.tasks.iter_mut().filter(|tasks| tasks.is_due(now)).for_each(|tasks| tasks.turn(now));
        });
        was_woken
    }

    /// Passes a question to the reader of the history.
    pub(super) fn ask_history(&self, request: HistoryRequest) {
        self.history.inbox.send_one(request);
    }

    pub(super) fn history_turn(&mut self) {
        self.history.turn();
    }

    pub(super) fn workers(&self) -> usize {
        self.threads.len()
    }

    /// Reads of the log that the workers have asked for.
    pub(super) fn reads(&self) -> u64 {
        self.threads.iter().map(|thread| thread.reads).sum()
    }

    /// Synced writes of the log writer.
    pub(super) fn syncs(&self) -> u64 {
        self.writer.syncs
    }

    /// Writes of derived state, which are not synced.
    pub(super) fn state_writes(&self) -> u64 {
        self.environment.disk.state_writes()
    }

    /// Whether the hub has work.
    pub(super) fn hub_due(&mut self) -> bool {
        self.requests.fill();
        let now = self.environment.time.micros();
        let net =
            || self.environment.network.as_ref().is_some_and(|(network, node)| network.has_input(*node, now));
        now >= self.busy_until
            && (!self.requests.taken.is_empty()
                || now >= self.hub_tick_at
                || self.writer.is_due(now)
                || net())
    }

    /// Ends a write that is due, and runs one turn of the hub. Returns false if it had no work.
    ///
    /// # Errors
    /// Description of the error if the hub failed. The node ends then.
    pub(super) fn hub_turn(&mut self) -> Result<bool, String> {
        if !self.hub_due() {
            return Ok(false);
        }
        let now = self.environment.time.micros();
        if self.writer.finish(now, &self.requests.mailbox) {
            return Ok(true);
        }
        self.requests.fill();
        for request in &mut self.requests.taken {
            if let Request::Publish(batch) = request
                && self.is_fleet
            {
                batch.is_urgent = false;
                batch.quick_records = 0;
            }
        }
        let serving_base = self.hub.serving().then(|| self.ahead.load(Ordering::Relaxed));
        let monotonic = self.environment.clock.monotonic();
        let turned =
            Arc::clone(&self.shared.time).during(monotonic, || self.hub.turn(&mut self.requests.taken));
        if let Some(before) = serving_base {
            let jump_ms = self.ahead.load(Ordering::Relaxed).abs_diff(before);
            assert!(jump_ms <= TIME_JUMP_MS_MAX, "group time jumps by {jump_ms} ms under a node that serves");
        }
        self.hub_tick_at = now + self.hub.timeout().as_micros() as u64;
        self.writer.hub_turned(now, self.hub.serving().then(|| self.hub.renewal_due_at()));
        self.busy_until = now + self.environment.disk.take_sync_wait();
        self.open |= self.hub.serving();
        turned.map(|()| true).map_err(|error| self.environment.hub_failed(error))
    }

    /// Whether the log reader has requests.
    pub(super) fn catchup_due(&mut self) -> bool {
        self.reads.fill();
        !self.reads.taken.is_empty() || self.catchup.has_events()
    }

    /// Runs one turn of the log reader. Returns false if it had no requests.
    ///
    /// # Errors
    /// Description of the error if the reader failed. The node ends then.
    pub(super) fn catchup_turn(&mut self) -> Result<bool, String> {
        let any = self.catchup_due();
        let turned = self.catchup.turn(&mut self.reads.taken);
        turned.map(|()| any).map_err(|error| chain(&error))
    }

    /// Runs one turn of the log reader if it has requests, or has waited long for some.
    ///
    /// # Errors
    /// As [`Node::catchup_turn`].
    pub(super) fn catchup_turn_if_due(&mut self) -> Result<bool, String> {
        let now = self.environment.time.micros();
        if !self.catchup_due() && now < self.catchup_turned_at + READER_IDLE_MICROS {
            return Ok(false);
        }
        self.catchup_turned_at = now;
        self.catchup_turn()
    }

    /// Runs a whole turn of a worker. Returns false if there was no work.
    pub(super) fn run_worker_turn(&mut self, number: usize, sockets: &mut Sockets) -> bool {
        if !self.worker_due(number) {
            return false;
        }
        // These choices run the timers if they are due, take the events, and end the turn.
        for choice in [3, 1, 2] {
            self.worker_turn(number, choice, sockets);
        }
        while let Some(batch) = self.threads[number].batches.pop_front() {
            self.send_batch(number, batch, sockets);
        }
        true
    }

    /// Whether a worker has work.
    pub(super) fn worker_due(&mut self, number: usize) -> bool {
        let (now, busy) = (self.environment.time.micros(), self.busy_until);
        let thread = &mut self.threads[number];
        thread.take_events(now >= busy);
        !thread.inbox.taken.is_empty()
            || !thread.batches.is_empty()
            || thread.turn_open
            || now >= thread.ticked_at + TICK_MICROS
    }

    /// Runs one part of a worker's turn. `choice` selects it if there are several. Returns false if there was no work.
    pub(super) fn worker_turn(&mut self, number: usize, choice: u64, sockets: &mut Sockets) -> bool {
        let monotonic = self.environment.clock.monotonic();
        Arc::clone(&self.shared.time).during(monotonic, || self.part_of_worker_turn(number, choice, sockets))
    }

    fn part_of_worker_turn(&mut self, number: usize, choice: u64, sockets: &mut Sockets) -> bool {
        self.set_now(number);
        let (now, busy) = (self.environment.time.micros(), self.busy_until);
        let thread = &mut self.threads[number];
        if let Some(batch) = thread.batches.pop_front() {
            self.send_batch(number, batch, sockets);
            return true;
        }
        if now >= thread.ticked_at + TICK_MICROS && choice.is_multiple_of(3) {
            thread.ticked_at = now;
            thread.worker.tick(
                |key| {
                    let number = thread.slots.get(key.slot as usize).copied().flatten();
                    number
                        .and_then(|number| sockets.get(&number))
                        .is_some_and(|socket| !socket.to_worker.is_empty() || socket.ended)
                },
                &UnreadInput::NONE,
            );
            thread.turn_open = true;
        } else if thread.turn_open && choice.is_multiple_of(2) {
            self.end_turn(number);
        } else {
            thread.take_events(now >= busy);
            if thread.inbox.taken.is_empty() && thread.turn_open {
                self.end_turn(number);
            } else {
                let any = !thread.inbox.taken.is_empty();
                thread.turn_open |= any;
                thread.inbox.taken.drain(..).for_each(|event| thread.worker.event(event));
                return any;
            }
        }
        true
    }

    /// Whether a worker has no work until its next timer.
    pub(super) fn worker_idle(&mut self, number: usize) -> bool {
        let thread = &self.threads[number];
        thread.batches.is_empty() && !thread.turn_open
    }

    fn set_now(&mut self, number: usize) {
        let clock = &self.environment.clock;
        let monotonic = u64::try_from(clock.monotonic().as_millis()).unwrap_or(u64::MAX);
        let group = monotonic + self.ahead.load(Ordering::Relaxed);
        self.threads[number].worker.now = Now { monotonic, group };
    }

    fn end_turn(&mut self, number: usize) {
        let peers = self.threads.len();
        let thread = &mut self.threads[number];
        let mut outgoing = Outgoing::default();
        outgoing.peers.resize_with(peers, Vec::new);
        thread.worker.end_turn(&mut outgoing);
        let peers = outgoing.peers.into_iter().enumerate();
        thread.batches.extend(peers.map(|(peer, events)| Batch::Peer(peer, events)));
        thread.batches.push_back(Batch::Hub(outgoing.requests));
        thread.batches.push_back(Batch::Reads(outgoing.reads));
        for request in outgoing.replays {
            self.history.replay(request, Arc::clone(&thread.inbox.mailbox));
        }
        if self.tasks.is_some() {
            outgoing
                .topic_counts
                .into_iter()
                .for_each(|counts| self.history.inbox.send_one(HistoryRequest::Counted(counts)));
        }
        for check in outgoing.secret_checks {
            thread
                .inbox
                .mailbox
                .send_one(Event::SecretChecked { connection: check.connection, result: check.run() });
        }
        self.service_calls.extend(outgoing.service_calls);
        let mut dirty = Vec::new();
        thread.worker.take_dirty(&mut dirty);
        thread.batches.extend(dirty.into_iter().map(Batch::Write));
        thread.batches.retain(|batch| match batch {
            Batch::Hub(requests) => !requests.is_empty(),
            Batch::Reads(reads) => !reads.is_empty(),
            Batch::Peer(_, events) => !events.is_empty(),
            Batch::Write(_) => true,
        });
        thread.turn_open = thread.worker.has_more();
    }

    fn send_batch(&mut self, number: usize, batch: Batch, sockets: &mut Sockets) {
        match batch {
            Batch::Hub(mut requests) => {
                requests.iter().for_each(|request| self.count_session_operation(request));
                self.requests.mailbox.send(&mut requests);
            }
            Batch::Reads(mut reads) => {
                self.threads[number].reads += reads.len() as u64;
                self.reads.mailbox.send(&mut reads);
            }
            Batch::Peer(peer, mut events) => self.threads[peer].inbox.mailbox.send(&mut events),
            Batch::Write(slot) => self.threads[number].write(slot, sockets),
        }
    }

    fn count_session_operation(&mut self, request: &Request) {
        match request {
            Request::SessionOp { op, .. } | Request::UnansweredSessionOp { op, .. } => {
                self.session_operations += 1;
                self.window_commits += u64::from(matches!(**op, Kind::Window(_)));
            }
            Request::OrderedDetach(..) | Request::Reconnect(_) => self.session_operations += 1,
            _ => {}
        }
    }

    /// The socket that the next part of a worker's turn writes to.
    pub(super) fn next_written_socket(&self, number: usize) -> Option<u64> {
        let thread = &self.threads[number];
        let Batch::Write(slot) = thread.batches.front()? else { return None };
        thread.slots.get(*slot as usize).copied().flatten()
    }

    /// Hands a new connection to its worker.
    pub(super) fn accept(&mut self, number: u64, sockets: &mut Sockets) {
        let Some(socket) = sockets.get_mut(&number).filter(|socket| !socket.accepted) else { return };
        self.set_now(socket.worker);
        let thread = &mut self.threads[socket.worker];
        if !thread.batches.is_empty() {
            return;
        }
        let key = thread.worker.accept((socket.address, 1).into());
        if let Some(conn) = thread.worker.conn(key) {
            conn.peer.set_listener(socket.listener, None);
        }
        let slot = key.slot as usize;
        if thread.slots.len() <= slot {
            thread.slots.resize(slot + 1, None);
        }
        thread.slots[slot] = Some(number);
        (socket.key, socket.accepted) = (Some(key), true);
    }

    /// Whether the worker could read from or write to this socket now.
    pub(super) fn readable(&mut self, socket: &Socket) -> bool {
        let thread = &mut self.threads[socket.worker];
        // A worker ends its turn before it reads again.
        if !thread.batches.is_empty() {
            return false;
        }
        let Some(key) = socket.key else { return !socket.accepted };
        let Some(conn) = thread.worker.conn(key) else { return false };
        let writable = conn.blocked && (socket.room() > 0 || socket.abandoned && socket.ended);
        let waits =
            !socket.to_worker.is_empty() || socket.ended || conn.input_waits && !conn.input.is_empty();
        writable || waits && !conn.reads_paused()
    }

    /// The worker reads up to `bytes` from a socket, or its end.
    pub(super) fn read(&mut self, number: u64, bytes: usize, sockets: &mut Sockets) {
        let Some(socket) = sockets.get_mut(&number) else { return };
        let Some(key) = socket.key else { return };
        self.set_now(socket.worker);
        let thread = &mut self.threads[socket.worker];
        // A worker ends its turn before it reads again.
        if !thread.batches.is_empty() {
            return;
        }
        let Some(conn) = thread.worker.conn(key) else { return };
        if conn.blocked && (socket.room() > 0 || socket.abandoned && socket.ended) {
            conn.blocked = false;
            thread.worker.writable(key);
            thread.turn_open = true;
        }
        let Some(conn) = thread.worker.conn(key).filter(|conn| !conn.reads_paused()) else {
            return;
        };
        let mut read = std::mem::take(&mut conn.input);
        if conn.input_waits && !read.is_empty() {
            thread.input(key, &read);
            return;
        }
        if socket.to_worker.is_empty() && socket.ended {
            thread.remove(key, number, sockets);
            return;
        }
        read.extend(socket.to_worker.drain(..bytes.min(socket.to_worker.len())));
        thread.input(key, &read);
    }

    /// Connections that began or ceased to be served since the last call: number, and the epoch of the session or
    /// `None`.
    pub(super) fn changed_sessions(&mut self, sockets: &mut Sockets) -> Vec<(u64, Option<u64>)> {
        let host = self.environment.network.as_ref().map_or(0, |(_, node)| *node);
        let mut changed = Vec::new();
        for (number, socket) in sockets.iter_mut().filter(|(_, socket)| socket.host == host) {
            let worker = self.threads.get_mut(socket.worker).map(|thread| &mut thread.worker);
            let conn = socket.key.and_then(|key| worker.and_then(|worker| worker.conn(key)));
            let epoch = conn.and_then(|conn| conn.session()).map(|session| session.epoch);
            if epoch.is_some() != std::mem::replace(&mut socket.open, epoch.is_some()) {
                changed.push((*number, epoch));
            }
        }
        // Ended connections first: a worker releases a session before another one takes it over.
        changed.sort_by_key(|(_, epoch)| epoch.is_some());
        changed
    }

    /// Tells the workers to close their connections, because the node stops.
    pub(super) fn stop_workers(&self) {
        self.threads.iter().for_each(|thread| thread.inbox.mailbox.send_one(Event::Stop));
    }

    /// Stops the node as SIGTERM does: clients are disconnected, and everything is synced.
    pub(super) fn stop(mut self, sockets: &mut Sockets) -> Result<(), String> {
        // `Hub::run` reads only its mailbox, so what was taken while the hub was busy goes back, in its order.
        self.requests.fill();
        self.requests.mailbox.send(&mut self.requests.taken);
        for number in 0..self.threads.len() {
            self.set_now(number);
            self.flush(number, sockets);
            self.threads[number].worker.event(Event::Stop);
            self.threads[number].turn_open = true;
            self.flush(number, sockets);
        }
        self.requests.mailbox.send_one(Request::Stop);
        self.hub.run(|| ()).map_err(|error| self.environment.hub_failed(error))
    }

    fn flush(&mut self, number: usize, sockets: &mut Sockets) {
        // The limit is for sessions with more messages than their window holds.
        for _ in 0..100 {
            match self.threads[number].batches.pop_front() {
                Some(batch) => self.send_batch(number, batch, sockets),
                None if self.threads[number].turn_open => self.end_turn(number),
                None => break,
            }
        }
    }
}
