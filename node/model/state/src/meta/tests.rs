//! Boots, leases, and changes of the members.

use super::*;

const AT: OperationTime = OperationTime { version: 1, stamp: 1 };

fn boot(uuid: &str, nonce: &str) -> MetaKind {
    let (version, address) = ("1".to_owned(), "a:1".to_owned());
    MetaKind::Boot(Boot {
        node: 2,
        uuid: uuid.to_owned(),
        version,
        nonce: nonce.to_owned(),
        address,
        level: 0,
    })
}

fn granted(verdict: &MetaOutcome) -> u64 {
    let MetaOutcome::Granted { boot, .. } = verdict else { panic!("{verdict:?}") };
    *boot
}

#[test]
fn a_boot_is_granted_once_and_closes_the_one_before() {
    let (mut meta, mut changes) = (Meta::default(), Changes::default());
    assert_eq!(granted(&meta.apply(AT, &boot("u", "first"), &mut changes)), 1);
    assert_eq!(granted(&meta.apply(AT, &boot("u", "first"), &mut changes)), 1);
    assert!(!meta.is_closed(2, 1));
    assert_eq!(granted(&meta.apply(AT, &boot("u", "second"), &mut changes)), 2);
    assert!(meta.is_closed(2, 1) && !meta.is_closed(2, 2));
}

#[test]
fn a_closed_boot_is_not_granted_again() {
    let (mut meta, mut changes) = (Meta::default(), Changes::default());
    meta.apply(AT, &boot("u", "first"), &mut changes);
    let lapse = ExpireBoot { node: 2, boot: 1, term: None };
    assert_eq!(meta.apply(AT, &MetaKind::ExpireBoot(lapse), &mut changes), MetaOutcome::BootClosed(lapse));
    assert_eq!(meta.apply(AT, &MetaKind::ExpireBoot(lapse), &mut changes), MetaOutcome::Done);
    assert!(meta.is_closed(2, 1));
    assert_eq!(granted(&meta.apply(AT, &boot("u", "first"), &mut changes)), 2);
}

#[test]
fn a_number_belongs_to_one_directory() {
    let (mut meta, mut changes) = (Meta::default(), Changes::default());
    meta.apply(AT, &boot("u", "first"), &mut changes);
    let verdict = meta.apply(AT, &boot("other", "second"), &mut changes);
    assert!(matches!(verdict, MetaOutcome::OtherDirectory { node: 2, .. }), "{verdict:?}");
    assert!(!meta.is_closed(2, 1));
}

#[test]
fn rows_come_back() {
    let (mut meta, mut changes) = (Meta::default(), Changes::default());
    meta.apply(AT, &boot("u", "first"), &mut changes);
    meta.apply(AT, &MetaKind::ExpireBoot(ExpireBoot { node: 2, boot: 1, term: None }), &mut changes);
    let mut again = Meta::default();
    for (key, value) in changes.rows {
        assert!(again.load(&key, &value.expect("nothing was deleted")));
    }
    assert_eq!(again.nodes, meta.nodes);
}

fn key(first: u8) -> Option<ClusterKey> {
    Some(ClusterKey::new([first; 32]))
}

#[test]
fn the_first_founding_decides_the_key_and_every_replica_has_it() {
    let (mut meta, mut changes) = (Meta::default(), Changes::default());
    let founding = |cluster_id: &str, key| {
        MetaKind::Found(Founding { cluster_id: cluster_id.to_owned(), key, ..Founding::default() })
    };
    meta.apply(AT, &founding("none", None), &mut changes);
    assert_eq!(meta.founding(), None, "no cluster is without a key");
    meta.apply(AT, &founding("first", key(1)), &mut changes);
    meta.apply(AT, &founding("second", key(2)), &mut changes);
    let expected = ClusterKey::new([1; 32]).publisher("pump");
    assert_eq!(meta.publisher("pump"), expected);
    assert_eq!(meta.founding().and_then(|founding| founding.key.as_ref()), None);
    let mut again = Meta::default();
    for (key, value) in changes.rows {
        assert!(again.load(&key, &value.expect("nothing was deleted")));
    }
    assert_eq!((again.publisher("pump"), again.founding()), (expected, meta.founding()));
    assert!(!again.load(b"z", b""), "half a key is damage");
}

