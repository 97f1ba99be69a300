//! Scripted takeovers: the usual course, a crash at each step, and failures that simulations have once found.

mod cluster;

use std::collections::HashSet;

use holdfast_node_state::session::op::{Attach, AttachRoles, Forget, Kind, OutboxDone, Subscribe};
use holdfast_node_state::session::record::{Owner, Subscription, Will};

use super::*;
use crate::message::ConnectRefusal;
use cluster::{Cluster, GROUP};

/// The node with the lowest number, which coordinates fences.
const OTHER: u64 = 1;
const LEADER: u64 = 2;
const OLD: u64 = 3;
const NEW: u64 = 4;
const ID: &str = "diver";

/// A cluster in which the client is connected to the old node.
fn connected() -> (Cluster, Owner) {
    let mut cluster = Cluster::led_by(LEADER);
    let old = cluster.connect(OLD, ID);
    assert!(!cluster.accepted[&old].session_present);
    (cluster, old)
}

/// The same after the old node has frozen and the client has moved: the old and the new connection.
fn fenced() -> (Cluster, Owner, Owner) {
    let (mut cluster, old) = connected();
    cluster.world.frozen.insert(OLD);
    let new = cluster.connect(NEW, ID);
    assert_eq!((cluster.wait_for(new), cluster.fences), (500, 1));
    (cluster, old, new)
}

fn durable() -> Attach {
    Attach { client_id: ID.into(), expiry: 60, ..Attach::default() }
}

fn with_will() -> Attach {
    Attach { will: Some(Will::default()), ..durable() }
}

/// Number of the connection whose window an owner got.
fn window_of(cluster: &Cluster, owner: Owner) -> Option<u64> {
    cluster.accepted[&owner].record.window.flights.first().map(|flight| flight.offset)
}

fn owner(cluster: &Cluster) -> Option<Owner> {
    cluster.world.sessions.get(ID)?.core.owner
}

#[test]
fn the_old_owner_hands_its_window_over_wherever_both_are() {
    for (from, to) in [(OLD, NEW), (OLD, OLD), (LEADER, NEW), (OLD, LEADER), (LEADER, LEADER)] {
        let mut cluster = Cluster::led_by(LEADER);
        let [old, new] = [from, to].map(|node| cluster.connect(node, ID));
        assert!(!cluster.is_open(old) && cluster.is_open(new) && cluster.accepted[&new].session_present);
        assert_eq!(window_of(&cluster, new), Some(old.connection));
        let [before, after] = [old, new].map(|owner| cluster.accepted[&owner].record.window.reserved);
        assert!(before < after && cluster.world.sessions.owners().of(ID).is_empty());
        let clean = cluster.begin(from, Attach { clean_start: true, ..durable() });
        cluster.wait_for(clean);
        assert_eq!((window_of(&cluster, clean), cluster.fences), (None, 0));
    }
}

#[test]
fn the_connects_of_a_turn_share_one_frame_and_so_do_their_answers() {
    let mut cluster = Cluster::led_by(LEADER);
    cluster.sent.clear();
    for number in 0..100 {
        cluster.begin(NEW, Attach { client_id: number.to_string(), ..durable() });
    }
    cluster.run(10);
    assert_eq!((cluster.accepted.len(), cluster.sent.len()), (100, 2));
}

#[test]
fn a_connack_waits_for_the_will_unless_a_disconnect_has_come_before() {
    for disconnects in [false, true] {
        let mut cluster = Cluster::led_by(LEADER);
        let old = cluster.begin(OLD, with_will());
        cluster.wait_for(old);
        cluster.disconnecting.extend(disconnects.then_some(old));
        let new = cluster.connect(NEW, ID);
        let will = cluster.world.sessions.outbox().lowest_open();
        assert_eq!((cluster.is_open(new), will.is_none()), (disconnects, disconnects));
        cluster.commit(&Kind::OutboxDone(OutboxDone::new(will.unwrap_or(0))));
        assert!(cluster.wait_for(new) <= 10);
    }
}

