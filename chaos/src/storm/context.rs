//! Access of the faults to cluster and clients, and the log of the faults.

use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use holdfast_chaos_checkers::history::{Event, EventKind};
use holdfast_chaos_net::proxy::Proxy;
use holdfast_chaos_net::seed::Seed;
use serde::Serialize;

use crate::cluster::{Cluster, Node, View};
use crate::workload::NodeAddresses;
use crate::workload::recorder::Signals;

/// Cluster, signals to the clients, and log of the faults.
pub(super) struct StormContext<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) signals: Arc<Signals>,
    /// Addresses that clients connect to.
    pub(super) addresses: NodeAddresses,
    /// Time that a node has to serve after its start.
    pub(super) recovery_timeout: Duration,
    /// Whether the present round has only one kind of fault.
    pub(super) is_single_fault: AtomicBool,
    fault_log: Mutex<FaultLog>,
    seals: Mutex<Seals>,
    aborted: AtomicBool,
    kills: AtomicU32,
}

/// What is known of the reshapes that seal partitions.
#[derive(Default)]
struct Seals {
    /// The most partitions that any node has reported.
    partitions: Option<usize>,
    /// Time at which that number was first seen.
    seen_at: Duration,
    /// Time of the first request for a reshape since then.
    requested_at: Option<Duration>,
}

/// Injected faults, as events of the history and as spans of the report.
#[derive(Default)]
pub(super) struct FaultLog {
    pub(super) events: Vec<Event>,
    pub(super) spans: Vec<Span>,
}

/// An injected fault with its start and end.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Span {
    /// Name of the fault.
    pub(super) nemesis: &'static str,
    /// Affected nodes, from 1; empty if only clients are affected.
    pub(super) nodes: Vec<usize>,
    /// Affected links, each from one node to another.
    pub(super) links: Vec<(usize, usize)>,
    /// Description of the fault.
    pub(super) words: String,
    /// Start, in seconds since the start of the storm.
    pub(super) from: f64,
    /// End, in the same unit; absent until the fault ends.
    pub(super) to: Option<f64>,
}

/// Identifies a fault that has not ended, for [`StormContext::end_fault`].
#[must_use]
pub(super) struct SpanId(usize);