fn founded(numbers: &[u64]) -> Meta {
    let (mut meta, mut changes) = (Meta::default(), Changes::default());
    let founder = |number: &u64| holdfast_cluster::Member {
        node: *number,
        uuid: format!("u{number}"),
        address: format!("a:{number}"),
        meta_replica: None,
    };
    let founders = numbers.iter().map(founder).collect();
    meta.apply(AT, &MetaKind::Found(Founding { founders, key: key(1), ..Founding::default() }), &mut changes);
    meta
}

/// A cluster whose founders have their first boot.
fn serving(numbers: &[u64]) -> Meta {
    let mut meta = founded(numbers);
    for number in numbers {
        let boot = Boot { node: *number, uuid: format!("u{number}"), ..Boot::default() };
        granted(&meta.apply(AT, &MetaKind::Boot(boot), &mut Changes::default()));
    }
    meta
}

fn join(uuid: &str, node: u64) -> MetaKind {
    MetaKind::Join(request(uuid, node))
}

fn request(uuid: &str, node: u64) -> Join {
    Join { uuid: uuid.to_owned(), node, address: "a:9".to_owned(), highest_replica: None }
}

fn boot_at_level(meta: &mut Meta, node: u64, level: u32) {
    let (uuid, nonce) = (format!("u{node}"), format!("of level {level}"));
    let boot = Boot { node, uuid, nonce, level, ..Boot::default() };
    granted(&meta.apply(AT, &MetaKind::Boot(boot), &mut Changes::default()));
}

fn raise(meta: &mut Meta, level: u32) {
    let raised = meta.apply(
        AT,
        &MetaKind::RaiseLevel(FeatureLevel { level, forced_below: 0 }),
        &mut Changes::default(),
    );
    assert_eq!(raised, MetaOutcome::LevelRaised(level));
}

#[test]
fn from_level_17_any_unused_number_joins_and_the_ids_of_replicas_only_rise() {
    let (mut meta, mut changes) = (founded(&[1]), Changes::default());
    boot_at_level(&mut meta, 1, 17);
    raise(&mut meta, 17);
    let mut joins = |request: Join| match meta.apply(AT, &MetaKind::Join(request), &mut changes) {
        MetaOutcome::MemberChanged(number) => Some((number, meta.replica_id(NodeId::new(number)).get())),
        _ => None,
    };
    assert_eq!(joins(request("u3", 3)), Some((3, 3)));
    assert_eq!(joins(request("u2", 2)), Some((2, 4)));
    assert_eq!(joins(request("u4", 0)), Some((4, 5)));
    assert_eq!(joins(request("u9", 9)), Some((9, 9)));
    let after_recovery = Join { highest_replica: Some(11), ..request("u10", 10) };
    assert_eq!(joins(after_recovery), Some((10, 12)));
    assert_eq!(joins(request("wiped", 2)), None);

    meta.apply(AT, &MetaKind::Remove(Remove { node: 2 }), &mut changes);
    for refused in [request("new", 2), request("u2", 2), request("u2", 7)] {
        assert!(meta.may_join(&refused).is_err() && meta.join_delay(&refused).is_none(), "{refused:?}");
    }
    let mut loaded = Meta::default();
    assert!(loaded.load(&super::key(4), &meta.node(4).expect("it has joined").encode_to_vec()));
    assert_eq!(loaded.replica_id(NodeId::new(4)).get(), 5);
}

#[test]
fn below_level_17_a_lower_number_does_not_join_and_waits_for_the_level() {
    let (mut meta, mut changes) = (founded(&[1]), Changes::default());
    boot_at_level(&mut meta, 1, 16);
    raise(&mut meta, 16);
    meta.apply(AT, &MetaKind::Join(Join { highest_replica: Some(8), ..request("u3", 3) }), &mut changes);
    assert_eq!(meta.node(3).expect("it has joined").meta_replica, None);
    let second = request("u2", 2);
    assert!(meta.may_join(&second).expect_err("too low").contains("the highest id"));

    boot_at_level(&mut meta, 1, 17);
    assert!(meta.join_delay(&second).expect("it may rise").contains("when node 3 has started"));
    boot_at_level(&mut meta, 3, 17);
    assert!(meta.join_delay(&second).expect("it will rise").contains("in a moment"));
    assert_eq!(meta.apply(AT, &join("u2", 2), &mut changes), MetaOutcome::Done, "as in an old log");
    raise(&mut meta, 17);
    assert_eq!((meta.may_join(&second), meta.join_delay(&second)), (Ok(()), None));
}

