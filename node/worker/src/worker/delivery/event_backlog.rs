//! Events that wait because a turn has done its share of work, as in a flood to many subscribers. Answers to other clients pass them.
//!
//! Invariant: the events that carry or order messages keep their order, and so do the answers. While any event waits, the QoS 0 of
//! this worker's own publishers joins the queue too. So no message overtakes one that its publisher has seen acknowledged.

use std::collections::VecDeque;

use holdfast_node_channel::{Event, Qos0Batch};
use holdfast_node_context::awaited::Awaited;
use holdfast_node_context::environment::Environment;

/// Work is counted in copies of a message. These cost about as much as an event, and as a message that has to be queued.
pub(crate) const EVENT_WORK: usize = 32;
pub(super) const QUEUEING_WORK: usize = 8;
/// Bytes of stored records that answers may pass. Beyond them acknowledgements wait too, which slows the publishers down.
const PASSED_BYTES_MAX: u64 = 16 << 20;

/// The waiting events of a worker, and the work of its present turn.
#[derive(Debug, Default)]
pub(crate) struct EventBacklog {
    /// Each with the monotonic time of its arrival, ms.
    events: VecDeque<(u64, Event)>,
    stored_bytes: u64,
    /// Number of the answers among them.
    answers: usize,
    pub(crate) work: usize,
}

impl EventBacklog {
    pub(crate) fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    /// Monotonic time at which the oldest event came, ms.
    pub(crate) fn since(&self) -> Option<u64> {
        self.events.front().map(|(since, _)| *since)
    }

    #[inline]
    pub(crate) fn is_turn_spent(&self, env: &Environment) -> bool {
        self.work >= env.step * EVENT_WORK
    }

    /// Whether a new message has to wait.
    #[inline]
    pub(crate) fn is_behind(&self, env: &Environment) -> bool {
        !self.events.is_empty() || self.is_turn_spent(env)
    }

    /// Keeps an event if it has to wait. Otherwise it is returned.
    pub(crate) fn admit(&mut self, event: Event, env: &Environment) -> Option<Event> {
        let may_pass = if is_answer(&event) {
            self.answers == 0 && self.stored_bytes <= PASSED_BYTES_MAX
        } else {
            !self.is_behind(env)
        };
        if may_pass {
            return Some(event);
        }
        self.push(event, env);
        None
    }

    pub(crate) fn push(&mut self, event: Event, env: &Environment) {
        self.answers += usize::from(is_answer(&event));
        self.stored_bytes += stored_bytes(&event);
        self.events.push_back((env.now.monotonic, event));
    }

    /// The first event, with the time of its arrival.
    pub(crate) fn pop(&mut self) -> Option<(u64, Event)> {
        let (since, event) = self.events.pop_front()?;
        self.answers -= usize::from(is_answer(&event));
        self.stored_bytes -= stored_bytes(&event);
        if self.events.is_empty() {
            self.events = VecDeque::new();
        }
        Some((since, event))
    }

    /// Puts the undelivered rest of a batch before all other events.
    pub(crate) fn put_back(&mut self, since: u64, rest: Qos0Batch) {
        self.events.push_front((since, Event::Qos0(rest)));
    }
}

/// Whether an event depends on no message that came before it. It could as well have come earlier.
pub(crate) fn is_answer(event: &Event) -> bool {
    match event {
        Event::OpCommitted { tag, .. } => {
            matches!(Awaited::from_tag(*tag), Some(Awaited::Intents | Awaited::Release { .. }))
        }
        Event::Settled { .. } | Event::Qos0Routed(_) => true,
        Event::Attached(..)
        | Event::ConnectRefused(..)
        | Event::SecretChecked { .. }
        | Event::ServiceAnswered { .. }
        | Event::CredentialsFound { .. }
        | Event::DrainInput { .. } => true,
        // These end connections or rights. They must stay in order with the events that open connections.
        Event::CloseConnection { .. } | Event::GroupStale(_) | Event::AccessChanged(_) => true,
        Event::Connections(_) | Event::Subscriptions(_) | Event::SlowConsumers(_) => true,
        _ => false,
    }
}

fn stored_bytes(event: &Event) -> u64 {
    match event {
        Event::Entry(_, entry) => entry.bytes(),
        Event::Selected(records) => records.summary.bytes,
        Event::Arrivals(arrivals) => arrivals.pieces().iter().map(|(piece, _)| piece.bytes()).sum(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use holdfast_log::{Entry, Offset, Stamp};
    use holdfast_node_base::routing::Partition;

    use super::*;

    #[test]
    fn acknowledgements_pass_only_so_many_stored_bytes_and_never_each_other() {
        let env = Environment::sample();
        let partition = Partition::new(0);
        let payload = vec![0; PASSED_BYTES_MAX as usize].into();
        let entry = Arc::new(Entry::excerpt(partition.group(), Offset::new(0), 1, Stamp::new(0), payload));
        let mut backlog = EventBacklog { work: usize::MAX, ..EventBacklog::default() };
        let passes = |backlog: &mut EventBacklog| {
            backlog.admit(Event::Settled { partition, count: 1, refused: None }, &env).is_some()
        };
        for expected in [true, false] {
            assert!(backlog.admit(Event::Entry(partition, Arc::clone(&entry)), &env).is_none());
            assert_eq!(passes(&mut backlog), expected);
        }
        backlog.pop();
        assert!(!passes(&mut backlog), "an earlier one waits");
        while backlog.pop().is_some() {}
        assert!(passes(&mut backlog));
    }
}
