//! The dispatcher of a worker as the hub and the members see it.

use holdfast_codec::{Qos, SubscribeOptions, TopicFilter, Version};
use holdfast_log::{Entry, Offset, Stamp};
use holdfast_node_base::message::{Awaits, Dependency, EntryFlags, Order, Path, PathPoint, Record, Via};
use holdfast_node_base::metrics::Counters;
use holdfast_node_base::routing::Partition;
use holdfast_node_base::strategy::SharedStrategy;
use holdfast_node_channel::share_policy::{SharePolicies, SharePolicy};
use holdfast_node_channel::shared_state::{LeaderView, SharedState};
use holdfast_node_channel::{BatchOrder, Qos0Batch, ReadAnswer, ShareFlush, ShareMember};
use holdfast_node_context::counters::WorkerCounters;
use holdfast_node_context::environment::{Now, Outgoing, WorkerContext};
use holdfast_node_context::settings::Settings;
use holdfast_node_session::Subscription;
use holdfast_node_state::session::op::{Assignment, ShareWindow};
use holdfast_node_state::session::record::Position;

use super::*;
use crate::worker::Worker;

pub(super) const SHARE: &str = "$share/crew/a";
const OWNER: Owner = Owner { node: 1, boot: 1, worker: 0, connection: 7 };
pub(super) const TERM: u64 = 3;

/// A worker that dispatches the shared subscriptions of a session group.
pub(super) struct Node {
    pub(super) worker: Worker,
    pub(super) shared: Arc<SharedState>,
}

impl Node {
    pub(super) fn new() -> Self {
        let context = WorkerContext::sample();
        let (route, shared) = (context.route, Arc::clone(&context.shared));
        let mut worker =
            Worker::new(context, Arc::new(Settings::default()), WorkerCounters::new(Counters::new()));
        worker.now = Now { monotonic: 1_000, group: 50_000 };
        let group = route.session_group(SHARE);
        worker.event(Event::FeedStarted(Arc::from([9; 4])));
        worker.event(Event::DispatcherTerm(group, TERM));
        worker.event(Event::ShareGroupReady(group, TERM));
        Self { worker, shared }
    }

    fn end_turn(&mut self) -> Outgoing {
        let mut out = Outgoing::default();
        out.peers.push(Vec::new());
        self.worker.end_turn(&mut out);
        out
    }

    /// Ends a turn. Returns the window that is to be committed, and the events for the worker itself.
    pub(super) fn flush(&mut self) -> (Option<ShareFlush>, Vec<Event>) {
        let mut out = self.end_turn();
        let flush = out.requests.drain(..).find_map(|request| match request {
            Request::ShareWindow(flush) => Some(*flush),
            _ => None,
        });
        (flush, out.peers.swap_remove(0))
    }

    /// Ends a turn, and counts the messages that it assigns.
    fn assignments(&mut self) -> usize {
        let (_, events) = self.flush();
        let route = self.shared.route;
        let count = |event| match event {
            Event::AssignRun(run) => run.into_assignments(route).count(),
            event => usize::from(matches!(event, Event::Assign(_))),
        };
        events.into_iter().map(count).sum()
    }

    pub(super) fn set_strategy(&mut self, strategy: SharedStrategy) {
        let policy = SharePolicy { strategy: Some(strategy), ..SharePolicy::default() };
        self.shared.share_policies.set(SharePolicies([("crew".to_owned(), policy)].into()));
        self.worker.dispatcher.follow_policies(&self.worker.conns.env);
    }

    /// The member finishes a message. `window` is that of a shared subscription that starts before.
    fn finish(&mut self, offset: u64, window: Option<&ShareWindow>) {
        if let Some(window) = window {
            self.worker.event(Event::ShareStarted(Box::new(window.clone())));
        }
        self.worker.event(Event::ShareMessageDone {
            share: SHARE.into(),
            client_id: "diver".into(),
            done: (0, offset),
            notify: Some(Box::new(OWNER)),
            outcome: holdfast_node_channel::MessageOutcome::Acknowledged,
        });
    }
}

fn window(offset: u64) -> ShareWindow {
    let assignment = Assignment {
        partition: 0,
        offset,
        client_id: "diver".into(),
        incarnation: 5,
        ..Assignment::default()
    };
    ShareWindow {
        share: SHARE.into(),
        assignments: vec![assignment],
        term: TERM - 1,
        ..ShareWindow::default()
    }
}

pub(super) fn member() -> ShareMember {
    ShareMember {
        packet_max: None,
        finished: Vec::new(),
        mount_bytes: 0,
        share: SHARE.into(),
        client_id: "diver".into(),
        incarnation: 5,
        needs_records: false,
        is_clean: false,
        owner: OWNER,
        options: u32::from(SubscribeOptions::new(Qos::ExactlyOnce).to_u8()),
        id: 0,
        capacity: 10,
        capacity_max: 0,
        held: Vec::new(),
        term: TERM,
        epoch: 5,
    }
}

