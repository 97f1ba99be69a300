//! What all tasks of the Kafka thread share: the state of the cluster, the time, and the way to the hub.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use holdfast_log::GroupId;
use holdfast_node_base::clock::Clock;
use holdfast_node_base::fault::Fault;
use holdfast_node_base::routing::{Partition, Routing, hash};
use holdfast_node_channel::kafka::{KafkaRequest, Topology};
use holdfast_node_channel::view::{View, Views};
use holdfast_node_channel::{Event, LogAccess, Mailbox, Request};
use tokio::sync::{Notify, oneshot};

use crate::timers::{OnDrop, Timers};

/// The node as its Kafka thread needs it.
pub struct ServiceConfig {
    /// Number of the node.
    pub node: u64,
    /// Number of the thread among the workers.
    pub worker: u32,
    /// Its events.
    pub inbox: Arc<Mailbox<Event>>,
    /// Log and hub.
    pub log: LogAccess,
    /// Partitions and session groups.
    pub route: Routing,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// Group time minus monotonic time, ms.
    pub clock_offset: Arc<AtomicU64>,
    /// A random number, so that no two processes use the same tokens.
    pub seed: u64,
    /// An injected fault.
    pub fault: Option<Fault>,
}

pub(crate) struct Context {
    pub(crate) config: ServiceConfig,
    pub(crate) timers: Timers,
    /// The boot epoch. 0: the node does not serve.
    pub(crate) boot: Cell<u64>,
    pub(crate) topology: RefCell<Topology>,
    /// Is told when one of these two changes.
    pub(crate) changed: Notify,
    pub(crate) views: RefCell<Arc<Views>>,
    /// Version of the meta group up to which the views are complete.
    pub(crate) views_version: Cell<u64>,
    /// Tasks that have not begun.
    pub(crate) spawned: RefCell<Vec<LocalBoxFuture<'static, ()>>>,
    /// Questions to other nodes, by number.
    questions: RefCell<BTreeMap<u64, oneshot::Sender<Bytes>>>,
    last_token: Cell<u64>,
}

impl Context {
    pub(crate) fn new(config: ServiceConfig) -> Self {
        let last_token = hash(&[config.seed, config.node].map(u64::to_le_bytes).concat()).into();
        let (boot, topology, changed, views, views_version, spawned, questions) = Default::default();
        Self {
            timers: Timers::new(Arc::clone(&config.clock)),
            config,
            boot,
            topology,
            changed,
            views,
            views_version,
            spawned,
            questions,
            last_token,
        }
    }

    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.spawned.borrow_mut().push(Box::pin(task));
    }

    /// A number that is used once in the cluster.
    pub(crate) fn new_token(&self) -> u64 {
        self.last_token.update(|last| last.wrapping_add(1));
        self.last_token.get()
    }

    /// Unit: ms since 1970.
    pub(crate) fn group_time(&self) -> u64 {
        self.timers.now() + self.config.clock_offset.load(Ordering::Relaxed)
    }

    /// The date by which tokens, certificates and blocks are judged. Unit: ms since 1970.
    pub(crate) fn date(&self) -> u64 {
        self.config.log.shared.time.date_at(self.timers.now()).unwrap_or_else(|| self.group_time())
    }

    /// Whether the node still serves under a boot epoch, by the clock of this thread.
    pub(crate) fn serves(&self, boot: u64) -> bool {
        boot != 0
            && boot == self.boot.get()
            && !self.config.log.shared.liveness.has_lease_ended(boot, self.timers.now())
    }

    pub(crate) fn view(&self, name: &str) -> Option<Arc<View>> {
        self.views.borrow().get(name).cloned()
    }

    pub(crate) fn leader(&self, group: GroupId) -> Option<u64> {
        self.topology.borrow().groups.get(&group)?.leader
    }

    pub(crate) fn partition(&self, number: i32) -> Option<Partition> {
        self.config.route.numbered(number.try_into().ok()?)
    }

    /// The session group that keeps a consumer group.
    pub(crate) fn session_group(&self, id: &str) -> GroupId {
        self.config.route.consumer_group(id)
    }

    /// Waits for a condition on boot and topology.
    pub(crate) async fn wait_until(&self, is_met: impl Fn() -> bool) {
        while !is_met() {
            self.changed.notified().await;
        }
    }

    pub(crate) fn send(&self, request: KafkaRequest) {
        self.config.log.hub.send_one(Request::Kafka(Box::new(request)));
    }

    pub(crate) async fn ask_hub<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<T>) -> KafkaRequest,
    ) -> Option<T> {
        let (reply, answer) = oneshot::channel();
        self.send(request(reply));
        answer.await.ok()
    }

    /// The offsets of a partition, as its leader confirms them.
    pub(crate) async fn bounds(&self, partition: Partition) -> Option<Range<u64>> {
        self.ask_hub(|reply| KafkaRequest::Bounds(partition, None, reply)).await
    }

    /// Waits for the answer to what `send` asks another node under a number.
    pub(crate) async fn ask_node(&self, send: impl FnOnce(u64)) -> Option<Bytes> {
        let (number, (reply, answer)) = (self.new_token(), oneshot::channel());
        self.questions.borrow_mut().insert(number, reply);
        let _cancel = OnDrop(|| self.node_answered(number, None));
        send(number);
        answer.await.ok()
    }

    pub(crate) fn node_answered(&self, number: u64, answer: Option<Bytes>) {
        if let Some((reply, answer)) = self.questions.borrow_mut().remove(&number).zip(answer) {
            // The task may have given up.
            let _ = reply.send(answer);
        }
    }
}
