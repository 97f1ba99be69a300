//! Queues between the hub and the workers: the requests of the workers, and the events of the current turn for them.

use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use holdfast_log::Entry;
use holdfast_node_base::message::{Path, PathPoint};
use holdfast_node_base::routing::{Partition, dispatcher};
use holdfast_node_channel::arrivals::{Arrivals, Piece};
use holdfast_node_channel::client_moves::{ClientSelection, MoveClients};
use holdfast_node_channel::history::Watch;
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_channel::{
    CountSubscribers, Event, Mailbox, Refused, ReplyTo, Request, SelectedRecords, Tally,
};
use holdfast_node_state::session::Outcome;
use smallvec::SmallVec;
use tokio::sync::oneshot;

use crate::rounds::Rounds;
use crate::rounds::request_order::weight;
use crate::wakeups::{QuietSender, TurnRecords, TurnSummary, may_be_quiet};

/// Weight of the new requests that one turn takes.
const TURN_REQUESTS_MAX: usize = 2_048;
/// Records after which a list of arrivals ends. A worker delivers one without a break.
const ARRIVALS_RECORDS: usize = 1_024;

/// All queues of one hub.
#[derive(Debug)]
pub(crate) struct WorkerQueues {
    inbox: Arc<Mailbox<Request>>,
    pub(crate) rounds: Rounds,
    queues: Vec<WorkerQueue>,
    /// Requests that earlier turns have left, as they were taken from the inbox.
    backlog: VecDeque<std::vec::IntoIter<Request>>,
    /// The stored records since the last other event. All workers that get the feeds will share them.
    arrivals: Arrivals,
    turn_records: TurnRecords,
    /// Whether [`WorkerQueues::wake_hub`] was called.
    is_woken: Cell<bool>,
    /// The Kafka thread, which has the number after the last worker.
    pub(crate) kafka: Option<Arc<Mailbox<Event>>>,
}

/// Events for one worker, which it gets at the end of the turn.
#[derive(Debug)]
struct WorkerQueue {
    mailbox: Arc<Mailbox<Event>>,
    events: Vec<Event>,
    /// Sent after the events of all workers, so that the next request of a publisher cannot overtake them.
    settled: Vec<Event>,
    /// Whether the worker gets the feeds of the partitions.
    receives_entries: bool,
    quiet: QuietSender,
}

/// What a mailbox needs after it has got the events of a turn.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wakeup {
    None,
    Notify,
    Announce,
}

impl WorkerQueue {
    fn new(mailbox: Arc<Mailbox<Event>>, quiet: QuietSender) -> Self {
        Self { mailbox, events: Vec::new(), settled: Vec::new(), receives_entries: false, quiet }
    }

    /// Moves all events but the settled ones into the mailbox.
    fn append_events(&mut self, turn: &TurnSummary<'_>) -> Wakeup {
        let is_quiet =
            !self.events.is_empty() && self.settled.is_empty() && self.events.iter().all(may_be_quiet);
        if is_quiet {
            if self.quiet.append(&self.mailbox, &mut self.events, turn) {
                Wakeup::Announce
            } else {
                Wakeup::None
            }
        } else if self.mailbox.append(&mut self.events) {
            Wakeup::Notify
        } else {
            Wakeup::None
        }
    }
}

impl WorkerQueues {
    pub(crate) fn new(
        inbox: Arc<Mailbox<Request>>,
        workers: Vec<Arc<Mailbox<Event>>>,
        shared: &SharedState,
    ) -> Self {
        let queue = |(worker, mailbox)| {
            WorkerQueue::new(mailbox, QuietSender::new(Arc::clone(shared.interest_of(worker))))
        };
        Self {
            inbox,
            rounds: Rounds::default(),
            backlog: VecDeque::new(),
            arrivals: Arrivals::default(),
            turn_records: TurnRecords::default(),
            is_woken: Cell::new(false),
            kafka: None,
            queues: (0..).zip(workers).map(queue).collect(),
        }
    }

