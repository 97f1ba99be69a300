//! Group time and the date of one node, under clocks that the tests move.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_cluster::time::{DAY_MS as DAY, DateOffsets};
use holdfast_log::NodeId;
use holdfast_node_base::clock::Clock;
use proptest::prelude::*;

use super::*;
use crate::group_time::STEP_MS_MAX;

const BUILT: u64 = 20_000 * DAY;
const TODAY: u64 = BUILT + 100 * DAY;
const YESTERDAY: u64 = TODAY - DAY;
/// Time that [`Node::run`] takes.
const RUN: u64 = 2_000;
const LEASE: u64 = 5 * RUN;

#[derive(Default)]
struct TestClock {
    elapsed: AtomicU64,
    base: AtomicU64,
}

impl Clock for TestClock {
    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.elapsed.load(Ordering::Relaxed))
    }

    fn wall(&self) -> u64 {
        self.base.load(Ordering::Relaxed) + millis(self.monotonic())
    }

    fn set_from(&self) -> u64 {
        BUILT
    }
}

/// Node 1, which leads the meta group. All times of the tests are bases.
struct Node {
    clock: Arc<TestClock>,
    time: HubClock,
    offsets: DateOffsets,
    nodes: usize,
    has_boot: bool,
    is_serving: bool,
    is_restored: bool,
}

impl Node {
    /// A node that has started, and has no boot epoch yet.
    fn open(nodes: usize, last: u64, wall: u64) -> Self {
        let clock = Arc::new(TestClock { base: wall.into(), ..TestClock::default() });
        let offsets = DateOffsets::default();
        let lease = Duration::from_millis(LEASE);
        let time = HubClock::new(NodeId::new(1), clock.clone(), Arc::default(), last, &offsets, lease);
        Self { clock, time, offsets, nodes, has_boot: false, is_serving: false, is_restored: false }
    }

    /// A node that has started, and got its boot epoch from a leader whose time is not settled.
    fn start(nodes: usize, last: u64, wall: u64) -> Self {
        let mut node = Self::open(nodes, last, wall);
        node.grant();
        node
    }

    /// One of three nodes, which serves with this group time.
    fn serving(base: u64) -> Self {
        let mut node = Self::start(3, base, base);
        node.run(&[base; 3]);
        assert!(node.is_serving);
        node
    }

    /// One of three nodes, which has served with this group time, and has then been cut off for longer than a lease.
    fn cut_off(base: u64) -> Self {
        let mut node = Self::serving(base);
        node.time.applied(base + RUN);
        node.pass(LEASE);
        node.end_boot();
        node.turn();
        node
    }

    fn restart(&self) -> Self {
        let mut next = Self::start(self.nodes, self.base(), 0);
        next.commit(self.offsets.clone());
        next
    }

    fn grant(&mut self) {
        self.has_boot = true;
        self.time.boot_granted(self.clock.monotonic());
    }

    fn end_boot(&mut self) {
        self.has_boot = false;
        self.is_serving = false;
    }

    fn commit(&mut self, offsets: DateOffsets) {
        self.time.load_offsets(&offsets);
        self.offsets = offsets;
    }

    fn pass(&self, ms: u64) {
        self.clock.elapsed.fetch_add(ms, Ordering::Relaxed);
    }

    fn elapsed(&self) -> u64 {
        millis(self.clock.monotonic())
    }

    /// Group time, as the workers read it.
    fn base(&self) -> u64 {
        self.time.offset().load(Ordering::Relaxed)
    }

    fn hear(&mut self, node: u64, clock: u64, group_time: Option<u64>, has_boot: bool) {
        let system_time = clock + self.elapsed();
        let group_time = group_time.map(|base| base + self.elapsed());
        self.time.receive_report(NodeId::new(node), ClockReport { system_time, group_time, has_boot });
    }

    fn hear_settled(&mut self, node: u64, group_time: u64) {
        self.hear(node, TODAY, Some(group_time), true);
    }

    fn hear_detached(&mut self, node: u64, group_time: u64) {
        self.hear(node, TODAY, Some(group_time), false);
    }

    /// Does what a turn of the hub does. The earlier boots close at once.
    fn turn(&mut self) {
        if let Some(offsets) = self.time.begin_turn(self.nodes, self.has_boot) {
            self.commit(offsets);
        }
        self.time.settle(self.nodes, self.is_restored);
        if self.time.is_behind() {
            self.end_boot();
        } else if self.has_boot && self.time.is_settled() && !self.is_serving {
            self.is_serving = true;
            self.time.start_serving();
        }
    }

