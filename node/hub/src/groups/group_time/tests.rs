//! Group time and the date of one node, under clocks that the tests move.

use holdfast_cluster::time::DAY_MS as DAY;

use super::*;

const BUILT: u64 = 20_000 * DAY;
const TODAY: u64 = BUILT + 100 * DAY;
/// Time that [`Node::run`] takes.
const RUN: u64 = 2_000;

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

/// Node 1, which leads the meta group.
struct Node {
    clock: Arc<TestClock>,
    time: HubClock,
    nodes: usize,
}

impl Node {
    fn start(nodes: usize, last: u64, wall: u64) -> Self {
        let clock = Arc::new(TestClock { base: wall.into(), ..TestClock::default() });
        let mut time = HubClock::new(clock.clone(), Arc::default(), last, &DateOffsets::default());
        time.load_offsets(&DateOffsets::default(), true);
        Self { clock, time, nodes }
    }

    fn restart(&self) -> Self {
        let mut next = Self::start(self.nodes, self.time.base(), 0);
        next.time.load_offsets(&self.time.offsets, true);
        next
    }

    /// Runs with these bases of the clocks. Returns the bases of group time, of the dates of stamps, and of the date.
    fn run(&mut self, clocks: &[u64]) -> [u64; 3] {
        self.clock.base.store(clocks[0], Ordering::Relaxed);
        for _ in 0..4 {
            self.clock.elapsed.fetch_add(RUN / 4, Ordering::Relaxed);
            for (node, base) in (2..).zip(&clocks[1..]) {
                self.time.receive_clock(NodeId::new(node), base + millis(self.clock.monotonic()), None);
            }
            if let Some(offsets) = self.time.update(NodeId::new(1), self.nodes) {
                self.time.load_offsets(&offsets, true);
            }
        }
        let Now { monotonic, group } = self.time.now();
        [group, self.time.offsets.date_of(group), self.time.date()].map(|time| time - millis(monotonic))
    }
}

