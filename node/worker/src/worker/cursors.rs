//! Commits of the cursors and windows of durable sessions: in batches at an interval, and at the end of the turn where
//! a QoS 2 packet waits for one.
//!
//! A session that is caught up follows the delivery watermark of its node. Invariants: offsets are reported for the
//! watermark only behind the windows of all sessions with unfinished messages below them. A session that returns to
//! following commits the offsets that it has reached, because the watermark may be older.

use holdfast_node_base::fault::Fault;
use holdfast_node_base::metrics::count_window_commits;
use holdfast_node_base::routing::Cover;
use holdfast_node_channel::{ConnectionKey, DeliveryProgress, Request};
use holdfast_node_context::awaited::Awaited;
use holdfast_node_session::Flight;
use holdfast_node_state::session::op::{Kind, WindowOp};
use holdfast_node_state::session::record::Position;
use holdfast_node_state::session::record::{Positions, Window};

use super::connection::connections::Connections;
use super::delivery::Delivery;
use super::delivery::backlogs::complete_window;
use super::delivery::broadcasts;

/// Milliseconds between commits of windows that no packet waits for.
const WINDOW_INTERVAL: u64 = 100;
/// The same for sessions without room. Their windows are large, and each commit is followed by a read that asks for the next.
const STALLED_INTERVAL: u64 = 5_000;
/// Milliseconds for which a report waits. A message that is acknowledged within this time needs no commit.
const REPORT_DELAY: u64 = 300;
/// Milliseconds without an answer after which open commits hold up no further ones: their group may have no leader.
const ANSWER_MAX: u64 = 250;
/// Sessions that a turn looks at for each commit that may be open.
const LOOKS_PER_COMMIT: usize = 4;

/// Commits of cursors and windows.
#[derive(Debug, Default)]
pub(crate) struct Cursors {
    /// Monotonic time of the last commits of windows, ms.
    windows_committed_at: u64,
    /// The same for the windows of stalled sessions.
    stalled_committed_at: u64,
    /// Next offsets of the partitions that durable sessions read, when the hub asked last.
    reported: Positions,
    /// Boot epoch of the hub's request, until it is answered.
    report_for: Option<u64>,
    /// Monotonic time from which on it is answered, ms.
    report_at: u64,
    pass: Option<Pass>,
    /// Commits of passes without an answer. At a step of them the pass waits, so after a broadcast it finds most sessions
    /// acknowledged, however slow they are.
    open_commits: usize,
    /// Monotonic time of the last answer, ms.
    answered_at: u64,
}

/// A walk over the windows that had changed when it began.
#[derive(Debug)]
struct Pass {
    left: std::vec::IntoIter<ConnectionKey>,
    /// Boot epoch of the report that follows it.
    report_for: Option<u64>,
    commits_stalled: bool,
}

impl Cursors {
    /// The hub asks for the offsets of this moment. They are sent after a delay, behind the commits of windows.
    pub(crate) fn report_requested(&mut self, conns: &Connections, delivery: &Delivery, boot: u64) {
        let read = &delivery.subscriptions.durable_reads;
        let passes_waiting = Fault::WatermarkPassesWaiting.is_in(conns.env.settings.fault);
        let reached = |tail: Position| {
            let waiting = delivery.order.first_waiting(tail.partition as u16).filter(|_| !passes_waiting);
            Position {
                next: delivery
                    .broadcasts
                    .first_open(tail.partition)
                    .into_iter()
                    .chain(waiting)
                    .min()
                    .unwrap_or(tail.next),
                ..tail
            }
        };
        self.reported = read.positions(conns.env.context.route, &delivery.tails).map(reached).collect();
        self.pass.iter_mut().for_each(|pass| pass.report_for = None);
        (self.report_for, self.report_at) = (Some(boot), conns.env.now.monotonic + REPORT_DELAY);
    }

    /// End of turn: commits windows that a packet waits for.
    pub(crate) fn commit_urgent(&self, conns: &mut Connections, delivery: &mut Delivery) {
        for key in conns.take_urgent_windows() {
            broadcasts::deliver_pending(conns, delivery, key.slot);
            let Some(session) = conns.session(key) else { continue };
            if session.outbound.commit.urgent && !session.outbound.commit.restoring {
                commit_window(conns, delivery, key, true);
                // A session that is caught up returns to the tail with the next interval, or its cursor would stand.
                let outbound = &mut conns.open_session(key).outbound;
                outbound.commit.changed = outbound.is_caught_up();
            }
        }
    }

