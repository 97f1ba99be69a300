//! Rounds with and without a fleet.

use holdfast_node_base::message::{EntryFlags, PackedRecords};
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::{DeliveryProgress, PublishBatch};
use holdfast_node_state::session::op::{Kind, WindowOp};

use super::*;

const MS: Duration = Duration::from_millis(1);

fn publish(is_quick: bool, bytes: usize) -> Request {
    let mut records = PackedRecords::with_capacity(bytes);
    assert!(records.push(EntryFlags::from_byte(0), |out| out.extend(vec![0; bytes])).is_none());
    Request::Publish(PublishBatch {
        worker: 0,
        boot: 1,
        partition: Partition::new(0),
        refusals: 0,
        is_urgent: is_quick,
        quick_records: is_quick.into(),
        records,
        paths: Default::default(),
    })
}

fn window() -> Request {
    Request::UnansweredSessionOp { group: GroupId::new(1), op: Box::new(Kind::Window(WindowOp::default())) }
}

fn due(rounds: &mut Rounds, at: u32, is_writing: bool) -> usize {
    rounds.release_due(at * MS, is_writing).len()
}

fn end_turn(rounds: &mut Rounds, may_pace: bool) {
    rounds.end_turn(may_pace.then_some(Duration::ZERO));
}

/// An interval from 0 to 4 ms, which a message after a pause has begun.
fn holding(held: Request) -> Rounds {
    let mut rounds = Rounds::new(4 * MS);
    rounds.hold(publish(false, 1));
    assert_eq!(due(&mut rounds, 0, false), 1);
    rounds.hold(held);
    rounds
}

/// The same, where the other nodes put three records into a round.
fn paced(held: Request) -> Rounds {
    let mut rounds = holding(held);
    rounds.fleet.update(Duration::from_secs(60), || 750);
    end_turn(&mut rounds, true);
    rounds
}

#[test]
fn a_publish_waits_for_the_end_of_the_interval() {
    let mut rounds = holding(publish(false, 1));
    assert_eq!([3, 4].map(|at| due(&mut rounds, at, false)), [0, 1]);
}

#[test]
fn an_urgent_publish_waits_only_for_the_write_in_flight_and_a_large_one_for_nothing() {
    let mut rounds = holding(publish(true, 1));
    assert_eq!([true, false].map(|is_writing| due(&mut rounds, 1, is_writing)), [0, 1]);
    assert_eq!(due(&mut holding(publish(false, HELD_BYTES_MAX)), 1, true), 1);
}

#[test]
fn entries_of_another_node_end_the_second_half_of_an_interval_even_if_nothing_is_held() {
    let mut rounds = holding(publish(false, 1));
    let released = [1, 2, 5].map(|at| {
        rounds.append_arrived(NodeId::new(2), Partition::new(0).group(), at * MS);
        due(&mut rounds, at, false)
    });
    assert_eq!((released, rounds.time_over_at()), ([0, 1, 0], 9 * MS));
}

#[test]
fn without_a_fleet_another_request_neither_waits_nor_passes_a_publish() {
    let mut rounds = holding(publish(false, 1));
    end_turn(&mut rounds, true);
    let treatments = [publish(false, 1), window(), Request::Stop].map(|request| rounds.treatment(&request));
    assert_eq!(treatments, [Treatment::Hold, Treatment::Release, Treatment::Release]);
    assert!(rounds.admit_proposal(Partition::new(0).group()));
}

#[test]
fn beside_a_fleet_quick_clients_get_a_round_when_it_is_as_large_as_that_of_the_fleet() {
    let mut rounds = paced(publish(false, 1));
    let released = [(); 3].map(|()| {
        rounds.hold(publish(true, 1));
        due(&mut rounds, 1, false)
    });
    assert_eq!(released, [0, 0, 4]);
}

