//! The run of an integration whose target is PostgreSQL. It writes the messages in their order, one transaction at a time.
//!
//! ```text
//! worker -> relay -> writer: rows, positions, dead letters, COMMIT -> relay: record in the session -> worker: finished
//! ```
//! Invariant: a message is finished only after the session has recorded that the database has it.

mod writer;
mod probes;
mod transaction;
mod confirmed;

use std::pin::pin;
use std::time::Duration;

use holdfast_node_access::SecurityContext;
use holdfast_node_channel::{ConnectionKey, Event, FeedEvent, FeedMessage, FeedRequest, OpenedFeed};
use holdfast_node_integration::batch::MessageId;
use holdfast_node_integration::failure::Failure;
use holdfast_node_integration::postgres::settings::PostgresSettings;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until};

use crate::feed::{self, Feed, Selected};
use crate::postgres::PostgresTarget;
use crate::refusal_streak::counted_publisher;
use crate::run::{DRAIN_MAX, Run};
use confirmed::Confirmed;
use transaction::{Evidence, Queued};
use writer::{Progress, Writer};

/// Time between two records in the session, unless a quarter of the window or [`RECORD_BYTES`] wait for one.
const RECORD_INTERVAL: Duration = Duration::from_millis(100);
const RECORD_BYTES: usize = 512 << 10;

/// Runs until the run is stopped, loses its session, or must rewind.
pub(crate) async fn run(run: &Run, settings: &PostgresSettings) {
    let Some((mut feed, opened)) = feed::open(run).await else { return };
    match PostgresTarget::new(settings, feed::target_context(run, opened.epoch), &run.context.outbound) {
        // The hub moves the cursor before the next run.
        Ok(_) if !opened.target.rewind.is_empty() => {}
        Ok(target) => write(run, &target, &mut feed, &opened).await,
        Err(invalid) => {
            run.set_waiting(&Failure::misconfigured(invalid.to_string()), None);
            run.stopped().await;
        }
    }
    feed::close(run, feed, opened.connection).await;
}

async fn write(run: &Run, target: &PostgresTarget, feed: &mut Feed, opened: &OpenedFeed) {
    let name = format!("{} {}", target.context.cluster, target.format.tables.positions);
    let confirmed = Confirmed::resume(
        &opened.target,
        name,
        opened.epoch,
        target.positions().map_or(0, |_| target.context.partitions),
    );
    // The window of the session bounds both channels.
    let ((queue, queued), (progress, progressed), (start, started)) =
        (unbounded_channel(), unbounded_channel(), oneshot::channel());
    let rights = run.assignment.role.as_ref().map(|role| role.context());
    let relay = Relay {
        run,
        connection: opened.connection,
        rights,
        queue,
        start: Some(start),
        recording: None,
        recorded_at: Instant::now(),
    };
    let mut relay = pin!(relay.run(feed, progressed, confirmed.clone()));
    let writer = async {
        if started.await.is_ok() {
            Writer::new(run, target, confirmed, queued, progress).run().await;
        }
    };
    let both = async {
        tokio::select! {
            () = &mut relay => {}
            () = writer => relay.await,
        }
    };
    tokio::select! {
        () = both => {}
        () = async { run.stopped().await; sleep(DRAIN_MAX).await } => {}
    }
}

/// Passes messages from the session to the writer, and its progress back.
struct Relay<'a> {
    run: &'a Run,
    connection: ConnectionKey,
    rights: Option<SecurityContext>,
    queue: UnboundedSender<Vec<Queued>>,
    /// Starts the writer, when the session has its generations.
    start: Option<oneshot::Sender<()>>,
    /// Packet Identifiers that wait for the record under way.
    recording: Option<Vec<u16>>,
    recorded_at: Instant,
}

impl Relay<'_> {
    /// Returns when the session is lost, or the writer has ended and all its progress is recorded.
    async fn run(mut self, feed: &mut Feed, mut progress: UnboundedReceiver<Progress>, first: Confirmed) {
        self.record(first, Vec::new());
        let (mut confirmed, mut packet_ids, mut bytes, mut is_writing) = (None, Vec::new(), 0, true);
        while is_writing || confirmed.is_some() || self.recording.is_some() {
            let is_urgent = !is_writing
                || bytes >= RECORD_BYTES
                || 4 * packet_ids.len() >= usize::from(self.run.assignment.settings.window);
            let due = self.recorded_at + if is_urgent { Duration::ZERO } else { RECORD_INTERVAL };
            if let Some(confirmed) = confirmed.take_if(|_| self.recording.is_none() && due <= Instant::now())
            {
                self.record(confirmed, std::mem::take(&mut packet_ids));
                bytes = 0;
            }
            tokio::select! {
                event = feed.recv() => match event {
                    Some(FeedEvent::Messages(messages)) => self.receive(messages),
                    Some(FeedEvent::TargetRecorded) => self.recorded(),
                    _ => return,
                },
                new = progress.recv(), if is_writing => match new {
                    Some(new) => {
                        packet_ids.extend(new.packet_ids);
                        (confirmed, bytes) = (Some(new.confirmed), bytes + new.bytes);
                    }
                    None => is_writing = false,
                },
                () = sleep_until(due), if confirmed.is_some() && self.recording.is_none() => {}
            }
        }
    }

    fn record(&mut self, confirmed: Confirmed, packet_ids: Vec<u16>) {
        (self.recording, self.recorded_at) = (Some(packet_ids), Instant::now());
        self.run
            .worker()
            .send_one(Event::Feed(FeedRequest::RecordTarget(self.connection, Box::new(confirmed.0))));
    }

    fn recorded(&mut self) {
        let _ = self.start.take().map(|start| start.send(()));
        let packet_ids = self.recording.take().unwrap_or_default();
        self.finish(packet_ids);
    }

    fn finish(&self, packet_ids: Vec<u16>) {
        if !packet_ids.is_empty() {
            self.run.worker().send_one(Event::Feed(FeedRequest::Finish(self.connection, packet_ids)));
        }
    }

    fn receive(&self, messages: Vec<FeedMessage>) {
        let (now, mut selected, mut skipped) =
            (self.run.now(), Vec::with_capacity(messages.len()), Vec::new());
        for FeedMessage { packet_id, expiry, message, is_retained, .. } in messages {
            let position = MessageId { partition: message.partition.get(), offset: message.offset };
            let stamp = message.stamp;
            let expires_at = expiry.map(|seconds| now + Duration::from_secs(seconds.into()));
            let (message, condition_failure) = match feed::select(self.run, self.rights.as_ref(), message) {
                Selected::Send(message) => (message, None),
                Selected::GiveUp(letter) => (letter.message, Some(letter.failure)),
                Selected::Skipped => {
                    skipped.push(packet_id);
                    continue;
                }
            };
            selected.push(Queued {
                publisher: counted_publisher(&message, position, &self.run.assignment.settings.schedule),
                evidence: Evidence::Untried,
                packet_id,
                position,
                stamp,
                message,
                is_retained,
                expires_at,
                condition_failure,
                result: None,
            });
        }
        self.finish(skipped);
        // The writer may have ended.
        let _ = self.queue.send(selected);
    }
}