    /// Commits changed windows if their interval has passed, and tells the hub how far delivery has come.
    pub(crate) fn commit_due(&mut self, conns: &mut Connections, delivery: &mut Delivery) {
        let now = conns.env.now.monotonic;
        if now >= self.answered_at + ANSWER_MAX {
            (self.open_commits, self.answered_at) = (0, now);
        }
        if self.pass.is_some() {
            return;
        }
        let report_for = self.report_for.take_if(|_| now >= self.report_at);
        if now >= self.windows_committed_at + WINDOW_INTERVAL || report_for.is_some() {
            self.windows_committed_at = now;
            let commits_stalled = now >= self.stalled_committed_at + STALLED_INTERVAL;
            if commits_stalled {
                self.stalled_committed_at = now;
            }
            self.pass =
                Some(Pass { left: conns.take_changed_windows().into_iter(), report_for, commits_stalled });
            self.continue_pass(conns, delivery);
        }
    }

    /// The commit of a window is answered. `now` is monotonic, ms.
    pub(crate) fn commit_answered(&mut self, now: u64) {
        (self.open_commits, self.answered_at) = (self.open_commits.saturating_sub(1), now);
    }

    pub(crate) fn has_pass(&self) -> bool {
        self.pass.is_some()
    }

    /// Monotonic time at which a requested report is due, ms.
    pub(crate) fn report_at(&self) -> Option<u64> {
        self.report_for.map(|_| self.report_at)
    }

    /// Whether a pass can go on.
    pub(crate) fn has_more(&self, conns: &Connections) -> bool {
        self.pass.is_some() && self.open_commits < conns.env.step
    }

    /// Does the next step of the pass, and reports at its end.
    pub(crate) fn continue_pass(&mut self, conns: &mut Connections, delivery: &mut Delivery) {
        let Some(Pass { ref mut left, report_for, commits_stalled }) = self.pass else { return };
        let reports = report_for.is_some() && !Fault::ReportPassesFlight.is_in(conns.env.settings.fault);
        // Another worker may report a partition that this one no longer reads.
        let is_passed = |flight: &Flight| {
            self.reported.get(flight.partition.into()).is_none_or(|next| flight.offset < next)
        };
        for _ in 0..LOOKS_PER_COMMIT * conns.env.step {
            let Some(key) = (self.open_commits < conns.env.step).then(|| left.next()).flatten() else {
                break;
            };
            broadcasts::deliver_pending(conns, delivery, key.slot);
            let Some(session) = conns.session(key) else { continue };
            let outbound = &mut session.outbound;
            outbound.commit.listed = false;
            if !outbound.commit.changed || outbound.commit.restoring {
                continue;
            }
            let follows = outbound.commit.follows_tail && !outbound.needs_reservation();
            if follows && outbound.is_caught_up() {
                // It follows the watermark as before. Messages that it has received and finished since need no record.
                outbound.commit.changed = false;
            } else if follows
                && outbound.only_awaits_pubacks()
                && !(reports && outbound.flights().any(is_passed))
            {
                conns.window_changed(key.slot);
            } else if outbound.commit.is_stalled && !outbound.commit.follows_tail && !commits_stalled {
                conns.window_stalled(key.slot);
            } else {
                commit_window(conns, delivery, key, false);
                self.open_commits += 1;
            }
        }
        if left.len() > 0 {
            return;
        }
        self.pass = None;
        let current =
            delivery.subscriptions.durable_reads.positions(conns.env.context.route, &delivery.tails);
        let progress = match report_for {
            Some(boot) => DeliveryProgress::Report { boot, next: self.reported.clone() },
            None if conns.env.context.boot == 0 || current.eq(self.reported.iter()) => return,
            None => DeliveryProgress::Advanced,
        };
        conns.env.out.requests.push(Request::Delivery(progress));
    }
}