#[test]
fn a_number_is_given_once_and_above_all_before_it() {
    let (mut meta, mut changes) = (founded(&[1, 2, 3]), Changes::default());
    assert_eq!(meta.apply(AT, &join("new", 0), &mut changes), MetaOutcome::MemberChanged(4));
    assert_eq!(
        meta.apply(AT, &join("new", 0), &mut changes),
        MetaOutcome::Done,
        "asking again changes nothing"
    );
    assert_eq!(meta.by_uuid("new").map(|(number, _)| number), Some(4));
    assert_eq!(
        meta.apply(AT, &MetaKind::Remove(Remove { node: 4 }), &mut changes),
        MetaOutcome::MemberChanged(4)
    );
    assert_eq!(
        meta.apply(AT, &join("newer", 0), &mut changes),
        MetaOutcome::MemberChanged(5),
        "not the one that went"
    );
    assert_eq!(meta.apply(AT, &join("newest", 9), &mut changes), MetaOutcome::MemberChanged(9));
    assert_eq!(meta.apply(AT, &join("late", 7), &mut changes), MetaOutcome::Done, "below the highest");
}

#[test]
fn an_empty_directory_does_not_get_an_old_number() {
    let (mut meta, mut changes) = (founded(&[1, 2, 3]), Changes::default());
    assert_eq!(meta.apply(AT, &join("wiped", 2), &mut changes), MetaOutcome::Done);
    let asked = request("wiped", 2);
    let why = meta.may_join(&asked).expect_err("it is taken");
    assert!(why.contains("u2") && why.contains("above 3"), "{why}");
    meta.apply(AT, &join("new", 0), &mut changes);
    meta.apply(AT, &MetaKind::Remove(Remove { node: 4 }), &mut changes);
    let asked = request("new", 0);
    let why = meta.may_join(&asked).expect_err("it was removed");
    assert!(why.contains("was removed"), "{why}");
}

#[test]
fn a_drained_node_gets_no_boot_until_it_is_a_full_member_again() {
    let (mut meta, mut changes) = (Meta::default(), Changes::default());
    meta.apply(AT, &boot("u", "first"), &mut changes);
    assert_eq!(
        meta.apply(AT, &MetaKind::Drain(Drain { node: 2, on: true }), &mut changes),
        MetaOutcome::MemberChanged(2)
    );
    assert!(meta.is_closed(2, 1));
    let refused = meta.apply(AT, &boot("u", "second"), &mut changes);
    assert!(
        matches!(refused, MetaOutcome::NoBoot { node: 2, state: MemberState::Draining, .. }),
        "{refused:?}"
    );
    meta.apply(AT, &MetaKind::Drain(Drain { node: 2, on: false }), &mut changes);
    assert_eq!(granted(&meta.apply(AT, &boot("u", "third"), &mut changes)), 2);
    meta.apply(AT, &MetaKind::Remove(Remove { node: 2 }), &mut changes);
    assert_eq!(
        meta.apply(AT, &MetaKind::Drain(Drain { node: 2, on: false }), &mut changes),
        MetaOutcome::Done
    );
    let refused = meta.apply(AT, &boot("u", "fourth"), &mut changes);
    assert!(matches!(refused, MetaOutcome::NoBoot { state: MemberState::Removed, .. }), "{refused:?}");
}

#[test]
fn a_node_that_has_lost_its_lease_or_has_not_served_yet_does_not_allow_the_last_drain() {
    let (mut meta, mut changes) = (serving(&[1, 2]), Changes::default());
    meta.level = Feature::LastServingMember.level();
    assert_eq!(meta.apply(AT, &join("u3", 3), &mut changes), MetaOutcome::MemberChanged(3));
    meta.apply(AT, &MetaKind::ExpireBoot(ExpireBoot { node: 2, boot: 1, term: None }), &mut changes);
    let drain = MetaKind::Drain(Drain { node: 1, on: true });
    assert_eq!(meta.apply(AT, &drain, &mut changes), MetaOutcome::LastServingMember(1));
    let boot = Boot { node: 3, uuid: "u3".to_owned(), level: LEVEL, ..Boot::default() };
    granted(&meta.apply(AT, &MetaKind::Boot(boot), &mut changes));
    assert_eq!(meta.apply(AT, &drain, &mut changes), MetaOutcome::MemberChanged(1));
}

