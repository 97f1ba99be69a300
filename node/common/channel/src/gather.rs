//! Collects an answer that consists of parts from several workers. The worker that adds the last part completes it.

use std::sync::{Arc, Mutex, PoisonError};

use holdfast_node_api::answer::Subscription;

use crate::ConnectionKey;
use crate::query::status::{ConnectionStatus, CursorQuestion};

/// Receives the subscriptions in no order. If the list continues, the client id is the last one that it includes.
type Finish = Box<dyn FnOnce(Vec<Subscription>, Option<String>) + Send>;

/// Filter for a list of subscriptions.
#[derive(Clone, Debug, Default)]
pub struct SubscriptionFilter {
    /// Only this exact Topic Filter, without Share Name.
    pub filter: Option<String>,
    /// Only filters that match this topic.
    pub topic: Option<String>,
}

impl SubscriptionFilter {
    /// Whether the list includes a subscription with this Topic Filter. A prefix `$share/name/` is ignored.
    pub fn shows(&self, filter: &str) -> bool {
        let shared = filter.strip_prefix("$share/").and_then(|rest| rest.split_once('/'));
        let plain = shared.map_or(filter, |(_, plain)| plain);
        self.filter.as_ref().is_none_or(|wanted| wanted == plain)
            && self.topic.as_ref().is_none_or(|topic| holdfast_node_base::topic::matches_filter(plain, topic))
    }
}

/// Requests the subscriptions of some connections of a worker.
#[derive(Debug)]
pub struct ReadSubscriptions {
    /// In the order of their client ids.
    pub connections: Vec<ConnectionKey>,
    /// Filter for the subscriptions.
    pub filter: Arc<SubscriptionFilter>,
    /// Receives the answer.
    pub gather: Arc<Gather>,
}

/// Requests the status of some connections of a worker.
#[derive(Debug)]
pub struct ReadConnections {
    /// The connections.
    pub connections: Vec<ConnectionKey>,
    /// Also asks for their cursors.
    pub cursor: Option<CursorQuestion>,
    /// Receives each status. The answer is complete when all workers have dropped it.
    pub found: tokio::sync::mpsc::UnboundedSender<ConnectionStatus>,
}

/// An answer that is being collected.
pub struct Gather {
    state: Mutex<State>,
}

struct State {
    left: usize,
    found: Vec<Subscription>,
    through: Option<String>,
    finish: Option<Finish>,
}

impl std::fmt::Debug for Gather {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gather").finish_non_exhaustive()
    }
}

impl Gather {
    /// Adds `parts` parts, at least one, to `found`, and then calls `finish`.
    pub fn new(
        parts: usize,
        found: Vec<Subscription>,
        finish: impl FnOnce(Vec<Subscription>, Option<String>) + Send + 'static,
    ) -> Self {
        let finish: Option<Finish> = Some(Box::new(finish));
        Self { state: Mutex::new(State { left: parts, found, through: None, finish }) }
    }

    /// Adds one part. `through` is the last client id that it includes, if later connections were left out.
    pub fn add(&self, part: Vec<Subscription>, through: Option<String>) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.found.extend(part);
        state.through = state.through.take().into_iter().chain(through).min();
        state.left = state.left.saturating_sub(1);
        if state.left == 0
            && let Some(finish) = state.finish.take()
        {
            let (found, through) = (std::mem::take(&mut state.found), state.through.take());
            drop(state);
            finish(found, through);
        }
    }
}