    /// The mailbox of the hub.
    pub(crate) fn inbox(&self) -> Arc<Mailbox<Request>> {
        Arc::clone(&self.inbox)
    }

    /// Lets the next turn of the hub begin at once.
    pub(crate) fn wake_hub(&self) {
        self.is_woken.set(true);
        self.inbox.wake_reader();
    }

    /// Whether a part of the hub has asked for this turn.
    pub(crate) fn take_wake_up(&self) -> bool {
        self.is_woken.take()
    }

    /// Waits for requests, for at most `timeout`. During a commit interval, those that can wait for its end do so.
    pub(crate) fn wait(&self, now: Duration, timeout: Duration, requests: &mut Vec<Request>) {
        let Some(round_at) = self.rounds.gathers_until() else { return self.inbox.wait(timeout, requests) };
        let left = round_at.saturating_sub(now).min(timeout);
        if !self.inbox.poll(left, requests) && self.rounds.is_empty() {
            self.inbox.wait(timeout - left, requests);
        }
    }

    /// Exchanges new requests for those that this turn handles. The requests of workers keep their order. The end of a write
    /// never waits, because leases depend on it. The last turns handle all.
    pub(crate) fn limit_turn(&mut self, requests: &mut Vec<Request>, is_last: bool) {
        let mut room = if is_last { usize::MAX } else { TURN_REQUESTS_MAX };
        if self.backlog.is_empty() && requests.iter().map(weight).sum::<usize>() <= room {
            return;
        }
        let is_urgent = |request: &mut Request| {
            matches!(request, Request::Written(..) | Request::Flushed(_) | Request::Query(_))
        };
        let urgent = requests.extract_if(.., is_urgent).collect();
        self.backlog.push_back(std::mem::replace(requests, urgent).into_iter());
        // The messages of a worker's turn may depend on each other, so they stay together.
        let has_messages = |request: &Request| {
            matches!(request, Request::Publish(_) | Request::Qos0(_) | Request::RouteQos0(..))
        };
        while let Some(first) = self.backlog.front_mut()
            && (room > 0 || first.as_slice().first().is_some_and(has_messages))
        {
            match first.next() {
                Some(request) => {
                    room = room.saturating_sub(weight(&request));
                    requests.push(request);
                }
                None => drop(self.backlog.pop_front()),
            }
        }
        self.wake_hub();
    }

    /// Number of workers.
    pub(crate) fn len(&self) -> usize {
        self.queues.len()
    }

    /// The number of each worker.
    pub(crate) fn numbers(&self) -> std::ops::Range<u32> {
        0..u32::try_from(self.queues.len()).expect("few workers")
    }

    /// Queues an event for a worker.
    pub(crate) fn send(&mut self, worker: u32, event: Event) {
        self.send_arrivals();
        match self.queues.get_mut(worker as usize) {
            Some(queue) => queue.events.push(event),
            None => self.send_to_kafka(event),
        }
    }

    /// Sends an event to the Kafka thread at once.
    pub(crate) fn send_to_kafka(&self, event: impl Into<Event>) {
        if let Some(kafka) = &self.kafka {
            kafka.send_one(event.into());
        }
    }

    /// Queues an event for every worker.
    pub(crate) fn send_to_all(&mut self, event: impl Fn() -> Event) {
        self.send_arrivals();
        for queue in &mut self.queues {
            queue.events.push(event());
        }
    }

    /// Queues the answer to a session operation.
    pub(crate) fn reply(&mut self, to: ReplyTo, outcome: Result<Outcome, Refused>) {
        let ReplyTo { worker, connection, tag } = to;
        self.send(worker, Event::OpCommitted { connection, tag, outcome });
    }

    /// Queues a committed entry for the workers that get all of them.
    pub(crate) fn send_entry(&mut self, partition: Partition, entry: &Arc<Entry>) {
        self.add_piece(Piece::Entry(partition, Arc::clone(entry)));
    }

