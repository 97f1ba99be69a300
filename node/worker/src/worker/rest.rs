//! What a worker needs to be woken for, beside its sockets and the events that concern it.

use super::Worker;

impl Worker {
    /// Whether an entry may end a wait although no filter matches it.
    pub(super) fn awaits_entries(&self) -> bool {
        !self.delivery.order.is_empty()
            || self.delivery.backlogs.has_blocked()
            || self.dispatcher.has_blocked()
            || self.catch_up.awaits_entries()
            // They wait for a budget that the entries of other workers free.
            || self.publisher.back_pressure.has_paused()
    }

    /// Whether a timer runs that has to be exact, however long the worker has had no input.
    pub fn needs_each_tick(&self) -> bool {
        self.conns.has_rate_timers()
            || !self.delayed_connects.is_empty()
            || !self.held_connacks.is_empty()
            || self.authentication.has_delayed_refusals()
            || self.conns.members().next().is_some()
            || self.dispatcher.has_shares()
    }

    /// Milliseconds until the next timer that is not one of [`Worker::needs_each_tick`]. `None`: something is open that may need each tick.
    pub fn next_timer_ms(&self) -> Option<u64> {
        let has_open_work = self.has_more()
            || self.awaits_entries()
            || self.conns.has_open_work()
            || self.requests.has_open_work()
            || self.delivery.has_open_work()
            || self.publisher.budget.has_open_work()
            || self.closing.has_open_work()
            || self.cursors.has_pass()
            || !self.integrations.is_empty();
        if has_open_work {
            return None;
        }
        let now = self.conns.env.now;
        // Keep Alive and the counts of events follow the seconds of one clock, and the counts of topics those of the other.
        let second = 1_000 - (now.monotonic % 1_000).max(now.group % 1_000);
        let report = self.cursors.report_at().map(|at| at.saturating_sub(now.monotonic));
        Some(report.map_or(second, |report| report.min(second)))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use holdfast_codec::{SubscribeOptions, TopicFilter, Version};
    use holdfast_log::{Entry, Offset, Stamp};
    use holdfast_node_base::message::{
        Awaits, Dependencies, Dependency, Order, PackedRecords, Path, PathPoint, Record, Via,
        append_dependencies,
    };
    use holdfast_node_base::metrics::Counters;
    use holdfast_node_base::routing::Partition;
    use holdfast_node_channel::Event;
    use holdfast_node_context::counters::WorkerCounters;
    use holdfast_node_context::environment::{Now, Outgoing, WorkerContext};
    use holdfast_node_session::Subscription;

    use super::*;

    /// A worker with one subscriber of `command`.
    fn worker() -> Worker {
        let mut worker =
            Worker::new(WorkerContext::sample(), Arc::default(), WorkerCounters::new(Counters::new()));
        worker.now = Now { monotonic: 1_100, group: 50_200 };
        let key = worker.conns.add_client("pump", Version::V5, 0);
        let filter = TopicFilter::parse("command", &worker.settings().limits).unwrap();
        let subscription = Subscription::new(&filter, SubscribeOptions::default(), None);
        worker.delivery.subscriptions.add(&mut worker.conns, key, subscription);
        worker
    }

    /// Ends the turn. Returns whether the hub would wake the worker for its own topic, and for another one.
    fn woken_for(worker: &mut Worker) -> [bool; 2] {
        worker.end_turn(&mut Outgoing::new(1));
        ["command", "data"].map(|topic| worker.context().shared.interest_of(0).includes(&[topic]))
    }

    #[test]
    fn any_entry_wakes_a_worker_while_one_of_its_records_waits_for_another_partition() {
        let mut worker = worker();
        assert_eq!(woken_for(&mut worker), [true, false]);
        let path = Path { sender: 1, via: Via::Log(1) };
        let committed = PathPoint { boot: 1, sequence: 5 };
        let record = Record { order: Order::new(2, Awaits::Committed), ..Record::sample("command", b"on") };
        let mut payload = PackedRecords::from_iter([record]).into_payload();
        let dependencies = Dependency::encode_all(vec![Dependency { path, committed, pending: 0 }]);
        append_dependencies(&mut payload, Dependencies(&dependencies));
        let partition = Partition::new(0);
        let entry = Entry::excerpt(partition.group(), Offset::new(0), 1, Stamp::new(50_200), payload.into());
        worker.event(Event::Entry(partition, Arc::new(entry)));
        assert_eq!((woken_for(&mut worker), worker.next_timer_ms()), ([true, true], None));
        worker.event(Event::PathsReached(Arc::new([(path, committed)])));
        assert_eq!(woken_for(&mut worker), [true, false]);
    }

    #[test]
    fn a_worker_rests_until_the_next_second_or_report_unless_a_client_is_connecting() {
        let mut worker = worker();
        woken_for(&mut worker);
        assert_eq!(worker.next_timer_ms(), Some(800));
        worker.event(Event::ReportDelivery { boot: 1 });
        assert_eq!(worker.next_timer_ms(), Some(300));
        worker.accept(([127, 0, 0, 1], 9).into());
        assert_eq!(worker.next_timer_ms(), None);
    }
}
