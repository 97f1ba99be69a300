//! One run of an integration on this node: its lease, its end, and the messages that it publishes.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_node_api::answer::Time;
use holdfast_node_base::clock::Clock;
use holdfast_node_base::cluster_time::group_time;
use holdfast_node_base::metrics::MessageResult;
use holdfast_node_base::routing::Routing;
use holdfast_node_base::routing::dispatcher;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::append::{Append, Writer};
use holdfast_node_channel::query::publish_outcome::PublishOutcome;
use holdfast_node_channel::{Event, Mailbox, Request};
use holdfast_node_ingress::AdmittedEntry;
use holdfast_node_integration::assignment::{Assignment, StartRun};
use holdfast_node_integration::dead_letter::{DeadLetter, NO_ROOM, TOPIC_PREFIX};
use holdfast_node_integration::failure::{Failure, FailureKind};
use holdfast_node_integration::settings::{DeadLetterAction, KindSettings};
use holdfast_node_integration::status::Waiting;
use tokio::sync::{Mutex, oneshot, watch};

use crate::outbound::Outbound;

/// Time that requests under way have when a run ends.
pub(crate) const DRAIN_MAX: Duration = Duration::from_millis(500);
/// Interval between two attempts to publish while the log takes no messages.
pub(crate) const PUBLISH_RETRY: Duration = Duration::from_secs(1);

/// The parts of a node that runs use.
pub struct RunnerContext {
    /// The hub.
    pub hub: Arc<Mailbox<Request>>,
    /// All workers, by number.
    pub workers: Vec<Arc<Mailbox<Event>>>,
    /// Source of time.
    pub clock: Arc<dyn Clock>,
    /// Opens connections to targets.
    pub outbound: Outbound,
    /// Becomes true when the node stops.
    pub stopping: watch::Receiver<bool>,
}

/// A run. It has ended for the hub when it is dropped; the hub then starts another one if that is due.
pub(crate) struct Run {
    pub(crate) assignment: Arc<Assignment>,
    pub(crate) context: Arc<RunnerContext>,
    stop: watch::Receiver<bool>,
    /// Held by the oldest record that the log has refused. Later ones queue for it in their order.
    publish_turn: Mutex<()>,
}

impl Run {
    pub(crate) fn new(StartRun { assignment, stop }: StartRun, context: Arc<RunnerContext>) -> Self {
        assignment.status.lock().condition_errors.end_series();
        Self { assignment, context, stop, publish_turn: Mutex::default() }
    }

    /// The worker that has the session.
    pub(crate) fn worker(&self) -> &Mailbox<Event> {
        let workers = &self.context.workers;
        &workers[dispatcher(&self.assignment.name, workers.len()) as usize]
    }

    pub(crate) fn route(&self) -> Routing {
        self.context.outbound.shared.route
    }

    /// The monotonic time.
    pub(crate) fn now(&self) -> Duration {
        self.context.clock.monotonic()
    }

    /// Whether a request may start. It reads the clock, so it is right after a freeze before the hub has run.
    pub(crate) fn may_send(&self) -> bool {
        let lease_end = Duration::from_millis(self.assignment.lease_end.load(Ordering::Acquire));
        !*self.stop.borrow() && !*self.context.stopping.borrow() && self.now() < lease_end
    }

    /// Waits until the run must end.
    pub(crate) async fn stopped(&self) {
        let (mut own, mut node) = (self.stop.clone(), self.context.stopping.clone());
        tokio::select! {
            biased;
            _ = own.wait_for(|stop| *stop) => {}
            _ = node.wait_for(|stop| *stop) => {}
        }
    }

    /// Adds a failure to the last errors of the status.
    pub(crate) fn record_failure(&self, failure: &Failure) {
        self.assignment.status.failure(failure, group_time());
    }

    /// Shows in the status that messages wait because of a failure, until the monotonic time `retry_at`.
    pub(crate) fn set_waiting(&self, failure: &Failure, retry_at: Option<Duration>) {
        let delay = retry_at.and_then(|at| u64::try_from(at.saturating_sub(self.now()).as_millis()).ok());
        self.assignment.status.lock().waiting = Some(Waiting {
            is_misconfigured: failure.kind == FailureKind::Misconfigured,
            reason: failure.reason.clone(),
            next_attempt: delay.map(|delay| group_time() + delay),
        });
    }

    /// Tells the health that the log has no room for a record of this integration.
    pub(crate) fn record_no_room(&self) {
        self.assignment.status.lock().no_room_at = Some(group_time());
    }

    /// Shows in the status that no message waits.
    pub(crate) fn clear_waiting(&self) {
        self.assignment.status.lock().waiting = None;
    }

    /// Shows in the status that a dead letter holds the integration. The message has this position in the window.
    pub(crate) fn set_held(&self, partition: u16, offset: u64, failure: &Failure) {
        let reason =
            format!("stopped at partition {partition}, offset {offset}: {failure}; skip it, or resume");
        self.set_waiting(&Failure::misconfigured(reason), None);
    }

    /// Stores a record in the log. It tries again until a majority has it.
    ///
    /// Room goes to the oldest record, because retention can free nothing behind an unfinished message.
    pub(crate) async fn publish(&self, record: AdmittedEntry) {
        drop(self.publish_turn.lock().await);
        if self.try_publish(&record).await {
            return;
        }
        let _turn = self.publish_turn.lock().await;
        while !self.try_publish(&record).await {
            let source = format!("{TOPIC_PREFIX}{}", self.assignment.name);
            let reason = if self.context.outbound.shared.dead_letters.is_stopped(&source) {
                NO_ROOM
            } else {
                "the log cannot accept a dead letter or reply at the moment"
            };
            self.record_failure(&Failure::unavailable(reason));
            tokio::time::sleep(PUBLISH_RETRY).await;
        }
    }

    /// Returns whether a majority has the record.
    async fn try_publish(&self, record: &AdmittedEntry) -> bool {
        let (reply, outcome) = oneshot::channel();
        let append = Append { entry: record.clone(), writer: Writer::Reader, reply };
        self.context.hub.send_one(Request::Query(Query::Append(append)));
        let outcome = outcome.await;
        if outcome == Ok(PublishOutcome::Full) {
            self.record_no_room();
        }
        outcome == Ok(PublishOutcome::Stored)
    }

    /// Publishes a dead letter if the settings say so, and counts it. The caller finishes its message afterwards.
    pub(crate) async fn dead_letter(&self, letter: DeadLetter) {
        if let Some(record) = self.encode_dead_letter(letter) {
            self.publish(AdmittedEntry::of_broker(self.route(), &record)).await;
        }
        self.assignment.status.count(MessageResult::DeadLetter, 1);
    }

    /// The record of a dead letter; `None`: it is only counted.
    pub(crate) fn encode_dead_letter(&self, mut letter: DeadLetter) -> Option<Vec<u8>> {
        let Assignment { name, cluster, settings, .. } = &*self.assignment;
        let (partition, offset) = (letter.message.partition.get(), letter.message.offset);
        tracing::debug!(integration = name, partition, offset, "dead letter: {}", letter.failure);
        self.assignment.status.pass_over(&letter.message);
        if matches!(&settings.kind, KindSettings::Target(target) if target.is_database()) {
            letter.failure = letter.failure.with_answer();
        }
        // Dead letters of dead letters could multiply.
        let is_first = !letter.message.record().topic.starts_with(TOPIC_PREFIX);
        let is_published = is_first && settings.schedule.dead_letter == DeadLetterAction::Publish;
        is_published.then(|| letter.encode(name, cluster, Time(group_time()).to_string()))
    }
}
