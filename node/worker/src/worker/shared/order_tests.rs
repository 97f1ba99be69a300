//! The order of one key in a shared subscription.

use holdfast_codec::{Qos, SubscribeOptions, TopicFilter, Version};
use holdfast_log::{Entry, Offset, Stamp};
use holdfast_node_backlog::{LiveOrder, WAIT_MAX};
use holdfast_node_base::message::{Awaits, EntryFlags, Order, Record, assemble};
use holdfast_node_base::strategy::SharedStrategy;
use holdfast_node_channel::ShareMember;
use holdfast_node_channel::share_policy::{SharePolicies, SharePolicy};
use holdfast_node_session::{Outbound, Subscription};
use holdfast_node_state::session::op::ShareWindow;
use holdfast_node_state::session::record::{Flight, Window};
use holdfast_node_tail::Tails;

use super::subscription::{DispatcherTerm, SharedSubscription};
use super::unfinished::{HeldBy, Unfinished};
use super::*;
use crate::worker::connection::connections::Connections;

/// A shared subscription with a key, and two members without room.
fn sticky_share() -> (SharedSubscription, Connections, Tails) {
    let mut conns = Connections::sample();
    let policy = SharePolicy { strategy: Some(SharedStrategy::Sticky), ..SharePolicy::default() };
    conns.env.context.shared.share_policies.set(SharePolicies([("crew".to_owned(), policy)].into()));
    let tails = Tails::new(4, u64::MAX);
    let window = ShareWindow { share: "$share/crew/a".into(), ..ShareWindow::default() };
    let term = DispatcherTerm { term: 3, open: true, is_closing: false };
    let mut share = SharedSubscription::new(&window, term, 1, &conns.env, &tails);
    for client_id in ["diver", "pilot"].map(String::from) {
        share.member_joined(&mut conns.env, &ShareMember { client_id, ..ShareMember::default() }, &tails);
    }
    (share, conns, tails)
}

#[test]
fn qos_0_waits_for_a_dispatcher_that_has_just_started_and_is_counted_if_it_passes() {
    let (mut share, mut conns, tails) = sticky_share();
    share.cursor.awaits_feeds = Some(1);
    let context = &mut ShareContext { env: &mut conns.env, tails: &tails, order: &mut LiveOrder::default() };
    let order = Order::new(1, Awaits::Committed);
    let record = Record { qos: Qos::AtMostOnce, order, ..Record::sample("a", b"x") };
    assert!(share.dispatch_qos0(context, &record, 50_000, Some(3)), "it is held");
    context.env.now.monotonic += WAIT_MAX;
    share.read_on(context);
    assert!(!share.dispatch_qos0(context, &record, 50_000, Some(3)), "the next one passes at once");
    assert_eq!(context.order.timeouts(), 2);
}

#[test]
fn qos_0_that_passes_a_free_message_of_its_key_is_counted() {
    let (mut share, mut conns, tails) = sticky_share();
    let context = &mut ShareContext { env: &mut conns.env, tails: &tails, order: &mut LiveOrder::default() };
    let record = Record { qos: Qos::AtMostOnce, ..Record::sample("a", b"x") };
    let earlier = Unfinished { key: Some(record.publisher), ..share.next_message(0) };
    share.free.set_aside(LogPosition::new(0, 1), earlier);
    share.assign_qos0(context.env, &record, 50_000);
    for (pause, waiting, timeouts) in [(WAIT_MAX - 1, 1, 0), (1, 0, 1)] {
        context.env.now.monotonic += pause;
        share.assign_free(context);
        assert_eq!((share.waiting_qos0.queue.len(), context.order.timeouts()), (waiting, timeouts));
    }
}

#[test]
fn a_bound_message_waits_while_an_earlier_one_of_its_key_is_free_or_with_another_member() {
    let mut bytes = Vec::new();
    Record::sample("a", b"x").encode(&mut bytes);
    for is_held in [false, true] {
        let (mut share, mut conns, tails) = sticky_share();
        let payload = assemble(EntryFlags::default(), &bytes).into();
        let entry = Some(Arc::new(Entry::excerpt(share.group, Offset::new(2), 1, Stamp::new(0), payload)));
        let message = |number| Unfinished { number, key: Some(1), ..Unfinished::default() };
        let [earlier, bound] = [1, 2].map(|offset| LogPosition::new(0, offset));
        let [returned, other] = [0, 1].map(|at| share.members.get(at).session.clone());
        if is_held {
            share.held.insert(earlier, HeldBy { session: other, bound: false, message: message(1) });
        } else {
            share.free.insert(earlier, None, message(1));
        }
        share.free.insert(bound, Some(returned), Unfinished { entry, ..message(2) });
        share.assign_free(&mut ShareContext {
            env: &mut conns.env,
            tails: &tails,
            order: &mut LiveOrder::default(),
        });
        assert!(share.free.contains(bound), "the earlier one is held: {is_held}");
    }
}

#[test]
fn a_resumed_member_keeps_the_qos_1_that_its_resent_qos_2_would_pass() {
    let (share, mut conns, _) = sticky_share();
    let key = conns.add_client("diver", Version::V5, 60);
    let filter = TopicFilter::parse(&share.name, &conns.env.settings.limits).unwrap();
    let session = conns.open_session(key);
    session.subscriptions.add(Subscription::new(&filter, SubscribeOptions::new(Qos::ExactlyOnce), None));
    let sent = Flight { share: Some(share.name.to_string()), ..Flight::default() };
    let flights = [(1, 1), (2, 2), (3, 1)].map(|(packet_id, qos)| Flight { packet_id, qos, ..sent.clone() });
    session.outbound = Outbound::resume(10, &Window { flights: flights.into(), ..Window::default() });
    MemberSide::new(1).withdraw_flights(&mut conns, key);
    assert!(conns.open_session(key).outbound.flights().map(|flight| flight.packet_id).eq([1, 2]));
}
