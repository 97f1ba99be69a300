//! Which wills are late, and what a leader makes of them.

use bytes::Bytes;
use holdfast_node_base::message::{Extension, ExtensionFields, PackedRecords, WillMark, WillNote, WillTag};

use super::*;

const TAG: WillTag = WillTag([1, 7]);
const CONNECTED_AT: u64 = 5_000;
const HEARD_AT: u64 = 10_000;
const AFTER: u64 = HEARD_AT + 1;
/// Group time at which the wills come.
const DUE: u64 = AFTER + 6_000;
/// The publishers: the connection of the will, and another one.
const OLD: u64 = 1;
const NEW: u64 = 2;

/// A leader, with the entries that it has appended and not applied.
#[derive(Default)]
struct Leader {
    world: World,
    admission: Admission,
    pending: Vec<(u64, Bytes)>,
}

impl Leader {
    fn propose(&mut self, stamp: u64, proposed: &[Record<'_>]) -> &mut Self {
        let packed = PackedRecords::from_iter(proposed.iter().copied());
        let admitted =
            self.admission.admit(&self.world.machine, packed.count(), packed.into_payload().into());
        let read_row = |key: &[u8]| self.world.rows.get(key).cloned().map(Bytes::from);
        if let Admitted::Records { count, payload } =
            self.admission.judge_wills(&self.world.machine, stamp, admitted, true, read_row)
        {
            assert_eq!(records(&payload).count(), count as usize);
            self.pending.push((stamp, payload));
        }
        self
    }

    /// Proposes the will with this outbox number.
    fn propose_will(&mut self, publisher: u64, number: u64) -> &mut Self {
        self.propose(DUE, &[will(publisher, number, &mut Vec::new())])
    }

    /// Applies the pending entries. Returns the payloads that subscribers get.
    fn commit(&mut self) -> Vec<String> {
        let mut delivered = Vec::new();
        for (stamp, payload) in std::mem::take(&mut self.pending) {
            assert!(!EntryFlags::of(&payload).contains(EntryFlags::MARKED_WILLS));
            assert!(records(&payload).all(|record| !matches!(WillNote::of(&record), Some(WillNote::Due(_)))));
            delivered
                .extend(records(&payload).map(|record| String::from_utf8_lossy(record.payload).into_owned()));
            let mut changes = Changes::default();
            self.world.machine.apply(0, stamp, &payload, &mut changes);
            self.world.keep(changes);
            self.admission.applied(&payload);
        }
        delivered
    }

    /// Another replica leads, which has its state from a snapshot.
    fn change_leader(&mut self) {
        self.world.machine = self.world.reloaded();
        self.admission.clear();
    }

    fn value(&mut self) -> Option<&str> {
        self.commit();
        self.world.payload("status").map(|payload| std::str::from_utf8(payload).unwrap())
    }
}

fn online() -> Record<'static> {
    Record { publisher: NEW, ..retained("status", b"online") }
}

fn will(publisher: u64, number: u64, block: &mut Vec<u8>) -> Record<'_> {
    let mark = WillMark { tag: TAG, heard_at: CONNECTED_AT, lost_at: HEARD_AT };
    let token = Some(Token { incarnation: 1 << 48, token: number, lowest_open: 1 });
    let extension = WillNote::Due(mark).encode(Extension::default(), block);
    Record { publisher, token, extension, ..retained("status", b"offline") }
}

#[test]
fn the_will_of_a_dead_node_is_late_only_behind_a_value_that_another_client_has_stored_since() {
    let mut blocks = [Vec::new(), Vec::new(), Vec::new()];
    let [same, other, published] = &mut blocks;
    let noted =
        |note: WillNote, block| Record { extension: note.encode(Extension::default(), block), ..online() };
    let same_will = noted(WillNote::Birth(TAG), same);
    let cases = [
        ("another client", AFTER, online(), true),
        ("QoS 0", AFTER, Record { qos: Qos::AtMostOnce, ..online() }, true),
        ("not yet expired", AFTER, Record { expiry: Some(7), ..online() }, true),
        ("expired", AFTER, Record { expiry: Some(6), ..online() }, false),
        ("in doubt", HEARD_AT, online(), false),
        ("in doubt, with the same will", HEARD_AT, same_will, true),
        ("in doubt, with another will", HEARD_AT, noted(WillNote::Birth(WillTag([2, 7])), other), false),
        ("before the CONNECT, with the same will", CONNECTED_AT, same_will, false),
        ("its own client", AFTER, Record { publisher: OLD, ..online() }, false),
        ("not retained", AFTER, Record { retain: false, ..online() }, false),
        ("another topic", AFTER, Record { topic: "other", ..online() }, false),
        ("a deletion", AFTER, Record { payload: b"", ..online() }, false),
        ("another will", AFTER, noted(WillNote::Will, published), false),
    ];
    for (name, stamp, record, is_late) in cases {
        for state in ["pending", "applied", "loaded"] {
            let mut leader = Leader::default();
            leader.propose(stamp, &[record]);
            let mut delivered = if state == "pending" { Vec::new() } else { leader.commit() };
            if state == "loaded" {
                leader.change_leader();
            }
            delivered.extend(leader.propose_will(OLD, 1).commit());
            let expected = if is_late { &["offline", "online"][..] } else { &["offline"] };
            assert_eq!(&delivered[1..], expected, "{name}, {state}");
            assert_eq!(leader.value(), expected.last().copied(), "{name}, {state}");
        }
    }
}