#[test]
fn a_jump_of_all_clocks_moves_the_date_and_no_stamp() {
    for nodes in 1..=3 {
        let mut node = Node::start(nodes, 0, TODAY);
        for date in [TODAY, TODAY + DAY, TODAY, TODAY - DAY, TODAY] {
            assert_eq!(node.run(&vec![date; nodes]), [TODAY, date, date]);
        }
        assert_eq!(node.time.offsets.jumps.len(), 4);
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
    let mut node = Node::start(3, TODAY - DAY, 0);
    assert_eq!(node.run(&[TODAY + DAY])[0], TODAY - DAY);
    assert_eq!(node.run(&[TODAY + DAY, TODAY]), [TODAY; 3]);
}

#[test]
fn a_third_clock_completes_the_downtime_that_a_slow_one_has_hidden() {
    let mut node = Node::start(3, TODAY - DAY, 0);
    assert_eq!(node.run(&[TODAY - 2 * DAY, TODAY])[0], TODAY - DAY);
    assert_eq!(node.time.settled_time(), None);
    assert_eq!(node.run(&[TODAY - 2 * DAY, TODAY, TODAY]), [TODAY; 3]);
    assert_eq!(node.time.settled_time(), Some(TODAY + 2 * RUN));
}

#[test]
fn a_node_serves_once_it_has_counted_the_downtime_or_another_node_has() {
    let mut counting = Node::start(3, TODAY - DAY, TODAY);
    assert!(!counting.time.settle_downtime());
    counting.time.receive_clock(NodeId::new(2), TODAY, None);
    counting.time.update(NodeId::new(1), 3);
    assert!(counting.time.settle_downtime());
    assert_eq!(counting.time.now().group, TODAY);

    let mut told = Node::start(3, TODAY - DAY, TODAY);
    assert!(!told.time.settle_downtime());
    told.time.receive_clock(NodeId::new(2), TODAY, Some(TODAY));
    assert!(told.time.settle_downtime());
    assert_eq!(told.time.now().group, TODAY);
}

#[test]
fn a_third_clock_adds_no_downtime_under_a_node_that_serves() {
    let mut node = Node::start(3, TODAY - DAY, 0);
    node.run(&[TODAY - 2 * DAY, TODAY]);
    assert!(!node.time.settle_downtime());
    node.run(&[TODAY - 2 * DAY, TODAY]);
    assert!(node.time.settle_downtime());
    assert_eq!(node.run(&[TODAY - 2 * DAY, TODAY, TODAY]), [TODAY - DAY, TODAY, TODAY]);
}

#[test]
fn a_node_without_a_majority_of_clocks_serves_after_a_wait_and_counts_the_downtime_later() {
    let mut node = Node::start(3, TODAY - DAY, TODAY);
    assert!(!node.time.settle_downtime());
    node.run(&[TODAY]);
    assert!(node.time.settle_downtime());
    assert_eq!(node.run(&[TODAY; 2]), [TODAY; 3]);
}

#[test]
fn only_a_leader_that_may_lack_the_downtime_follows_the_stamps_of_proposals() {
    let mut node = Node::start(3, TODAY - DAY, TODAY);
    node.time.records_proposed(TODAY);
    assert_eq!(node.time.now().group, TODAY);
    node.run(&[TODAY; 3]);
    node.time.records_proposed(TODAY + DAY);
    assert_eq!(node.time.now().group, TODAY + RUN);
}

#[test]
fn a_node_that_has_missed_a_jump_does_not_take_it_for_downtime() {
    let mut beside_running = Node::start(3, TODAY - 9_000, 0);
    beside_running.time.receive_clock(NodeId::new(2), TODAY + DAY, Some(TODAY));
    assert_eq!(beside_running.run(&[TODAY + DAY; 3])[0], TODAY);

    let mut among_starting = Node::start(3, TODAY - 9_000, 0);
    among_starting.time.has_current_offsets = false;
    assert_eq!(among_starting.run(&[TODAY + DAY; 3])[0], TODAY - 9_000);
    among_starting.time.load_offsets(&beside_running.time.offsets, true);
    assert_eq!(among_starting.run(&[TODAY + DAY; 3])[0], TODAY);
}

#[test]
fn a_clock_that_is_set_at_last_passes_no_time_also_over_a_restart() {
    let mut node = Node::start(1, 0, 5_000);
    assert_eq!(node.run(&[5_000]), [BUILT; 3]);
    assert_eq!(node.restart().run(&[TODAY]), [BUILT, TODAY, TODAY]);
    assert_eq!(node.run(&[TODAY]), [BUILT, TODAY, TODAY]);
    assert_eq!(node.time.offsets.date_of(BUILT), TODAY, "the first stamp has its date now");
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
fn two_clocks_that_differ_leave_the_downtime_open_for_a_minute_only() {
    let mut node = Node::start(3, TODAY, 0);
    for _ in 0..=LATE_CLOCKS_MS / RUN {
        node.run(&[TODAY, TODAY + DAY]);
    }
    assert_eq!(node.run(&[TODAY + DAY; 2]), [TODAY, TODAY + DAY, TODAY + DAY]);
}

#[test]
fn reports_that_have_waited_are_no_jump() {
    let mut node = Node::start(3, TODAY, TODAY);
    node.run(&[TODAY; 3]);
    node.clock.elapsed.fetch_add(8_000, Ordering::Relaxed);
    (2..4).for_each(|other| node.time.receive_clock(NodeId::new(other), TODAY + RUN, Some(TODAY + RUN)));
    assert_eq!(node.run(&[TODAY]), [TODAY; 3]);
}

#[test]
fn time_follows_the_stamps_that_are_applied() {
    let mut node = Node::start(3, TODAY, TODAY);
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
        joiner.time.receive_clock(NodeId::new(2), TODAY + 2 * DAY, Some(TODAY));
        assert_eq!(joiner.time.now().group, expected);
    }
}