#[test]
fn a_message_that_is_finished_before_its_member_is_known_is_recorded_before_the_member_forgets_it() {
    let mut node = Node::new();
    node.finish(4, Some(&window(4)));
    let (flush, events) = node.flush();
    let flush = flush.expect("the member waits for it");
    assert!(flush.window.assignments.is_empty() && flush.window.term == TERM);
    assert!(!events.iter().any(|event| matches!(event, Event::ShareDoneRecorded { .. })), "{events:?}");
    node.worker.event(Event::ShareWindowCommitted(flush.tag));
    let (_, events) = node.flush();
    assert!(matches!(events[..], [Event::ShareDoneRecorded { done: (0, 4), .. }]), "{events:?}");
    // The member reports itself without the message, and does not get it again.
    node.worker.event(Event::ShareMember(Box::new(member())));
    let (_, events) = node.flush();
    assert!(matches!(events[..], [Event::ShareJoined { .. }]), "{events:?}");
}

#[test]
fn a_message_of_a_removed_shared_subscription_is_forgotten_at_once() {
    let mut node = Node::new();
    node.finish(4, None);
    let (flush, events) = node.flush();
    assert!(flush.is_none() && matches!(events[..], [Event::ShareDoneRecorded { .. }]), "{events:?}");
}

#[test]
fn an_owner_that_lost_its_session_does_not_replace_the_next_one() {
    let mut node = Node::new();
    let window = ShareWindow { share: SHARE.into(), ..ShareWindow::default() };
    node.worker.event(Event::ShareStarted(Box::new(window)));
    let stale = Owner { node: 2, ..OWNER };
    for (owner, epoch) in [(OWNER, 6), (stale, 5)] {
        node.worker.event(Event::ShareMember(Box::new(ShareMember { owner, epoch, ..member() })));
    }
    node.end_turn();
    assert_eq!(node.worker.dispatcher.owners(SHARE), [OWNER]);
}

#[test]
fn a_qos_0_message_is_assigned_by_the_dispatcher_that_its_router_names_unless_it_is_older() {
    let mut node = Node::new();
    node.worker
        .event(Event::ShareStarted(Box::new(ShareWindow { share: SHARE.into(), ..ShareWindow::default() })));
    node.worker.event(Event::ShareMember(Box::new(member())));
    node.end_turn();
    let start = node.worker.now.group;
    let mut assigns = |stamp, terms: &[u64]| {
        let mut bytes = Vec::new();
        Record { qos: Qos::AtMostOnce, ..Record::sample("a", b"x") }.encode(&mut bytes);
        node.shared.add_qos0_bytes(0, bytes.len());
        let (partition, bytes) = (Partition::new(0), bytes.into());
        node.worker.event(Event::Qos0(Qos0Batch {
            order: Default::default(),
            partition,
            lead: LeaderView::SINGLE_NODE,
            count: 1,
            bytes,
            stamp,
            terms: terms.into(),
            hashes: Arc::default(),
        }));
        node.assignments() == 1
    };
    assert!(!assigns(start - 1, &[]), "the previous dispatcher assigned it");
    assert!(assigns(start, &[]));
    assert!(assigns(start, &[TERM]));
    assert!(assigns(start - 1, &[TERM]), "the clock of the router is behind");
    assert!(!assigns(start, &[TERM + 1]), "this node was stalled, and another one dispatches now");
    assert!(!assigns(start, &[TERM - 1]), "the router knows the previous dispatcher, which assigns it");
}

#[test]
fn a_waiting_qos_0_message_is_assigned_once_although_the_strategy_changes() {
    let strategies = [SharedStrategy::RoundRobin, SharedStrategy::Sticky];
    for (before, after) in strategies.into_iter().flat_map(|before| strategies.map(|after| (before, after))) {
        let mut node = Node::new();
        let window = ShareWindow { share: SHARE.into(), ..ShareWindow::default() };
        node.worker.event(Event::ShareStarted(Box::new(window)));
        node.worker.event(Event::ShareFed(1));
        node.worker.event(Event::ShareMember(Box::new(member())));
        node.set_strategy(before);
        // The message waits for this session, whatever the strategy is.
        let key = node.worker.conns.add_client("plain", Version::V5, 0);
        let filter = TopicFilter::parse("a", &node.worker.conns.env.settings.limits).unwrap();
        let subscription = Subscription::new(&filter, SubscribeOptions::new(Qos::AtMostOnce), None);
        node.worker.delivery.subscriptions.announce(&node.worker.conns.env, &subscription);
        node.worker.delivery.subscriptions.put(&mut node.worker.conns, key, subscription);
        node.end_turn();

        let path = Path { sender: 2, via: Via::Router(3) };
        let point = PathPoint { boot: 1, sequence: 1 };
        let dependencies = Dependency::encode_all(vec![Dependency { path, committed: point, pending: 0 }]);
        let mut bytes = Vec::new();
        let order = Order::new(1, Awaits::Routers);
        Record { qos: Qos::AtMostOnce, order, ..Record::sample("a", b"x") }.encode(&mut bytes);
        node.shared.add_qos0_bytes(0, bytes.len());
        node.worker.event(Event::Qos0(Qos0Batch {
            order: BatchOrder { dependencies, ..BatchOrder::default() },
            partition: Partition::new(0),
            lead: LeaderView::SINGLE_NODE,
            count: 1,
            bytes: bytes.into(),
            stamp: node.worker.now.group,
            terms: [TERM].into(),
            hashes: Arc::default(),
        }));
        let at_arrival = node.assignments();
        node.set_strategy(after);
        node.worker.event(Event::PathsReached([(path, point)].into()));
        let expected = if before == SharedStrategy::Sticky { (0, 1) } else { (1, 0) };
        assert_eq!((at_arrival, node.assignments()), expected, "from {before:?} to {after:?}");
    }
}