    /// Runs with these clocks of nodes that report no group time. Returns group time, the date of new stamps, and the date.
    fn run(&mut self, clocks: &[u64]) -> [u64; 3] {
        self.clock.base.store(clocks[0], Ordering::Relaxed);
        for _ in 0..5 {
            self.pass(RUN / 5);
            for (node, clock) in (2..).zip(&clocks[1..]) {
                self.hear(node, *clock, None, false);
            }
            self.turn();
        }
        let group = self.time.now().group;
        [group, self.offsets.date_of(group), self.time.date()].map(|time| time - self.elapsed())
    }

    /// Runs for the length of a lease, and checks that the node does not serve before its end.
    fn wait_for_leases(&mut self, clocks: &[u64]) {
        for _ in 0..LEASE / RUN {
            assert!(!self.is_serving && self.time.reported_time().is_none());
            self.run(clocks);
        }
        assert!(self.is_serving);
    }
}

#[test]
fn a_jump_of_all_clocks_moves_the_date_and_no_stamp() {
    for nodes in 1..=3 {
        let mut node = Node::start(nodes, 0, TODAY);
        for date in [TODAY, TODAY + DAY, TODAY, TODAY - DAY, TODAY] {
            assert_eq!(node.run(&vec![date; nodes]), [TODAY, date, date]);
        }
        assert_eq!(node.offsets.jumps.len(), 4);
    }
}

#[test]
fn a_small_difference_is_followed_forward_and_never_back() {
    let mut node = Node::start(1, 0, TODAY);
    node.run(&[TODAY]);
    assert_eq!(node.run(&[TODAY + 500]), [TODAY + 500; 3]);
    assert_eq!(node.run(&[TODAY]), [TODAY + 500, TODAY + 500, TODAY]);
}

#[test]
fn one_wrong_clock_of_three_has_no_effect() {
    for wrong in [TODAY + DAY, TODAY - DAY, 0] {
        let mut node = Node::start(3, TODAY, TODAY);
        assert_eq!(node.run(&[wrong, TODAY]), [TODAY; 3]);
        assert_eq!(node.run(&[wrong, TODAY, TODAY]), [TODAY; 3]);
        assert_eq!(node.run(&[TODAY, wrong, TODAY]), [TODAY; 3]);
    }
}

#[test]
fn a_lead_heals_by_the_offset_and_downtime_counts_after_it() {
    let mut node = Node::start(1, TODAY + DAY, TODAY);
    assert_eq!(node.run(&[TODAY]), [TODAY + DAY, TODAY, TODAY]);
    assert_eq!(node.restart().run(&[TODAY + 9_000]), [TODAY + DAY + 9_000, TODAY + 9_000, TODAY + 9_000]);
}

#[test]
fn a_node_that_has_just_started_does_not_follow_its_own_clock_alone() {
    let mut node = Node::start(3, YESTERDAY, 0);
    node.wait_for_leases(&[TODAY + DAY]);
    assert_eq!(node.base(), YESTERDAY);

    let mut node = Node::start(3, YESTERDAY, 0);
    node.wait_for_leases(&[TODAY + DAY, TODAY]);
    assert_eq!(node.base(), TODAY);
}

#[test]
fn a_third_clock_completes_the_downtime_that_a_slow_one_has_hidden() {
    let mut node = Node::start(3, YESTERDAY, 0);
    assert_eq!(node.run(&[TODAY - 2 * DAY, TODAY])[0], YESTERDAY);
    assert_eq!(node.time.reported_time(), None);
    assert_eq!(node.run(&[TODAY - 2 * DAY, TODAY, TODAY]), [TODAY; 3]);
    assert_eq!(node.time.reported_time(), Some(TODAY + 2 * RUN));
}

#[test]
fn a_node_serves_once_it_has_counted_the_downtime_or_another_node_has() {
    for group_time in [None, Some(TODAY)] {
        let mut node = Node::start(3, YESTERDAY, TODAY);
        node.turn();
        assert!(!node.is_serving);
        node.hear(2, TODAY, group_time, true);
        node.turn();
        assert!(node.is_serving);
        assert_eq!(node.base(), TODAY);
    }
}

#[test]
fn a_node_guesses_the_downtime_only_when_no_other_can_have_a_lease() {
    let clocks = [TODAY - 2 * DAY, TODAY];
    let mut node = Node::start(3, YESTERDAY, 0);
    for _ in 1..LEASE / RUN {
        node.run(&clocks);
    }
    assert!(!node.is_serving);
    // The third node was only cut off, and has served all the time.
    node.hear_settled(3, TODAY);
    node.turn();
    assert!(node.is_serving);
    assert_eq!(node.base(), TODAY);
}