#[test]
fn the_answer_names_the_place_of_a_will_for_ten_seconds() {
    let mut cluster = Cluster::led_by(LEADER);
    let old = cluster.begin(OLD, with_will());
    cluster.wait_for(old);
    let new = cluster.connect(NEW, ID);
    let number = cluster.world.sessions.outbox().lowest_open().unwrap();
    let will_place = prost::bytes::Bytes::from_static(&[1, 2, 3, 4, 0]);
    cluster.commit(&Kind::OutboxDone(OutboxDone { number, will_place: will_place.clone() }));
    cluster.wait_for(new);
    assert_eq!(cluster.accepted[&new].will_place, will_place);
    cluster.run(11_000);
    let later = cluster.connect(OLD, ID);
    cluster.wait_for(later);
    assert!(cluster.accepted[&later].will_place.is_empty());
}

#[test]
fn a_connect_of_another_user_is_refused_after_the_owner_has_read_its_input() {
    let mut cluster = Cluster::led_by(LEADER);
    let of = |user: &str| Attach { username: user.into(), checks_user: true, ..durable() };
    let old = cluster.begin(OLD, of("ann"));
    cluster.wait_for(old);
    cluster.sent.clear();
    let new = cluster.begin(NEW, of("bob"));
    cluster.run(10);
    assert_eq!(cluster.refused[&new], ConnectRefusal::NotAuthorized);
    let to_owner = || cluster.sent.iter().filter(|batch| batch.to == OLD).flat_map(|batch| &batch.messages);
    assert!(to_owner().any(|message| matches!(message.kind, Some(MessageKind::DrainInput(_)))));
    assert!(!to_owner().any(|message| matches!(message.kind, Some(MessageKind::SessionLost(_)))));
}

#[test]
fn a_replaceable_session_ends_only_if_the_input_of_its_owner_leaves_it_offline() {
    for has_disconnected in [false, true] {
        let mut cluster = Cluster::led_by(LEADER);
        let of = |user: &str| Attach { username: user.into(), checks_user: true, ..durable() };
        let old = cluster.begin(OLD, of("ann"));
        cluster.wait_for(old);
        cluster.disconnecting.extend(has_disconnected.then_some(old));
        let replaceable_epoch = Some(cluster.accepted[&old].record.core.epoch);
        let roles = Some(Box::new(AttachRoles { replaceable_epoch, ..AttachRoles::default() }));
        let new = cluster.begin(NEW, Attach { roles, ..of("bob") });
        cluster.run(10);
        if has_disconnected {
            assert!(!cluster.accepted[&new].session_present);
        } else {
            assert_eq!(cluster.refused[&new], ConnectRefusal::NotAuthorized);
            assert!(cluster.is_open(old));
        }
    }
}

#[test]
fn a_large_session_arrives_in_parts() {
    let (mut cluster, old) = connected();
    let one = |number| Subscription { filter: format!("{number:04000}"), ..Subscription::default() };
    let subscriptions = (0..leader::PART_BYTES / 1_500).map(one).collect();
    let epoch = cluster.accepted[&old].record.core.epoch;
    cluster.commit(&Kind::Subscribe(Subscribe {
        client_id: ID.into(),
        epoch,
        subscriptions,
        ..Subscribe::default()
    }));
    let new = cluster.connect(NEW, ID);
    assert!(Some(&cluster.accepted[&new].record) == cluster.world.sessions.get(ID));
    assert!(cluster.sent.iter().all(|batch| prost::Message::encoded_len(batch) < leader::PART_BYTES + 200));
}

#[test]
fn the_owner_of_a_removed_session_is_closed() {
    let (mut cluster, old) = connected();
    cluster.commit(&Kind::Forget(Forget { client_id: ID.into(), subject: None }));
    cluster.run(10);
    assert!(!cluster.is_open(old) && cluster.world.sessions.owners().of(ID).is_empty());
}