#[test]
fn a_report_for_the_watermark_stays_behind_a_held_window_also_when_the_pacing_ends() {
    let mut rounds = paced(window());
    let report = Request::Delivery(DeliveryProgress::Advanced);
    assert_eq!((rounds.treatment(&report), due(&mut rounds, 1, false)), (Treatment::Hold, 0));
    end_turn(&mut rounds, false);
    assert_eq!((rounds.treatment(&report), due(&mut rounds, 1, true)), (Treatment::Hold, 0));
    assert_eq!((rounds.treatment(&report), due(&mut rounds, 1, false)), (Treatment::Hold, 1));
    assert_eq!(rounds.treatment(&report), Treatment::Pass);
}

#[test]
fn beside_a_fleet_only_proposals_for_the_meta_group_leave_between_rounds() {
    let (mut rounds, group) = (paced(window()), Partition::new(0).group());
    assert_eq!(due(&mut rounds, 4, false), 1);
    assert!(rounds.admit_proposal(group));
    end_turn(&mut rounds, true);
    assert!(rounds.admit_proposal(META) && rounds.due_at().is_none());
    assert!(!rounds.admit_proposal(group));
    assert_eq!(rounds.due_at(), Some(8 * MS));
    due(&mut rounds, 8, false);
    assert!(rounds.admit_proposal(group) && rounds.due_at().is_none());
}

#[test]
fn a_round_has_no_more_operations_than_a_turn_can_handle() {
    let mut rounds = paced(window());
    (2..HELD_WEIGHT_MAX).for_each(|_| rounds.hold(window()));
    assert_eq!(due(&mut rounds, 1, true), 0);
    rounds.hold(window());
    assert_eq!(due(&mut rounds, 1, true), HELD_WEIGHT_MAX);
}

#[test]
fn a_node_whose_commits_queue_spaces_its_rounds_unless_they_are_full_or_the_interval_is_set() {
    let released = |follows_load: bool, delay_ms: u32, bytes: usize| {
        let mut rounds = Rounds { follows_load, ..Rounds::new(4 * MS) };
        rounds.end_turn(Some(delay_ms * MS));
        rounds.release(1_000 * MS);
        rounds.hold(publish(true, bytes));
        let waited_ms = (1_000..2_000).position(|at| due(&mut rounds, at, false) == 1)?;
        assert!(waited_ms as u128 <= rounds.wait_max().as_millis(), "the gauge shows less than the wait");
        Some(waited_ms)
    };
    assert_eq!([11, 50, 900].map(|delay_ms| released(true, delay_ms, 1)), [0, 50, 200].map(Some));
    assert_eq!([released(true, 50, HELD_BYTES_MAX), released(false, 50, 1)], [Some(0); 2]);
}

/// The rounds in the third second of a steady load, and whether two workers then read in steps. The interval is unset.
fn steady(records_per_second: u32, is_quick: bool) -> (usize, bool) {
    let mut rounds = Rounds { follows_load: true, ..Rounds::new(8 * MS) };
    let mut count = 0;
    for tenth_of_ms in 0..30_000 {
        let now = tenth_of_ms * MS / 10;
        if tenth_of_ms % (10_000 / records_per_second) == 0 {
            rounds.hold(publish(is_quick, 1));
        }
        let is_released = !rounds.release_due(now, false).is_empty();
        count += usize::from(is_released && now >= 2_000 * MS);
        rounds.fleet.update(now, || 0);
        end_turn(&mut rounds, true);
    }
    (count, rounds.time_for_steps(2).is_some())
}

#[test]
fn a_fleet_shares_its_rounds_from_a_few_hundred_records_a_second_on() {
    let counts = [10, 200, 500, 2_000, 10_000].map(|rate| steady(rate, false));
    assert_eq!(counts, [(10, false), (200, false), (125, false), (125, false), (125, true)]);
}

#[test]
fn quick_clients_without_a_fleet_wait_for_no_round() {
    assert_eq!(steady(2_000, true), (2_000, false));
}