impl<'a> StormContext<'a> {
    pub(super) fn new(
        cluster: &'a Cluster,
        signals: &Arc<Signals>,
        recovery_timeout: Duration,
    ) -> StormContext<'a> {
        let addresses =
            cluster.members().into_iter().map(|node| cluster.nodes()[node].mqtt().clone()).collect();
        StormContext {
            cluster,
            signals: Arc::clone(signals),
            addresses: NodeAddresses::new(addresses),
            recovery_timeout,
            fault_log: Mutex::default(),
            seals: Mutex::default(),
            is_single_fault: AtomicBool::new(false),
            aborted: AtomicBool::new(false),
            kills: AtomicU32::new(0),
        }
    }

    fn lock_log(&self) -> MutexGuard<'_, FaultLog> {
        self.fault_log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Time since the start of the storm.
    pub(super) fn now(&self) -> Duration {
        self.signals.start.elapsed()
    }

    pub(super) fn record(&self, kind: EventKind) {
        let mut fault_log = self.lock_log();
        let at = self.now();
        fault_log.events.push(Event { at, kind });
    }

    /// A reshape is about to be requested.
    pub(super) fn note_reshape_request(&self) {
        self.seals.lock().unwrap_or_else(PoisonError::into_inner).requested_at.get_or_insert(self.now());
    }

    /// A node reports its number of partitions. A new one shows that a reshape has sealed the former partitions.
    pub(super) fn note_partitions(&self, count: usize) {
        let mut seals = self.seals.lock().unwrap_or_else(PoisonError::into_inner);
        if count > *seals.partitions.get_or_insert(count) {
            self.record(EventKind::Sealed { since: seals.requested_at.unwrap_or(seals.seen_at) });
            *seals = Seals { partitions: Some(count), seen_at: self.now(), requested_at: None };
        }
    }

    /// Records the start of a fault that affects these nodes and links, counted from 0.
    pub(super) fn begin_fault(
        &self,
        nemesis: &'static str,
        (nodes, links): (&[usize], &[(usize, usize)]),
        words: String,
    ) -> SpanId {
        self.record(EventKind::Struck(words.clone()));
        let from = self.now().as_secs_f64();
        let nodes = nodes.iter().map(|node| node + 1).collect();
        let links = links.iter().map(|(from, to)| (from + 1, to + 1)).collect();
        let spans = &mut self.lock_log().spans;
        spans.push(Span { nemesis, nodes, links, words, from, to: None });
        SpanId(spans.len() - 1)
    }

    /// Records the end of a fault.
    pub(super) fn end_fault(&self, id: SpanId) {
        let to = self.now().as_secs_f64();
        let mut fault_log = self.lock_log();
        let span = &mut fault_log.spans[id.0];
        span.to = Some(to);
        let words = format!("over: {}", span.words);
        drop(fault_log);
        self.record(EventKind::Struck(words));
    }

    /// Start and end of each fault of this kind so far.
    pub(super) fn times_of(&self, nemesis: &str) -> Vec<Range<Duration>> {
        let time = |span: &Span| {
            Duration::from_secs_f64(span.from)..span.to.map_or(Duration::MAX, Duration::from_secs_f64)
        };
        self.lock_log().spans.iter().filter(|span| span.nemesis == nemesis).map(time).collect()
    }

    /// Returns the log of the faults.
    pub(super) fn into_log(self) -> FaultLog {
        self.fault_log.into_inner().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends the storm early. All waits return.
    pub(super) fn abort(&self) {
        self.aborted.store(true, Ordering::SeqCst);
    }

    pub(super) fn is_aborted(&self) -> bool {
        self.aborted.load(Ordering::SeqCst)
    }

    /// Waits for `time`, or until the storm is aborted.
    pub(super) fn sleep(&self, time: Duration) {
        let until = Instant::now() + time;
        while Instant::now() < until && !self.is_aborted() {
            thread::sleep((until - Instant::now()).min(Duration::from_millis(10)));
        }
    }

    pub(super) fn node(&self, index: usize) -> &Node {
        &self.cluster.nodes()[index]
    }

    /// A random member of the cluster.
    pub(super) fn random_node(&self, seed: &mut Seed) -> usize {
        let members = self.cluster.members();
        members[seed.below(members.len() as u64) as usize]
    }

    /// All members except these.
    pub(super) fn other_members(&self, nodes: &[usize]) -> Vec<usize> {
        let members = self.cluster.members().into_iter();
        members.filter(|node| !nodes.contains(node)).collect()
    }

    /// The cluster as the first member sees it that answers, other than `node`.
    pub(super) fn view_of_other(&self, node: usize) -> Option<View> {
        self.other_members(&[node]).into_iter().find_map(|other| self.node(other).view().ok())
    }

    /// All nodes except these, including those that may join meanwhile.
    pub(super) fn all_other_nodes(&self, nodes: &[usize]) -> Vec<usize> {
        (0..self.cluster.nodes().len()).filter(|node| !nodes.contains(node)).collect()
    }

    /// Records a kill and kills the node.
    pub(super) fn kill(&self, index: usize) -> io::Result<()> {
        let count = self.kills.fetch_add(1, Ordering::SeqCst) + 1;
        self.record(EventKind::Killed(count));
        self.node(index).kill()
    }

    /// Returns the proxy.
    ///
    /// # Errors
    /// [`io::ErrorKind::Unsupported`] if the cluster has none. Faults that need one are not injected then.
    pub(super) fn proxy(&self) -> io::Result<&Proxy> {
        self.cluster.proxy().ok_or_else(|| io::ErrorKind::Unsupported.into())
    }
}

/// A random duration between two limits in milliseconds.
pub(super) fn random_duration(seed: &mut Seed, least: u64, most: u64) -> Duration {
    Duration::from_millis(least + seed.below(most - least + 1))
}