#[test]
fn a_leader_that_crashes_before_the_commit_is_replaced_and_its_late_proposal_changes_nothing() {
    let (mut cluster, _) = connected();
    cluster.world.holds_log = true;
    let new = cluster.connect(NEW, ID);
    cluster.world.frozen.insert(LEADER);
    cluster.world.holds_log = false;
    cluster.elect(OTHER);
    assert!(cluster.is_open(new));
    let last = cluster.connect(OLD, ID);
    cluster.world.frozen.clear();
    cluster.run(1_000);
    assert_eq!(owner(&cluster), Some(last));
}

#[test]
fn a_new_leader_notifies_previous_owners() {
    for new_node_lives in [true, false] {
        let (mut cluster, old) = connected();
        cluster.loss = Some(Box::new(|kind| matches!(kind, MessageKind::SessionLost(_))));
        let new = cluster.connect(NEW, ID);
        assert!(owner(&cluster) == Some(new) && cluster.is_open(old) && !cluster.is_open(new));
        cluster.world.frozen.extend([LEADER].into_iter().chain((!new_node_lives).then_some(NEW)));
        // Each kind of message is lost once.
        let mut seen = HashSet::new();
        cluster.loss = Some(Box::new(move |kind| seen.insert(std::mem::discriminant(kind))));
        cluster.elect(OTHER);
        cluster.run(3_100);
        assert_eq!((cluster.is_open(old), cluster.is_open(new), cluster.fences), (false, new_node_lives, 0));
    }
}

#[test]
fn a_new_leader_gives_the_answer_that_the_last_one_has_lost() {
    let mut cluster = Cluster::led_by(LEADER);
    cluster.loss = Some(Box::new(|kind| matches!(kind, MessageKind::Attached(_))));
    let new = cluster.connect(NEW, ID);
    cluster.loss = None;
    cluster.world.frozen.insert(LEADER);
    cluster.elect(OTHER);
    assert_eq!(
        (cluster.accepted[&new].session_present, cluster.accepted[&new].record.core.epoch),
        (false, 1)
    );
}

#[test]
fn one_fence_serves_all_sessions_of_a_dead_node() {
    let mut cluster = Cluster::led_by(LEADER);
    let of = |number: u32| Attach { client_id: number.to_string(), ..durable() };
    for (node, numbers, millis) in [(OLD, 0..3_000, 10), (NEW, 0..1_500, 500), (NEW, 1_500..3_000, 10)] {
        let owners: Vec<Owner> = numbers.map(|number| cluster.begin(node, of(number))).collect();
        cluster.run(millis);
        assert!(owners.into_iter().all(|owner| cluster.is_open(owner)));
        cluster.world.frozen.insert(OLD);
    }
    cluster.close_boot(OLD);
    cluster.run(200);
    assert_eq!((cluster.fences, cluster.world.sessions.owners().on_node(OLD).count()), (1, 0));
}

#[test]
fn the_will_of_a_node_that_crashes_before_the_connack_is_due_with_the_end_of_its_boot() {
    for is_committed in [true, false] {
        let mut cluster = Cluster::led_by(LEADER);
        cluster.world.holds_log = true;
        cluster.begin(NEW, with_will());
        cluster.run(10);
        cluster.world.frozen.insert(NEW);
        cluster.world.holds_log = !is_committed;
        cluster.run(10);
        cluster.close_boot(NEW);
        cluster.world.holds_log = false;
        cluster.run(10);
        assert_eq!(
            (owner(&cluster), cluster.world.sessions.outbox().holds_will_of(ID)),
            (None, is_committed)
        );
    }
}

#[test]
fn a_fence_whose_coordinator_crashes_is_completed_by_the_next_one() {
    let (mut cluster, old) = connected();
    cluster.world.frozen.insert(OLD);
    cluster.world.holds_partition = true;
    let new = cluster.connect(NEW, ID);
    cluster.run(1_000);
    assert!(cluster.fences == 1 && !cluster.is_open(new), "one partition lacks the fence");
    cluster.world.frozen.insert(OTHER);
    cluster.world.holds_partition = false;
    assert!(cluster.wait_for(new) <= 1_700 && !cluster.publish(old, 1));
}

