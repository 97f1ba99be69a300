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
use holdfast_node_state::session::op::{Kind, WindowOp};
use holdfast_node_state::session::record::{Positions, Window};

use super::connections::Connections;
use super::delivery::Delivery;
use super::tags;
use super::tail::Tails;
use crate::session::Flight;

/// Milliseconds between commits of windows that no packet waits for.
const WINDOW_INTERVAL: u64 = 100;
/// Milliseconds for which a report waits. A message that is acknowledged within this time needs no commit.
const REPORT_DELAY: u64 = 300;

/// Commits of cursors and windows.
#[derive(Debug, Default)]
pub(super) struct Cursors {
    /// Monotonic time of the last commits of windows, ms.
    windows_committed_at: u64,
    /// Next offsets of the partitions that durable sessions read, when the hub asked last.
    reported: Positions,
    /// Boot epoch of the hub's request, until it is answered.
    report_for: Option<u64>,
    /// Monotonic time from which on it is answered, ms.
    report_at: u64,
}

impl Cursors {
    /// The hub asks for the offsets of this moment. They are sent after a delay, behind the commits of windows.
    pub(super) fn report_requested(&mut self, conns: &Connections, delivery: &Delivery, boot: u64) {
        let read = &delivery.subscriptions.durable_reads;
        self.reported = read.positions(conns.env.context.route, &delivery.tails).collect();
        (self.report_for, self.report_at) = (Some(boot), conns.env.now.monotonic + REPORT_DELAY);
    }

    /// End of turn: commits windows that a packet waits for.
    pub(super) fn commit_urgent(&self, conns: &mut Connections, tails: &Tails) {
        for key in conns.take_urgent_windows() {
            let Some(session) = conns.session(key) else { continue };
            if session.outbound.commit.urgent && !session.outbound.commit.restoring {
                commit_window(conns, tails, key, true);
                // A session that is caught up returns to the tail with the next interval, or its cursor would stand.
                let outbound = &mut conns.open_session(key).outbound;
                outbound.commit.changed = outbound.is_caught_up();
            }
        }
    }

    /// Commits changed windows if their interval has passed, and tells the hub how far delivery has come.
    pub(super) fn commit_due(&mut self, conns: &mut Connections, delivery: &Delivery) {
        let (now, tails) = (conns.env.now.monotonic, &delivery.tails);
        let report_for = self.report_for.take_if(|_| now >= self.report_at);
        if now < self.windows_committed_at + WINDOW_INTERVAL && report_for.is_none() {
            return;
        }
        self.windows_committed_at = now;
        let reports = report_for.is_some() && !Fault::ReportPassesFlight.is_in(conns.env.settings.fault);
        // Another worker may report a partition that this one no longer reads.
        let is_passed = |flight: &Flight| {
            self.reported.get(flight.partition.into()).is_none_or(|next| flight.offset < next)
        };
        for key in conns.take_changed_windows() {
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
            } else {
                commit_window(conns, tails, key, false);
            }
        }
        let current = delivery.subscriptions.durable_reads.positions(conns.env.context.route, tails);
        let progress = match report_for {
            Some(boot) => DeliveryProgress::Report { boot, next: self.reported.clone() },
            None if conns.env.context.boot == 0 || current.eq(self.reported.iter()) => return,
            None => DeliveryProgress::Advanced,
        };
        conns.env.out.requests.push(Request::Delivery(progress));
    }
}

/// Commits the window of a session; see [`window`].
fn commit_window(conns: &mut Connections, tails: &Tails, key: ConnectionKey, own: bool) {
    count_window_commits(1);
    let window = window(conns, tails, key, own);
    let session = conns.open_session(key);
    let tag = tags::WINDOW | session.outbound.commit.start(&window);
    let (client_id, epoch, group) = (session.client_id.to_string(), session.epoch, session.group);
    conns.env.send_session_op(key, tag, group, Kind::Window(WindowOp { client_id, epoch, window }));
}

/// Cursor and window of a session as they are now. With `own` the session does not follow the watermark.
fn window(conns: &mut Connections, tails: &Tails, key: ConnectionKey, own: bool) -> Window {
    let route = conns.env.context.route;
    let session = conns.open_session(key);
    let mut read = Vec::new();
    for subscription in session.plain_subscriptions() {
        match route.covers(subscription.plain()) {
            Cover::None => {}
            Cover::All => {
                read = (0..route.partitions()).collect();
                break;
            }
            Cover::One(partition) => read.push(partition.get()),
        }
    }
    read.sort_unstable();
    read.dedup();
    session.outbound.record(read.into_iter(), |partition| tails.next(partition), own)
}

/// The last window of a durable session whose connection ends, with positions of its own. `None` for other sessions,
/// and while the subscriptions of a resumed session are not in place: its committed window is still right.
pub(super) fn last_window(conns: &mut Connections, tails: &Tails, key: ConnectionKey) -> Option<Window> {
    let session = conns.session(key).filter(|session| session.durable())?;
    if session.outbound.commit.restoring {
        return None;
    }
    Some(window(conns, tails, key, true))
}

#[cfg(test)]
mod tests {
    use holdfast_codec::{SubscribeOptions, TopicFilter, Version};

    use super::*;
    use crate::session::{Step, Subscription};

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
            self.cursors.commit_due(&mut self.conns, &self.delivery);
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
            retained: None,
            share: None,
            replayed: false,
            options: 1,
        });
        parts.conns.window_changed(key.slot);
        parts.move_tails(8);
        assert_eq!(parts.requests(), ["report [7, 7, 7, 7]"]);
        assert_eq!(parts.requests(), ["advanced"]);
        parts.request_report();
        assert_eq!(parts.requests(), ["own [8, 8, 8, 8]", "report [8, 8, 8, 8]"]);
    }
}