#[test]
fn drains_that_were_proposed_at_the_same_time_leave_one_serving_member() {
    let (mut meta, mut changes) = (serving(&[1, 2]), Changes::default());
    meta.level = Feature::LastServingMember.level();
    let drain = |node| MetaKind::Drain(Drain { node, on: true });
    assert_eq!(meta.apply(AT, &drain(1), &mut changes), MetaOutcome::MemberChanged(1));
    for op in [drain(2), MetaKind::Remove(Remove { node: 2 })] {
        assert_eq!(meta.apply(AT, &op, &mut changes), MetaOutcome::LastServingMember(2));
    }
    assert_eq!(meta.node(2).map(Node::member_state), Some(MemberState::Full));
    assert_eq!(
        meta.apply(AT, &MetaKind::Remove(Remove { node: 1 }), &mut changes),
        MetaOutcome::MemberChanged(1)
    );
}

#[test]
fn a_recovery_keeps_the_remaining_nodes_as_they_are_and_closes_boots_that_it_has_not_seen() {
    let (mut meta, mut changes) = (Meta::default(), Changes::default());
    let founding = Founding { cluster_id: "old".to_owned(), key: key(1), ..Founding::default() };
    meta.apply(AT, &MetaKind::Found(founding), &mut changes);
    for node in 1..=3 {
        meta.apply(AT, &MetaKind::Boot(Boot { node, ..Boot::default() }), &mut changes);
    }
    meta.apply(AT, &MetaKind::Drain(Drain { node: 2, on: true }), &mut changes);
    meta.skip_lost_numbers(1_000, &mut changes);
    let recover = Recover {
        nodes: vec![2, 3],
        lost: vec![1, 4],
        former: "old".to_owned(),
        cluster_id: "new".to_owned(),
    };
    meta.apply(AT, &MetaKind::Recover(recover), &mut changes);
    let states = [1, 2, 3].map(|node| meta.member_state(node));
    assert_eq!(states, [MemberState::Removed, MemberState::Draining, MemberState::Full]);
    assert!(meta.is_closed(1, 500) && meta.is_closed(3, 500));
    // Node 4 had joined in an entry that is lost.
    assert!(meta.member_state(4) == MemberState::Removed && meta.is_closed(4, 500));
    let mut again = Meta::default();
    assert!(
        changes.rows.iter().all(|(key, value)| again.load(key, value.as_ref().expect("nothing was deleted")))
    );
    assert_eq!((again.version_at(Index::new(7)), again.nodes), (1_007, meta.nodes));
    // Earlier versions wrote one node, as a number of its own.
    assert_eq!(Recover::decode(&[0x08, 2][..]).map(|op| op.nodes), Ok(vec![2]));
}

#[test]
fn single_node_recovery_removes_all_other_nodes_once() {
    let (mut meta, mut changes) = (Meta::default(), Changes::default());
    let founding = Founding { cluster_id: "old".to_owned(), key: key(1), ..Founding::default() };
    meta.apply(AT, &MetaKind::Found(founding), &mut changes);
    for node in 1..=3 {
        let asked = Boot { node, uuid: format!("u{node}"), nonce: "first".to_owned(), ..Boot::default() };
        meta.apply(AT, &MetaKind::Boot(asked), &mut changes);
    }
    meta.apply(AT, &MetaKind::Drain(Drain { node: 2, on: true }), &mut changes);
    let (former, cluster_id) = ("old".to_owned(), "new".to_owned());
    let go_on = MetaKind::Recover(Recover { nodes: vec![2], lost: Vec::new(), former, cluster_id });
    assert_eq!(meta.apply(AT, &go_on, &mut changes), MetaOutcome::Recovered);
    assert_eq!(meta.founding().map(|founding| founding.cluster_id.as_str()), Some("new"));
    let state = |node| meta.node(node).map(Node::member_state);
    assert_eq!(
        [1, 2, 3].map(state),
        [MemberState::Removed, MemberState::Full, MemberState::Removed].map(Some)
    );
    assert!(meta.is_closed(1, 1) && meta.is_closed(3, 1));
    assert_eq!(meta.apply(AT, &go_on, &mut changes), MetaOutcome::Done);
    let mut again = Meta::default();
    for (key, value) in changes.rows {
        assert!(again.load(&key, &value.expect("nothing was deleted")));
    }
    assert_eq!((again.nodes, again.founding), (meta.nodes, meta.founding));
}