#[test]
fn a_partition_without_a_leader_holds_a_connack_until_the_old_boot_ends() {
    let (mut cluster, _) = connected();
    cluster.world.frozen.insert(OLD);
    cluster.world.holds_partition = true;
    let new = cluster.connect(NEW, ID);
    cluster.run(6_000);
    assert!(!cluster.is_open(new));
    cluster.close_boot(OLD);
    assert_eq!(cluster.accepted[&new].unfenced_boots, [ProducerEpoch::last(OLD, 1)]);
    cluster.world.holds_partition = false;
    cluster.run(200);
    assert_eq!(cluster.world.sessions.owners().unfenced_boots().count(), 0);
}

#[test]
fn a_fenced_producer_epoch_appends_nothing() {
    let (mut cluster, old, new) = fenced();
    cluster.world.unsettled = Some(old);
    cluster.world.frozen.clear();
    // Before the node knows of the fence, while it registers the next epoch, and under that.
    for holds_log in [true, true, false, false] {
        assert!(
            [0, 1]
                .into_iter()
                .all(|partition| !cluster.publish(old, partition) && cluster.publish(new, partition))
        );
        cluster.world.holds_log = holds_log;
        cluster.run(100);
    }
    assert_eq!(cluster.nodes[&OLD].gate().number, Some(1));
}

#[test]
fn a_resumed_node_loses_only_sessions_taken_over() {
    let (mut cluster, old) = connected();
    let [late, kept] = ["late", "kept"].map(|client_id| cluster.connect(OLD, client_id));
    cluster.world.frozen.insert(OLD);
    for (client_id, millis) in [(ID, 500), ("late", 0)] {
        let new = cluster.connect(NEW, client_id);
        assert_eq!(cluster.wait_for(new), millis);
    }
    cluster.world.frozen.clear();
    cluster.run(1_000);
    assert_eq!([old, late, kept].map(|owner| cluster.is_open(owner)), [false, false, true]);
    assert!(cluster.publish(kept, 0) && cluster.nodes[&OLD].gate().dropped.is_empty());
    // The first fence does not count for the new epoch.
    cluster.world.frozen.insert(OLD);
    let new = cluster.connect(NEW, "kept");
    assert_eq!((cluster.wait_for(new), cluster.fences, cluster.publish(kept, 0)), (500, 2, false));
}

#[test]
fn a_fenced_node_that_cannot_register_its_next_epoch_ends_its_boot() {
    let (mut cluster, old, _) = fenced();
    cluster.world.frozen.clear();
    cluster.world.cut = Some([LEADER, OLD]);
    cluster.publish(old, 0);
    cluster.run(5_500);
    assert_eq!((cluster.nodes[&OLD].gate().number, Vec::from_iter(cluster.stopped)), (None, vec![OLD]));
}

#[test]
fn a_disk_that_stalls_causes_no_fence() {
    for slow in [OLD, LEADER] {
        let mut cluster = Cluster::led_by(LEADER);
        let mut owners = Vec::new();
        // 100 takeovers a second, and a stall of 700 ms every 5 s.
        for step in 0..1_200 {
            cluster.world.stalled = (250..320).contains(&(step % 500)).then_some(slow);
            owners.push(cluster.connect([OLD, NEW][step / 200 % 2], &(step % 200).to_string()));
            cluster.run(10);
        }
        assert!(owners.iter().all(|owner| cluster.accepted.contains_key(owner)));
        assert_eq!(cluster.fences, 0);
    }
}

#[test]
fn a_cut_between_two_nodes_causes_no_fence() {
    let (mut cluster, old) = connected();
    cluster.world.cut = Some([LEADER, OLD]);
    let new = cluster.connect(NEW, ID);
    assert_eq!((cluster.wait_for(new), window_of(&cluster, new)), (500, Some(old.connection)));
    assert!(!cluster.is_open(old) && cluster.fences == 0);
}

#[test]
fn an_owner_that_answers_and_does_not_release_is_fenced_after_three_seconds() {
    let (mut cluster, old) = connected();
    cluster.world.unsettled = Some(old);
    let new = cluster.connect(NEW, ID);
    assert!((3_000..=3_100).contains(&cluster.wait_for(new)) && !cluster.publish(old, 0));
}