    /// Queues records of a feed for the workers that get the feeds.
    pub(crate) fn send_selected(&mut self, records: SelectedRecords) {
        self.add_piece(Piece::Selected(Arc::new(records)));
    }

    fn add_piece(&mut self, piece: Piece) {
        self.arrivals.push(piece);
        if self.arrivals.record_count() >= ARRIVALS_RECORDS {
            self.send_arrivals();
        }
    }

    /// Queues the stored records so far. No other event may pass them.
    fn send_arrivals(&mut self) {
        if self.arrivals.pieces().is_empty() {
            return;
        }
        let arrivals = Arc::new(std::mem::take(&mut self.arrivals));
        self.turn_records.add(&arrivals);
        for queue in self.queues.iter_mut().filter(|queue| queue.receives_entries) {
            queue.events.push(Event::Arrivals(Arc::clone(&arrivals)));
        }
    }

    /// Queues points of paths for the workers that get the feeds.
    pub(crate) fn send_reached(&mut self, points: &Arc<[(Path, PathPoint)]>) {
        self.send_arrivals();
        for queue in self.queues.iter_mut().filter(|queue| queue.receives_entries) {
            queue.events.push(Event::PathsReached(Arc::clone(points)));
        }
    }

    /// Tells a worker that all workers have got so many bytes of its QoS 0 messages.
    pub(crate) fn qos0_routed(&mut self, worker: u32, bytes: usize) {
        self.queues[worker as usize].settled.push(Event::Qos0Routed(bytes));
    }

    /// Begins to send the feeds to a worker. `next` are the next offsets of the partitions.
    pub(crate) fn start_entries(&mut self, worker: u32, next: impl IntoIterator<Item = u64>) {
        self.send_arrivals();
        let queue = &mut self.queues[worker as usize];
        if !queue.receives_entries {
            queue.receives_entries = true;
            queue.events.push(Event::FeedStarted(next.into_iter().collect()));
        }
    }

    /// Shows messages to a reader as they come.
    pub(crate) fn watch(&mut self, watch: Watch) {
        let worker = dispatcher(&watch.filter.topics, self.len());
        self.send(worker, Event::Watch(Box::new(watch)));
    }

    /// Asks all workers how many of their sessions get the messages of each topic.
    pub(crate) fn count_subscribers(&mut self, topics: Vec<String>, reply: oneshot::Sender<Vec<u64>>) {
        // The receiver may have given up.
        let tally = Arc::new(Tally::new(self.len(), topics.len(), |sums| drop(reply.send(sums))));
        let question = CountSubscribers { topics: topics.into(), tally };
        self.send_to_all(|| Event::CountSubscribers(question.clone()));
    }

    /// Lets the workers disconnect clients, and answers with their number.
    pub(crate) fn move_clients(&mut self, selection: ClientSelection, reply: oneshot::Sender<u64>) {
        let question = Arc::new(MoveClients {
            selection: ClientSelection { count: selection.count.div_ceil(self.len() as u64), ..selection },
            left: selection.count.into(),
            tally: Tally::new(self.len(), 1, |sums| reply.send(sums[0]).unwrap_or_default()),
        });
        self.send_to_all(|| Event::MoveClients(Arc::clone(&question)));
    }

    /// Settles the oldest `count` records that the worker has outstanding for the partition.
    pub(crate) fn settle(&mut self, worker: u32, partition: Partition, count: u32, refused: Option<Refused>) {
        self.queues[worker as usize].settled.push(Event::Settled { partition, count, refused });
    }

    /// Sends an event to a worker before the end of the turn.
    pub(crate) fn send_now(&self, worker: u32, event: Event) {
        self.queues[worker as usize].mailbox.send_one(event);
    }