/// Commits the window of a session; see [`window`].
fn commit_window(conns: &mut Connections, delivery: &Delivery, key: ConnectionKey, own: bool) {
    count_window_commits(1);
    let window = window(conns, delivery, key, own);
    let session = conns.open_session(key);
    let awaited = Awaited::Window { commit: session.outbound.commit.start(&window) };
    let (client_id, epoch, group) = (session.client_id.to_string(), session.epoch, session.group);
    conns.env.send_session_op(key, awaited, group, Kind::Window(WindowOp { client_id, epoch, window }));
}

/// Cursor and window of a session as they are now. With `own` the session does not follow the watermark.
fn window(conns: &mut Connections, delivery: &Delivery, key: ConnectionKey, own: bool) -> Window {
    let (route, fault) = (conns.env.context.route, conns.env.settings.fault);
    let session = conns.open_session(key);
    let mut read = Vec::new();
    for subscription in session.plain_subscriptions() {
        match route.covers(subscription.plain()) {
            Cover::None => {}
            Cover::All => {
                read = (0..route.partitions()).collect();
                break;
            }
            Cover::One(partition) => {
                read.extend(subscription.sealed_partitions(route).chain([partition.get()]))
            }
        }
    }
    if Fault::WindowDropsSealed.is_in(fault) {
        read.retain(|partition| !route.is_sealed(*partition));
    }
    read.sort_unstable();
    read.dedup();
    let mut window =
        session.outbound.record(read.into_iter(), |partition| delivery.tails.next(partition), own);
    window.has_lost_ids = session.lost_ids.remain();
    complete_window(delivery, session, key.slot, &mut window);
    if Fault::ForgetAhead.is_in(fault) {
        window.ahead.clear();
    }
    window
}

/// The last window of a durable session whose connection ends, with positions of its own. `None` for other sessions,
/// and while the subscriptions of a resumed session are not in place: its committed window is still right.
pub(crate) fn last_window(
    conns: &mut Connections,
    delivery: &Delivery,
    key: ConnectionKey,
) -> Option<Window> {
    let session = conns.session(key).filter(|session| session.durable())?;
    if session.outbound.commit.restoring {
        return None;
    }
    Some(window(conns, delivery, key, true))
}

#[cfg(test)]
mod tests {
    use holdfast_codec::{SubscribeOptions, TopicFilter, Version};

    use super::*;
    use holdfast_node_session::{Step, Subscription};

    /// A worker whose tails are at offset 7.
    struct Parts {
        conns: Connections,
        delivery: Delivery,
        cursors: Cursors,
    }

    impl Parts {
        fn new() -> Self {
            let conns = Connections::sample();
            let mut parts = Self { delivery: Delivery::new(&conns.env), conns, cursors: Cursors::default() };
            parts.move_tails(7);
            parts
        }

        fn move_tails(&mut self, next: u64) {
            self.delivery.tails.start(&[next; 4]);
        }

        fn subscribe(&mut self, filter: &str, expiry: u32) -> ConnectionKey {
            let key = self.conns.add_client(filter, Version::V5, expiry);
            let filter = TopicFilter::parse(filter, &self.conns.env.settings.limits).unwrap();
            let subscription = Subscription::new(&filter, SubscribeOptions::default(), None);
            self.delivery.subscriptions.announce(&self.conns.env, &subscription);
            self.delivery.subscriptions.add(&mut self.conns, key, subscription);
            self.conns.window_changed(key.slot);
            key
        }

        fn request_report(&mut self) {
            self.cursors.report_requested(&self.conns, &self.delivery, 1);
        }

        /// The requests of the next interval, as text.
        fn requests(&mut self) -> Vec<String> {
            self.conns.env.now.monotonic += REPORT_DELAY;
            self.cursors.commit_due(&mut self.conns, &mut self.delivery);
            let text = |kind, next: &Positions| {
                format!("{kind} {:?}", Vec::from_iter(next.iter().map(|one| one.next)))
            };
            let requests = self.conns.env.out.requests.drain(..).map(|request| match request {
                Request::Delivery(DeliveryProgress::Advanced) => "advanced".to_owned(),
                Request::Delivery(DeliveryProgress::Report { next, .. }) => text("report", &next),
                Request::SessionOp { op, .. } => {
                    let Kind::Window(WindowOp { window, .. }) = *op else { panic!("{op:?}") };
                    text(if window.follows_tail { "follows" } else { "own" }, &window.next)
                }
                other => panic!("{other:?}"),
            });
            requests.collect()
        }
    }