#[test]
fn a_new_cluster_presumes_what_no_node_lacks_and_allows_it_after_the_raise() {
    let (mut meta, mut changes) = (founded(&[1, 2]), Changes::default());
    let knows = |node: u64, level: u32| {
        MetaKind::Boot(Boot { node, uuid: format!("u{node}"), level, ..Boot::default() })
    };
    assert!(meta.presumes(Feature::AnyNodeNumber) && !meta.allows(Feature::AnyNodeNumber));
    meta.apply(AT, &knows(1, LEVEL), &mut changes);
    assert_eq!(meta.presumed_level(), LEVEL, "node 2 has reported nothing");
    meta.apply(AT, &knows(2, 16), &mut changes);
    assert!(meta.presumes(Feature::OffsetGaps) && !meta.allows(Feature::OffsetGaps));
    assert!(!meta.presumes(Feature::AnyNodeNumber));
    assert!(!meta.have_all_founders_started());
    raise(&mut meta, 16);
    assert!(meta.allows(Feature::OffsetGaps) && !meta.presumes(Feature::AnyNodeNumber));
    assert!(meta.have_all_founders_started());
}

#[test]
fn the_level_is_raised_when_every_member_knows_it_and_nobody_below_it_boots_again() {
    let (mut meta, mut changes) = (founded(&[1, 2, 3]), Changes::default());
    let knows = |node: u64, level: u32, nonce: &str| {
        let (uuid, nonce) = (format!("u{node}"), nonce.to_owned());
        MetaKind::Boot(Boot { node, uuid, nonce, level, ..Boot::default() })
    };
    let raise = |level| MetaKind::RaiseLevel(FeatureLevel { level, forced_below: 0 });
    for node in 1..=3 {
        assert_eq!(granted(&meta.apply(AT, &knows(node, 0, "old"), &mut changes)), 1);
        assert_eq!(meta.common_level(), u32::from(node == 3), "not before the last has said it");
    }
    for (node, level) in [(1, 3), (2, 2)] {
        assert_eq!(meta.apply(AT, &raise(2), &mut changes), MetaOutcome::Done);
        meta.apply(AT, &knows(node, level, "new"), &mut changes);
    }
    assert_eq!((meta.level(), meta.common_level()), (1, 1));
    meta.apply(AT, &MetaKind::Remove(Remove { node: 3 }), &mut changes);
    assert_eq!(meta.apply(AT, &raise(3), &mut changes), MetaOutcome::Done, "node 2 does not know it");
    assert_eq!(meta.apply(AT, &raise(2), &mut changes), MetaOutcome::LevelRaised(2));
    assert_eq!(meta.apply(AT, &raise(2), &mut changes), MetaOutcome::Done);
    let refused = meta.apply(AT, &knows(2, 1, "older"), &mut changes);
    assert_eq!(refused, MetaOutcome::LevelTooLow { node: 2, nonce: "older".to_owned() });
    assert!(!meta.is_closed(2, 2), "what it was granted before goes on");
    assert_eq!(granted(&meta.apply(AT, &knows(1, 2, "newest"), &mut changes)), 3);
    let mut again = Meta::default();
    for (key, value) in changes.rows {
        assert!(again.load(&key, &value.expect("nothing was deleted")));
    }
    assert_eq!((again.level(), again.common_level()), (2, 2));
}

#[test]
fn a_forced_raise_passes_over_absent_members_only_below_its_level() {
    let forced = MetaKind::RaiseLevel(FeatureLevel { level: 18, forced_below: 17 });
    for (level, outcome) in [(16, MetaOutcome::LevelRaised(18)), (17, MetaOutcome::Done)] {
        let mut meta = founded(&[1, 2, 3]);
        (1..=3).for_each(|node| boot_at_level(&mut meta, node, level));
        raise(&mut meta, level);
        assert_eq!(meta.apply(AT, &forced, &mut Changes::default()), outcome);
    }
}