#[test]
fn the_repeat_has_the_content_of_the_value_and_the_place_of_the_will_and_is_not_retained() {
    let mut block = Vec::new();
    let names = ExtensionFields { client_id: Some("new"), ..Default::default() }.encode(&mut block);
    let value =
        Record { qos: Qos::AtMostOnce, expiry: Some(60), properties: &[1, 1], extension: names, ..online() };
    let mut leader = Leader::default();
    leader.propose(AFTER, &[value]).commit();
    leader.propose_will(OLD, 1);
    let [will, repeat] = records(&leader.pending[0].1).collect::<Vec<_>>()[..] else { panic!("two records") };
    assert!(!will.retain && !will.is_repeat() && repeat.is_repeat());
    assert_eq!((will.author(), repeat.author()), (OLD, NEW));
    assert!(repeat.is_local_to(NEW) && !repeat.is_local_to(3) && !will.is_local_to(NEW));
    let content = Record { expiry: Some(54), properties: &[1, 1], payload: b"online", token: None, ..will };
    assert_eq!(
        Record { extension: repeat.extension.names(), ..repeat },
        Record { extension: names, ..content }
    );
    leader.commit();
    assert_eq!(leader.world.machine.retained("status").unwrap().stamp, AFTER);
}

#[test]
fn a_value_that_is_only_on_disk_is_repeated_too() {
    let mut leader = Leader::default();
    leader.propose(AFTER, &[online()]).commit();
    leader.world.machine = PartitionState::within(Arc::new(RetainedMemory::new(0)), 1);
    assert!(leader.world.rows.iter().all(|(key, value)| leader.world.machine.load(key, value)));
    assert_eq!(leader.world.machine.retained("status").unwrap().cached(), None);
    leader.propose_will(OLD, 1);
    assert_eq!(records(&leader.pending[0].1).last().unwrap().payload, b"online");
}

#[test]
fn the_last_value_before_the_will_decides_also_in_its_own_entry() {
    for last in [Record { payload: b"", ..online() }, Record { publisher: OLD, ..online() }] {
        let mut leader = Leader::default();
        leader.propose(AFTER, &[online()]).commit();
        assert_eq!(leader.propose(AFTER, &[last]).propose_will(OLD, 1).value(), Some("offline"));
    }
    assert_eq!(
        Leader::default().propose(DUE, &[online(), will(OLD, 1, &mut Vec::new())]).value(),
        Some("online")
    );
}

#[test]
fn a_late_will_that_is_proposed_again_is_published_once() {
    let mut leader = Leader::default();
    let delivered = leader.propose(AFTER, &[online()]).propose_will(OLD, 1).propose_will(OLD, 1).commit();
    assert_eq!(delivered, ["online", "offline", "online"]);
    leader.change_leader();
    assert!(leader.propose_will(OLD, 1).commit().is_empty());
}

#[test]
fn the_will_of_a_new_connection_that_has_died_too_is_the_last_word_in_either_order() {
    for [first, second] in [[OLD, NEW], [NEW, OLD]] {
        let mut leader = Leader::default();
        let delivered =
            leader.propose(AFTER, &[online()]).propose_will(first, 1).propose_will(second, 2).commit();
        assert_eq!((delivered.last().unwrap().as_str(), leader.value()), ("offline", Some("offline")));
    }
}

#[test]
fn devices_that_share_a_topic_lose_no_will() {
    let mut leader = Leader::default();
    assert_eq!(leader.propose_will(OLD, 1).propose_will(3, 2).commit(), ["offline", "offline"]);
    leader.propose(DUE, &[online()]).commit();
    assert_eq!(
        leader.propose_will(4, 3).propose_will(5, 4).commit(),
        ["offline", "online", "offline", "online"]
    );
}

#[test]
fn a_large_value_follows_the_last_of_many_late_wills() {
    let large = "x".repeat(500_000);
    let mut leader = Leader::default();
    leader.propose(AFTER, &[Record { payload: large.as_bytes(), ..online() }]).commit();
    let mut blocks = vec![Vec::new(); 200];
    let wills = Vec::from_iter((3..).zip(&mut blocks).map(|(number, block)| will(number, number, block)));
    leader.propose(DUE, &wills);
    assert!(leader.pending[0].1.len() < 3 << 20);
    let delivered = leader.commit();
    assert_eq!(delivered.iter().filter(|payload| *payload == "offline").count(), 200);
    assert!(delivered.last() == Some(&large));
}

#[test]
fn a_value_that_a_reshape_has_moved_makes_a_will_late() {
    let mut leader = Leader::default();
    let rows = vec![RetainedRow::encode(0, AFTER, &online()).into()];
    leader.world.command(CommandKind::Import(MovedMessages { rows }));
    assert_eq!(leader.propose_will(OLD, 1).value(), Some("online"));
}

#[test]
fn a_row_with_the_two_bytes_of_an_earlier_release_is_read_without_them() {
    let row = [RetainedRow::encode(0, AFTER, &online()), vec![2, 7]].concat();
    assert_eq!(Record::decode(RetainedRow::decode(&row).unwrap().record), Some((online(), &[][..])));
}