#[test]
fn no_clock_and_no_node_without_a_lease_adds_downtime_under_a_node_that_serves() {
    let mut node = Node::start(3, YESTERDAY, 0);
    node.wait_for_leases(&[TODAY - 2 * DAY, TODAY]);
    node.hear_detached(3, TODAY);
    assert_eq!(node.run(&[TODAY - 2 * DAY, TODAY, TODAY]), [YESTERDAY, TODAY, TODAY]);
    assert!(node.is_serving);
}

#[test]
fn a_node_without_a_majority_of_clocks_counts_the_downtime_before_it_serves() {
    let mut node = Node::start(6, YESTERDAY, 0);
    node.wait_for_leases(&[TODAY; 3]);
    assert_eq!(node.base(), TODAY);
}

#[test]
fn a_node_that_was_cut_off_steps_back_to_the_nodes_that_serve() {
    let mut node = Node::cut_off(TODAY);
    node.hear_settled(2, TODAY - 4_000);
    node.grant();
    // A node that has no time of its own yet confirms nothing.
    node.hear(3, TODAY, None, false);
    node.turn();
    node.hear_settled(2, TODAY - 4_000);
    node.turn();
    assert!(!node.is_serving && node.time.reported_time().is_none());
    node.pass(RUN);
    node.turn();
    assert!(node.is_serving);
    assert_eq!(node.base(), TODAY - 4_000);
}

#[test]
fn time_steps_back_below_no_applied_stamp() {
    let mut node = Node::cut_off(TODAY);
    node.grant();
    node.hear_settled(2, YESTERDAY);
    node.pass(RUN);
    node.turn();
    assert_eq!(node.time.now().group, TODAY + RUN);
}

#[test]
fn a_late_report_does_not_make_a_node_step_back() {
    let mut node = Node::cut_off(TODAY);
    node.grant();
    (2..4).for_each(|other| node.hear_settled(other, TODAY - 8_000));
    node.turn();
    node.hear_settled(2, TODAY);
    node.turn();
    assert!(node.is_serving);
    assert_eq!(node.base(), TODAY);
}

#[test]
fn the_stamp_of_its_grant_confirms_a_node_at_once_also_if_it_was_long_on_its_way() {
    let mut node = Node::cut_off(TODAY);
    let requested = node.time.now();
    node.pass(4_000);
    node.time.applied(requested.group);
    node.time.boot_granted(requested.monotonic);
    assert!(node.time.is_settled());
    assert_eq!(node.base(), TODAY);
}

#[test]
fn nodes_that_all_lost_their_leases_keep_their_time_whatever_the_clocks_say() {
    let mut node = Node::cut_off(TODAY);
    node.grant();
    assert_eq!(node.run(&[TODAY + DAY; 2])[0], TODAY);
    assert!(node.is_serving);
}

#[test]
fn a_leader_stamps_only_with_a_settled_time() {
    for node in [Node::start(3, YESTERDAY, TODAY), Node::cut_off(TODAY + DAY), Node::open(3, 0, TODAY + DAY)]
    {
        assert_eq!([true, false].map(|has_boot| node.time.stamp_for(TODAY, has_boot)), [TODAY, 0]);
    }
    assert_eq!(Node::serving(TODAY).time.stamp_for(TODAY + DAY, true), TODAY + RUN);
}

#[test]
fn a_node_that_has_slept_ends_its_boot_before_its_time_jumps() {
    let mut node = Node::serving(YESTERDAY);
    node.hear_settled(2, TODAY);
    node.turn();
    assert!(!node.is_serving);
    assert_eq!(node.base(), YESTERDAY, "the workers have not closed their clients yet");
    node.turn();
    assert_eq!(node.base(), TODAY);
}

#[test]
fn a_node_that_has_missed_a_jump_does_not_take_it_for_downtime() {
    let mut beside_running = Node::start(3, TODAY - 9_000, 0);
    beside_running.hear(2, TODAY + DAY, Some(TODAY), true);
    assert_eq!(beside_running.run(&[TODAY + DAY; 3])[0], TODAY);

    let mut among_starting = Node::open(3, TODAY - 9_000, 0);
    assert_eq!(among_starting.run(&[TODAY + DAY; 3])[0], TODAY - 9_000);
    among_starting.commit(beside_running.offsets);
    among_starting.grant();
    assert_eq!(among_starting.run(&[TODAY + DAY; 3])[0], TODAY);
}

#[test]
fn a_node_that_kept_running_without_a_lease_shows_a_starting_one_the_downtime() {
    let mut node = Node::start(3, YESTERDAY, TODAY + DAY);
    node.hear_detached(2, TODAY);
    assert_eq!(node.run(&[TODAY + DAY; 2])[0], TODAY);
    assert!(node.is_serving);
}

