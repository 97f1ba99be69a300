//! The feed of a worker, for runs whose target takes batches: its start, its end, and the messages that count.

use std::sync::Arc;

use holdfast_node_access::{Action, SecurityContext};
use holdfast_node_base::logged_message::LoggedMessage;
use holdfast_node_base::metrics::MessageResult;
use holdfast_node_channel::{ConnectionKey, Event, FeedEvent, FeedRequest, OpenedFeed};
use holdfast_node_integration::batch::TargetContext;
use holdfast_node_integration::dead_letter::{is_own, original};
use holdfast_node_integration::logged::meets_condition;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use crate::run::Run;

pub(crate) type Feed = UnboundedReceiver<FeedEvent>;

/// Attaches the session. `None`: the run has ended before.
pub(crate) async fn open(run: &Run) -> Option<(Feed, Box<OpenedFeed>)> {
    let (sender, mut feed) = unbounded_channel();
    run.worker().send_one(Event::Feed(FeedRequest::Open(Arc::clone(&run.assignment), sender)));
    let first = tokio::select! {
        first = feed.recv() => first?,
        () = run.stopped() => return None,
    };
    if let FeedEvent::Opened(opened) = first { Some((feed, opened)) } else { None }
}

/// Detaches the session.
pub(crate) async fn close(run: &Run, mut feed: Feed, connection: ConnectionKey) {
    run.worker().send_one(Event::Feed(FeedRequest::Close(connection)));
    while feed.recv().await.is_some() {}
}

pub(crate) fn target_context(run: &Run, epoch: u64) -> TargetContext {
    let assignment = &run.assignment;
    TargetContext {
        integration: assignment.name.clone(),
        cluster: assignment.cluster.clone(),
        node: assignment.node,
        epoch,
        messages_max: assignment.settings.schedule.messages_max,
        partitions: assignment.partitions,
    }
}

/// The message for the target; for the retry of a dead letter that is the first one. `None`: it is counted as skipped.
pub(crate) fn select(
    run: &Run,
    rights: Option<&SecurityContext>,
    message: LoggedMessage,
) -> Option<LoggedMessage> {
    let assignment = &run.assignment;
    let may_retry = |first: &LoggedMessage| {
        is_own(&message, &assignment.created_at)
            && rights.is_none_or(|rights| rights.decide(Action::Subscribe, first.record().topic))
    };
    let allowed = match original(&message.record()) {
        Some(first) => Some(first).filter(may_retry),
        None => Some(message),
    };
    let selected = allowed.filter(|message| {
        meets_condition(&assignment.settings, message).inspect_err(|failure| run.record_failure(failure))
            == Ok(true)
    });
    if selected.is_none() {
        assignment.status.count(MessageResult::Skipped, 1);
    }
    selected
}
