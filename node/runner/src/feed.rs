//! The feed of a worker, for runs whose target takes batches: its start, its end, and the messages that count.

use std::sync::Arc;

use holdfast_node_access::{Action, SecurityContext};
use holdfast_node_base::cluster_time::group_time;
use holdfast_node_base::logged_message::LoggedMessage;
use holdfast_node_base::metrics::MessageResult;
use holdfast_node_channel::{ConnectionKey, Event, FeedEvent, FeedRequest, OpenedFeed};
use holdfast_node_integration::assignment::Assignment;
use holdfast_node_integration::batch::TargetContext;
use holdfast_node_integration::dead_letter::{DeadLetter, is_own, original};
use holdfast_node_integration::logged::{ConditionFailure, meets_condition};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use crate::run::Run;

pub(crate) type Feed = UnboundedReceiver<FeedEvent>;

/// Attaches the session. `None`: the run has ended before.
pub(crate) async fn open(run: &Run) -> Option<(Feed, Box<OpenedFeed>)> {
    let (sender, mut feed) = unbounded_channel();
    run.worker().send_one(Event::Feed(FeedRequest::Open(Arc::clone(&run.assignment), sender)));
    let first = tokio::select! {
        biased;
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
        former_partitions: assignment.former_partitions.clone(),
    }
}

/// What becomes of a message of the feed. For the retry of a dead letter it has the first message.
pub(crate) enum Selected {
    Send(LoggedMessage),
    /// It is counted already.
    Skipped,
    /// Its `when` has failed.
    GiveUp(DeadLetter),
}

/// Evaluates `when`, and counts its errors.
pub(crate) fn check_condition(
    assignment: &Assignment,
    message: &LoggedMessage,
) -> Result<bool, ConditionFailure> {
    let is_met = meets_condition(&assignment.settings, message);
    if assignment.settings.when.is_some() {
        assignment.status.condition(is_met.as_ref().err().map(|error| &error.failure), group_time());
    }
    if is_met != Ok(true) {
        assignment.status.pass_over(message);
    }
    is_met
}

pub(crate) fn select(run: &Run, rights: Option<&SecurityContext>, message: LoggedMessage) -> Selected {
    let assignment = &run.assignment;
    let may_retry = |first: &LoggedMessage| {
        is_own(&message, &assignment.created_at)
            && rights.is_none_or(|rights| rights.decide(Action::Subscribe, first.record().topic))
    };
    let allowed = match original(&message.record()) {
        Some(first) => Some(first).filter(may_retry),
        None => Some(message),
    };
    if let Some(message) = allowed {
        match check_condition(assignment, &message) {
            Ok(true) => return Selected::Send(message),
            Ok(false) => {}
            Err(ConditionFailure { failure, is_dead_letter: true }) => {
                return Selected::GiveUp(DeadLetter { message, failure, attempts: 0 });
            }
            Err(ConditionFailure { failure, .. }) => run.record_failure(&failure),
        }
    }
    assignment.status.count(MessageResult::Skipped, 1);
    Selected::Skipped
}