#[test]
fn the_next_owner_is_not_answered_before_the_handover_is_committed() {
    let (mut cluster, old) = connected();
    cluster.world.unsettled = Some(old);
    let superseded = cluster.connect(OTHER, ID);
    let new = cluster.connect(NEW, ID);
    (cluster.world.unsettled, cluster.world.holds_log) = (None, true);
    cluster.run(1_000);
    assert!(cluster.accepted.len() == 1 && cluster.closed.contains(&superseded));
    cluster.world.holds_log = false;
    assert_eq!((cluster.wait_for(new), window_of(&cluster, new)), (10, Some(old.connection)));
}

#[test]
fn a_former_owner_hands_nothing_over_after_its_fence() {
    let (mut cluster, old, new) = fenced();
    cluster.world.frozen.clear();
    cluster.run(1_000);
    assert!(!cluster.is_open(old) && cluster.world.sessions.owners().of(ID).is_empty());
    assert_eq!(cluster.world.sessions.get(ID), Some(&cluster.accepted[&new].record));
}

#[test]
fn the_late_handover_of_an_earlier_owner_is_not_taken_for_that_of_the_last_one() {
    let (mut cluster, first, second) = fenced();
    cluster.world.unsettled = Some(second);
    let third = cluster.connect(OTHER, ID);
    cluster.world.frozen.clear();
    cluster.run(1_000);
    assert!(!cluster.is_open(first) && !cluster.is_open(third));
    cluster.world.unsettled = None;
    assert_eq!((cluster.wait_for(third), window_of(&cluster, third)), (10, Some(second.connection)));
}

#[test]
fn a_node_never_serves_two_connections_of_a_client_that_returns() {
    let (mut cluster, first, _) = fenced();
    cluster.world.frozen.clear();
    cluster.world.unsettled = Some(first);
    let third = cluster.connect(OLD, ID);
    assert!(!cluster.is_open(first) && !cluster.is_open(third));
    cluster.world.unsettled = None;
    assert_eq!(cluster.wait_for(third), 10);
}

#[test]
fn a_node_that_hears_nothing_of_a_group_closes_its_clients_within_the_lease() {
    let (mut cluster, old, _) = fenced();
    cluster.world.frozen.clear();
    cluster.world.cut = Some([LEADER, OLD]);
    cluster.run(4_800);
    assert!(cluster.is_open(old));
    cluster.run(100);
    assert!(
        !cluster.is_open(old) && cluster.nodes[&OLD].is_stale(GROUP) && !cluster.nodes[&NEW].is_stale(GROUP)
    );
    cluster.world.cut = None;
    let next = cluster.connect(OLD, "next");
    assert!((10..=1_000).contains(&cluster.wait_for(next)) && !cluster.nodes[&OLD].is_stale(GROUP));
}

#[test]
fn a_former_connection_never_replaces_a_later_one() {
    let mut cluster = Cluster::led_by(LEADER);
    cluster.loss = Some(Box::new(|_| true));
    let former = cluster.connect(OLD, ID);
    let delayed = cluster.sent.pop().expect("the request");
    cluster.loss = None;
    let later = cluster.connect(OLD, ID);
    cluster.wait_for(later);
    cluster.event(LEADER, Event::Received(OLD, delayed));
    cluster.run(1_000);
    assert!(owner(&cluster) == Some(later) && !cluster.is_open(former));
}

#[test]
fn a_connect_that_has_timed_out_takes_no_session_over() {
    let mut cluster = Cluster::led_by(LEADER);
    cluster.world.cut = Some([LEADER, OLD]);
    for _ in 0..2 {
        let ended = cluster.begin(OLD, Attach { clean_start: true, ..durable() });
        cluster.event(OLD, Event::Released(ended, None));
    }
    cluster.run(200);
    let new = cluster.connect(NEW, ID);
    cluster.world.cut = None;
    cluster.run(3_000);
    assert!(owner(&cluster) == Some(new) && cluster.is_open(new));
    let next = cluster.connect(OLD, ID);
    assert!(cluster.accepted[&next].session_present);
}
