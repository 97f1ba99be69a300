//! The run of an integration of the kind `republish`. It handles the messages in their order, one batch at a time.
//!
//! ```text
//! worker -> renderer -> batch: tokens -> hub: entries, committed -> worker: finished
//! ```
//! Invariant: no output is proposed before the session has its generation, and no message is finished before its outputs are committed.

mod batch;
mod entries;
mod generations;
pub mod renderer;

use std::time::Duration;

use holdfast_node_base::message::Generation;
use holdfast_node_channel::{Event, FeedEvent, FeedMessage, FeedRequest, OpenedFeed};
use holdfast_node_integration::republish::settings::RepublishSettings;
use tokio::sync::Notify;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::sleep;

use crate::feed::{self, Feed};
use crate::run::{DRAIN_MAX, Run};
use batch::Batch;
use renderer::Renderer;

/// Time after which the other integrations of the thread get a turn.
const TURN_MAX: Duration = Duration::from_millis(5);

/// A message, and the monotonic time from which its expiry counts.
struct Arrival {
    source: FeedMessage,
    at: Duration,
}

/// Runs until the run is stopped or loses its session.
pub(crate) async fn run(run: &Run, settings: &RepublishSettings) {
    let Some((mut feed, opened)) = feed::open(run).await else { return };
    let generations = generations::resume(&opened, &run.assignment);
    let record = Box::new(generations::to_record(&generations, opened.epoch, &run.assignment));
    run.worker().send_one(Event::Feed(FeedRequest::RecordTarget(opened.connection, record)));
    // The window of the session bounds the queue.
    let (queue, arrivals) = unbounded_channel();
    let recorded = Notify::new();
    let publisher = async {
        recorded.notified().await;
        publish(run, settings, &opened, &generations, arrivals).await;
    };
    tokio::select! {
        biased;
        () = async { run.stopped().await; sleep(DRAIN_MAX).await } => {}
        () = receive(run, &mut feed, &queue, &recorded) => {}
        () = publisher => {}
    }
    feed::close(run, feed, opened.connection).await;
}

/// Returns when the session is lost.
async fn receive(run: &Run, feed: &mut Feed, queue: &UnboundedSender<Arrival>, recorded: &Notify) {
    loop {
        match feed.recv().await {
            Some(FeedEvent::TargetRecorded) => recorded.notify_one(),
            Some(FeedEvent::Messages(messages)) => {
                let at = run.now();
                for source in messages {
                    // The publisher ends only together with this function.
                    let _ = queue.send(Arrival { source, at });
                }
            }
            _ => return,
        }
    }
}

/// Returns when the run is stopped. It checks no lease: the outputs of a replaced runner have the same tokens.
async fn publish(
    run: &Run,
    settings: &RepublishSettings,
    opened: &OpenedFeed,
    generations: &[Generation],
    mut arrivals: UnboundedReceiver<Arrival>,
) {
    let context = feed::target_context(run, opened.epoch);
    let mut renderer = Renderer::new(settings, run.assignment.role.as_ref(), context, &run.context.outbound);
    loop {
        let mut next = tokio::select! {
            biased;
            () = run.stopped() => return,
            next = arrivals.recv() => next,
        };
        let mut batch = Batch::new(run, generations);
        let began = run.now();
        let mut turn_began = began;
        while let Some(Arrival { source, at }) = next.take() {
            let now = run.now();
            let position = source.message.position();
            if let Err(failure) = batch.add(&mut renderer, source, now - at) {
                batch.commit(opened.connection).await;
                run.set_held(position.partition, position.offset, &failure);
                return run.stopped().await;
            }
            if now >= turn_began + TURN_MAX {
                tokio::task::yield_now().await;
                turn_began = run.now();
            }
            // A batch must leave time for its commit when the run ends.
            if !batch.is_full() && now < began + DRAIN_MAX / 4 {
                next = arrivals.try_recv().ok();
            }
        }
        batch.commit(opened.connection).await;
        // A batch without outputs waits for nothing.
        tokio::task::yield_now().await;
    }
}
