//! An operator makes a dead letter of a message that keeps failing, until the dispatcher has committed that.
//!
//! Each shard gets the question, and one that does not have the message is done at once.

use std::time::Duration;

use tokio::sync::oneshot::Sender;

use super::shards;
use crate::Hub;
use crate::peers::leader_queries;
use crate::sessions::session_questions::{DispatcherTask, TaskState, ask_dispatchers};

/// Pause between two questions to the dispatchers.
const PAUSE: Duration = Duration::from_millis(20);
/// Time after which the reply is dropped, so that the operator gets an error. It covers an election and the start of a dispatcher.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// Gives a message of `$share/name/filter` up, and replies when it is no longer tried.
pub(crate) fn begin(hub: &mut Hub, share: String, partition: u32, offset: u64, reply: Sender<()>) {
    let deadline = hub.clock.monotonic() + WAIT_MAX;
    shards::ask_names(hub, share, move |hub, names| {
        let tasks = names.into_iter().map(|share| DispatcherTask::GiveUp { share, partition, offset });
        ask(hub, tasks.collect(), deadline, reply);
    });
}

/// `deadline` is monotonic time.
fn ask(hub: &mut Hub, tasks: Vec<DispatcherTask>, deadline: Duration, reply: Sender<()>) {
    ask_dispatchers(hub, tasks.clone(), move |hub, states| {
        if states.is_some_and(|states| !states.contains(&TaskState::Running)) {
            // The receiver may have given up.
            let _ = reply.send(());
        } else if hub.clock.monotonic() < deadline {
            leader_queries::after(hub, PAUSE, move |hub| ask(hub, tasks, deadline, reply));
        }
    });
    hub.workers.wake_hub();
}