    /// Informs the workers of the boot epoch that they serve under. `None`: the node does not serve, and they close
    /// their connections.
    pub(crate) fn boot_changed(&mut self, boot: Option<u64>) {
        self.send_arrivals();
        self.send_to_kafka(Event::Boot(boot.unwrap_or(0)));
        for queue in &mut self.queues {
            queue.settled.retain(|event| matches!(event, Event::Qos0Routed(_)));
            // Its next connection begins at the next offsets of that time.
            queue.receives_entries = false;
            queue.events.push(Event::Boot(boot.unwrap_or(0)));
        }
    }

    /// Sends the events of this turn, and wakes each worker at most once.
    pub(crate) fn flush(&mut self) {
        self.send_arrivals();
        let turn = self.turn_records.summary();
        let wakeups: SmallVec<Wakeup, 128> =
            self.queues.iter_mut().map(|queue| queue.append_events(&turn)).collect();
        drop(turn);
        self.turn_records.end_turn();
        for (queue, wakeup) in self.queues.iter_mut().zip(wakeups) {
            if queue.mailbox.append(&mut queue.settled) || wakeup == Wakeup::Notify {
                queue.mailbox.notify();
            } else if wakeup == Wakeup::Announce {
                queue.mailbox.announce();
            }
        }
    }
}