#[test]
fn a_clock_that_is_set_at_last_passes_no_time_also_over_a_restart() {
    let mut node = Node::start(1, 0, 5_000);
    assert_eq!(node.run(&[5_000]), [BUILT; 3]);
    assert_eq!(node.restart().run(&[TODAY]), [BUILT, TODAY, TODAY]);
    assert_eq!(node.run(&[TODAY]), [BUILT, TODAY, TODAY]);
    assert_eq!(node.offsets.date_of(BUILT), TODAY, "the first stamp has its date now");
    assert_eq!(node.restart().run(&[5_000]), [BUILT, TODAY, TODAY], "the last known date counts");
    assert_eq!(Node::start(1, 5_000, 0).run(&[TODAY]), [5_000, TODAY, TODAY], "stamps of an older release");
}

#[test]
fn a_slow_clock_that_is_corrected_during_a_stop_adds_no_downtime() {
    let mut node = Node::start(1, TODAY, 0);
    node.run(&[TODAY - 50 * DAY]);
    assert_eq!(node.restart().run(&[TODAY + 9_000]), [TODAY + 9_000; 3]);
}

#[test]
fn reports_that_have_waited_are_no_jump() {
    let mut node = Node::serving(TODAY);
    node.pass(8_000);
    (2..4).for_each(|other| node.hear(other, TODAY - 8_000, Some(TODAY - 8_000), true));
    assert_eq!(node.run(&[TODAY]), [TODAY; 3]);
}

#[test]
fn time_follows_the_stamps_that_are_applied() {
    let mut node = Node::open(3, TODAY, TODAY);
    for stamp in [TODAY + DAY, TODAY, TODAY + DAY + 1] {
        node.time.applied(stamp);
        assert_eq!(node.time.now().group, TODAY + DAY);
    }
}

#[test]
fn a_new_node_gives_up_its_own_clock_if_that_is_ahead_but_no_applied_stamp() {
    for (stamp, expected) in [(0, TODAY), (TODAY + DAY, TODAY + DAY)] {
        let [mut founder, mut joiner] = [(); 2].map(|()| Node::start(3, 0, TODAY + 2 * DAY));
        founder.time.applied(stamp);
        assert_eq!(founder.run(&[TODAY + 2 * DAY, TODAY, TODAY])[0], expected);
        joiner.time.applied(stamp);
        joiner.hear_settled(2, TODAY);
        assert_eq!(joiner.time.now().group, expected);
    }
}

proptest! {
    #[test]
    fn no_events_make_group_time_jump_under_a_node_that_serves(
        turns in prop::collection::vec(prop::collection::vec((0..8_u8, 2..4_u64, 0..12_000_u64), 0..5), 0..60)
    ) {
        let mut node = Node::open(3, TODAY, TODAY);
        for events in turns {
            let was_serving = node.is_serving;
            let before = node.base();
            // The hub requests a boot in one turn, and applies the grant in a later one.
            let had_boot = node.has_boot;
            node.turn();
            for (kind, other, ms) in events {
                let base = node.base() + ms - 6_000;
                match kind {
                    0 => node.hear_settled(other, base),
                    1 => node.hear_detached(other, base),
                    2 | 3 => node.hear(other, base, None, false),
                    4 => node.time.applied(base + node.elapsed()),
                    5 if !had_boot && !node.has_boot => node.grant(),
                    6 if ms < 3_000 => node.end_boot(),
                    _ => node.pass(ms),
                }
            }
            prop_assert!(!was_serving || (before..=before + STEP_MS_MAX).contains(&node.base()));
        }
    }
}

#[test]
fn after_a_stop_of_more_than_90_days_a_node_waits_for_its_clock() {
    let ahead = TODAY + 3_650 * DAY;
    let waiting = || {
        let mut node = Node::start(1, YESTERDAY, ahead);
        node.run(&[ahead]);
        let sentence = node.time.doubt().expect("it waits").sentence(0);
        assert!(!node.is_serving && sentence.contains("stopped for 3651 days"), "{sentence}");
        node
    };
    let mut corrected = waiting();
    assert_eq!(corrected.run(&[TODAY])[0], TODAY);
    assert!(corrected.is_serving && corrected.time.doubt().is_none());
    let mut believed = waiting();
    believed.pass(180_000);
    assert_eq!(believed.run(&[ahead])[0], ahead);
}

#[test]
fn neither_a_stop_of_90_days_nor_a_restore_waits() {
    for (days, is_restored) in [(90, false), (3_650, true)] {
        let mut node = Node { is_restored, ..Node::start(1, TODAY, TODAY + days * DAY) };
        assert_eq!(node.run(&[TODAY + days * DAY])[0], TODAY + days * DAY);
    }
}