    #[test]
    fn offsets_are_reported_as_of_the_request_and_behind_the_windows_of_lagging_sessions() {
        let mut parts = Parts::new();
        let key = parts.subscribe("#", 60);
        parts.conns.start_lag(key.slot, 1, 3);
        parts.request_report();
        parts.move_tails(8);
        assert_eq!(parts.requests(), ["own [8, 3, 8, 8]", "report [7, 7, 7, 7]"]);
        assert_eq!(parts.requests(), ["advanced"]);
    }

    #[test]
    fn a_stalled_session_commits_its_window_seldom_and_a_change_at_once() {
        let mut parts = Parts::new();
        let key = parts.subscribe("#", 60);
        parts.conns.start_lag(key.slot, 1, 3);
        let commits = |parts: &mut Parts| {
            parts.conns.window_stalled(key.slot);
            parts.requests().iter().filter(|request| request.starts_with("own")).count()
        };
        assert_eq!([commits(&mut parts), commits(&mut parts)], [1, 0]);
        parts.conns.window_changed(key.slot);
        assert_eq!([commits(&mut parts), commits(&mut parts)], [1, 0]);
        parts.conns.env.now.monotonic += STALLED_INTERVAL;
        assert_eq!([commits(&mut parts), commits(&mut parts)], [1, 0]);
    }

    #[test]
    fn a_session_that_returns_to_following_commits_its_offsets_once() {
        let mut parts = Parts::new();
        let key = parts.subscribe("a", 60);
        parts.request_report();
        assert_eq!(parts.requests(), ["follows [7]", "report [7]"]);
        parts.conns.window_changed(key.slot);
        assert!(parts.requests().is_empty());
    }

    #[test]
    fn a_worker_without_durable_subscriptions_reports_no_progress() {
        let mut parts = Parts::new();
        parts.subscribe("#", 0);
        for filter in ["a", "+"] {
            let key = parts.subscribe(filter, 60);
            parts.requests();
            parts.delivery.forget_subscriptions(&mut parts.conns, key);
        }
        parts.move_tails(9);
        assert!(parts.requests().is_empty());
    }

    #[test]
    fn a_message_that_awaits_its_puback_is_committed_only_before_a_report_that_passes_it() {
        let mut parts = Parts::new();
        let key = parts.subscribe("#", 60);
        parts.requests();
        parts.request_report();
        let outbound = &mut parts.conns.open_session(key).outbound;
        let packet_id = outbound.take_id().get();
        outbound.push(Flight {
            packet_id,
            partition: 1,
            exactly_once: false,
            offset: 7,
            bytes: 1,
            step: Step::Published,
            source: None,
            subscription_id: None,
            retained: None,
            share: None,
            replayed: false,
            is_unsent: false,
            takes_letter: false,
            options: 1,
        });
        parts.conns.window_changed(key.slot);
        parts.move_tails(8);
        assert_eq!(parts.requests(), ["report [7, 7, 7, 7]"]);
        assert_eq!(parts.requests(), ["advanced"]);
        parts.request_report();
        assert_eq!(parts.requests(), ["own [8, 8, 8, 8]", "report [8, 8, 8, 8]"]);
    }

    #[test]
    fn a_pass_waits_for_its_commits_and_reports_behind_the_last() {
        let mut parts = Parts::new();
        parts.conns.env.step = 2;
        for filter in ["a", "b", "c"] {
            parts.subscribe(filter, 60);
        }
        parts.request_report();
        assert_eq!(parts.requests(), ["follows [7]"; 2]);
        assert!(!parts.cursors.has_more(&parts.conns));
        parts.cursors.commit_answered(0);
        parts.cursors.continue_pass(&mut parts.conns, &mut parts.delivery);
        let rest = parts.requests();
        assert!(rest.len() == 2 && rest[0] == "follows [7]" && rest[1].starts_with("report"), "{rest:?}");
    }
}