#[cfg(test)]
impl WorkerQueues {
    /// Queues for workers without filters.
    pub(crate) fn sample(workers: Vec<Arc<Mailbox<Event>>>) -> Self {
        let shared = SharedState::new(holdfast_node_base::routing::Routing::new(1, 1), workers.len(), true);
        Self::new(Arc::new(Mailbox::blocking()), workers, &shared)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use holdfast_log::{Offset, Stamp};
    use holdfast_node_base::message::{PackedRecords, Record};
    use holdfast_node_base::routing::Routing;
    use holdfast_node_channel::Wake;
    use holdfast_node_channel::arrivals::EntrySummary;

    use super::*;

    const WORKERS: u32 = 96;
    const PARTITION: Partition = Partition::new(0);

    struct NoteWakeup(u32, Arc<Mutex<Vec<u32>>>);

    impl Wake for NoteWakeup {
        fn wake(&self) {
            self.1.lock().unwrap().push(self.0);
        }
    }

    /// Workers that get the feeds, each with the command topic of one device.
    struct LargeHost {
        workers: WorkerQueues,
        shared: SharedState,
        woken: Arc<Mutex<Vec<u32>>>,
        next: u64,
        /// By worker: the offsets of the entries that it has taken.
        offsets: Vec<Vec<u64>>,
    }

    impl LargeHost {
        fn new() -> Self {
            let woken = Arc::default();
            let mailbox =
                |worker| Arc::new(Mailbox::waking(Box::new(NoteWakeup(worker, Arc::clone(&woken)))));
            let shared = SharedState::new(Routing::new(1, 1), WORKERS as usize, true);
            let mut workers = WorkerQueues::new(
                Arc::new(Mailbox::blocking()),
                (0..WORKERS).map(mailbox).collect(),
                &shared,
            );
            for worker in 0..WORKERS {
                shared.interest_of(worker).sieve().insert(&format!("command/{worker}"));
                workers.start_entries(worker, [0]);
            }
            let mut host =
                Self { workers, shared, woken, next: 0, offsets: vec![Vec::new(); WORKERS as usize] };
            assert_eq!(host.end_turn().len(), WORKERS as usize);
            host
        }

        fn store(&mut self, topic: &str, payload: &[u8]) -> &mut Self {
            let bytes = PackedRecords::from_iter([Record::sample(topic, payload)]).into_payload();
            let entry =
                Entry::excerpt(PARTITION.group(), Offset::new(self.next), 1, Stamp::new(0), bytes.into());
            self.workers.send_entry(PARTITION, &Arc::new(entry));
            self.next += 1;
            self
        }

        /// A feed without records continues so many offsets later.
        fn feed(&mut self, skipped: u64) -> &mut Self {
            let from = self.next + skipped;
            self.next = from + 5;
            let summary = EntrySummary::default();
            self.workers.send_selected(SelectedRecords {
                partition: PARTITION,
                is_first: false,
                from,
                through: self.next,
                entries: Vec::new(),
                summary,
                passed: Vec::new(),
            });
            self
        }

        /// The workers that the turn wakes. They empty their mailboxes.
        fn end_turn(&mut self) -> Vec<u32> {
            self.workers.flush();
            let woken = std::mem::take(&mut *self.woken.lock().unwrap());
            for worker in woken.iter().map(|worker| *worker as usize) {
                let mut events = Vec::new();
                self.workers.queues[worker].mailbox.take(&mut events);
                for event in events {
                    let Event::Arrivals(arrivals) = event else { continue };
                    let entries = arrivals.pieces().iter().flat_map(|(piece, _)| piece.entries());
                    self.offsets[worker].extend(entries.map(|entry| entry.base.get()));
                }
            }
            woken
        }
    }

    #[test]
    fn a_stored_message_wakes_its_publisher_and_its_subscribers_and_the_others_get_it_later_in_order() {
        let mut host = LargeHost::new();
        host.shared.interest_of(7).sieve().insert("data/#");
        host.workers.settle(3, PARTITION, 1, None);
        assert_eq!(host.store("data/3", b"").end_turn(), [3, 7]);
        assert_eq!(host.store("other", b"").end_turn(), [0; 0]);
        assert_eq!(host.store("command/40", b"").store("command/50", b"").end_turn(), [40, 50]);
        host.workers.send_to_all(|| Event::RoutersReplaced);
        host.end_turn();
        assert_eq!(host.offsets, vec![vec![0, 1, 2, 3]; WORKERS as usize]);
    }

    #[test]
    fn a_worker_that_awaits_entries_is_woken_by_any_and_by_points_of_paths() {
        let mut host = LargeHost::new();
        host.shared.interest_of(9).set_awaits_entries(true);
        assert_eq!(host.store("other", b"").end_turn(), [9]);
        host.workers.send_reached(&Arc::from([]));
        assert_eq!(host.end_turn(), [9]);
    }

    #[test]
    fn a_feed_wakes_all_workers_only_at_a_gap() {
        let mut host = LargeHost::new();
        assert_eq!([0, 1, 0].map(|skipped| host.feed(skipped).end_turn().len()), [0, 96, 0]);
    }

    #[test]
    fn at_most_a_mebibyte_waits_for_a_worker_that_is_not_woken() {
        let mut host = LargeHost::new();
        let woken = [(); 8].map(|()| host.store("other", &vec![0; 300 << 10]).end_turn().len());
        assert_eq!(woken, [0, 0, 0, 96, 0, 0, 0, 96]);
    }

    #[test]
    fn settled_events_of_all_workers_follow_their_other_events() {
        let mailboxes = [(); 2].map(|()| Arc::new(Mailbox::blocking()));
        let mut workers = WorkerQueues::sample(mailboxes.to_vec());
        workers.settle(1, Partition::new(0), 3, None);
        workers.start_entries(1, [5]);
        workers.start_entries(1, [6]);
        workers.flush();
        let events = mailboxes.map(|mailbox| {
            let mut events = Vec::new();
            mailbox.take(&mut events);
            events
        });
        assert!(events[0].is_empty());
        assert!(
            matches!(&events[1][..], [Event::FeedStarted(next), Event::Settled { count: 3, .. }] if **next == [5])
        );
    }

    #[test]
    fn nothing_is_settled_after_the_end_of_a_boot() {
        let mailbox = Arc::new(Mailbox::blocking());
        let mut workers = WorkerQueues::sample(vec![Arc::clone(&mailbox)]);
        workers.settle(0, Partition::new(0), 1, None);
        workers.boot_changed(None);
        workers.flush();
        let mut events = Vec::new();
        mailbox.take(&mut events);
        assert!(matches!(events[..], [Event::Boot(0)]));
    }
}