#[test]
fn a_shared_subscription_without_members_does_not_read_its_backlog_again_and_again() {
    let mut node = Node::new();
    let free = Assignment { partition: 0, offset: 3, ..Assignment::default() };
    let next = (0..4).map(|partition| Position { partition, next: 4 }).collect();
    let window = ShareWindow { share: SHARE.into(), next, assignments: vec![free], ..ShareWindow::default() };
    node.worker.event(Event::ShareStarted(Box::new(window)));
    node.worker.event(Event::ShareFed(1));
    let [read] = &node.end_turn().reads[..] else { panic!("the filter covers one partition") };
    let mut payload = vec![EntryFlags::default().get()];
    Record::sample("a", b"x").encode(&mut payload);
    let entry = Entry::excerpt(read.partition.group(), Offset::new(4), 1, Stamp::new(50_000), payload.into());
    node.worker.event(Event::Read(Box::new(ReadAnswer {
        cleaned_below: 0,
        connection: None,
        tag: read.tag,
        partition: read.partition,
        entries: vec![Arc::new(entry)],
        through: 9,
        truncated: 0,
        missing: Vec::new(),
    })));
    node.worker.now.monotonic += 10_000;
    assert!(node.end_turn().reads.is_empty());
    node.worker.event(Event::ShareMember(Box::new(member())));
    assert!(node.end_turn().reads.iter().any(|read| read.from == 4));
}

#[test]
fn silent_shared_subscriptions_come_to_rest_and_follow_the_log_at_its_pace() {
    let mut node = Node::new();
    for number in 0..1_000 {
        let share = format!("$share/crew/device/{number}/#");
        let next = (0..4).map(|partition| Position { partition, next: 9 }).collect();
        let window = ShareWindow { share: share.clone(), next, ..ShareWindow::default() };
        node.worker.event(Event::ShareStarted(Box::new(window)));
        let Worker { dispatcher, conns, delivery, .. } = &mut node.worker;
        dispatcher.feeds_complete(&conns.env, &delivery.tails, number + 1, &[]);
        node.worker.event(Event::ShareMember(Box::new(ShareMember { share, ..member() })));
        // All begin in one turn, which has no work for so many events.
        node.worker.delivery.events.work = 0;
    }
    let mut commits_after = |ms, records| {
        let tails = &mut node.worker.delivery.tails;
        tails.skip_unmatched(Partition::new(0), tails.next(0) + records);
        node.worker.now.monotonic += ms;
        let requests = node.end_turn().requests;
        let commits = requests.iter().filter(|request| matches!(request, Request::ShareWindow(_))).count();
        (commits, node.worker.dispatcher.active())
    };
    assert_eq!(commits_after(100, 0), (1_000, 1_000), "each has got a member");
    assert_eq!(commits_after(100, 0), (0, 0));
    assert_eq!(commits_after(5_000, 1), (64, 0));
    assert_eq!(commits_after(5_000, 25_600), (164, 0));
    assert_eq!(commits_after(5_000, 1_000_000), (1_000, 0));
    assert_eq!(commits_after(5_000, 0), (0, 0));
}

#[test]
fn the_messages_of_a_turn_leave_in_one_run_for_each_member() {
    let mut node = Node::new();
    node.worker
        .event(Event::ShareStarted(Box::new(ShareWindow { share: SHARE.into(), ..ShareWindow::default() })));
    node.worker.event(Event::ShareFed(1));
    for (number, client_id) in (2..).zip(["diver", "pilot"]) {
        let owner = Owner { node: number, ..OWNER };
        node.worker.event(Event::ShareMember(Box::new(ShareMember {
            client_id: client_id.into(),
            owner,
            ..member()
        })));
    }
    node.end_turn();
    let mut payload = vec![EntryFlags::default().get()];
    (0..20).for_each(|_| Record { qos: Qos::AtLeastOnce, ..Record::sample("a", b"x") }.encode(&mut payload));
    let partition = node.shared.route.partition("a");
    let entry = Entry::excerpt(partition.group(), Offset::new(9), 20, Stamp::new(50_000), payload.into());
    node.worker.event(Event::Entry(partition, Arc::new(entry)));
    let sizes = node.end_turn().requests.into_iter().filter_map(|request| match request {
        Request::ShareMessage { message, .. } => match *message {
            ShareMessageKind::AssignRun(run) => Some(run.encoded.positions.iter().len()),
            other => matches!(other, ShareMessageKind::Assign(_)).then_some(1),
        },
        _ => None,
    });
    assert_eq!(sizes.collect::<Vec<_>>(), [10, 10]);
}
