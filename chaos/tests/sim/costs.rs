//! A fleet with the habits of real devices costs about what a plain one costs, on clusters of any size.

use std::time::Duration;

use holdfast_chaos::sim::{LoadCounts, OpenLoad};
use holdfast_chaos_load::Habits;

/// Messages a second on each node: 4,000 on three.
const RATE: u32 = 1_333;

fn count(load: OpenLoad) -> LoadCounts {
    load.count().unwrap_or_else(|error| panic!("{load:?}: {error}"))
}

#[test]
fn the_real_fleet_needs_at_most_twice_the_syncs_of_the_plain_one() {
    let [plain, real] = [Habits::PLAIN, Habits::REAL].map(|habits| count(OpenLoad::new(3, RATE, habits)));
    assert!(real.syncs <= 2.0 * plain.syncs, "{plain:?}\n{real:?}");
}

/// A small fleet, because most of the time goes into founding the cluster.
fn small_fleet(nodes: u16, habits: Habits) -> LoadCounts {
    count(OpenLoad {
        devices_per_node: 100,
        warmup: Duration::from_millis(600),
        duration: Duration::from_millis(320),
        ..OpenLoad::new(nodes, 400, habits)
    })
}

fn check_growth(nodes: u16) {
    let plain_three = small_fleet(3, Habits::PLAIN);
    let three = small_fleet(3, Habits::REAL);
    let many = small_fleet(nodes, Habits::REAL);
    let all = format!("{plain_three:?}\n{three:?}\n{many:?}");
    assert!(many.syncs <= 2.0 * plain_three.syncs, "{all}");
    assert!(many.entries <= 1.5 * three.entries, "{all}");
    assert!(many.raft_messages <= 1.5 * three.raft_messages, "{all}");
    assert!(many.link_bytes <= 2.5 * three.link_bytes, "{all}");
    // Three nodes have all partitions. On more, most messages reach their device through a feed.
    assert!(three.feed_pieces == 0.0 && (1.0..2_000.0).contains(&many.feed_pieces), "{all}");
}

#[test]
fn a_message_of_the_real_fleet_costs_little_more_on_nine_nodes() {
    check_growth(9);
}

#[test]
fn a_message_of_the_real_fleet_costs_little_more_on_27_nodes() {
    check_growth(27);
}

/// A quarter of the rate and of the partitions of `costs --rate 16000 --clients 2000`, so a round of a partition is as large.
#[test]
fn a_round_on_27_nodes_has_one_piece_for_each_feed_and_one_write_of_state_for_each_replica() {
    let counts = count(OpenLoad {
        partitions: 16,
        session_groups: 2,
        devices_per_node: 500,
        warmup: Duration::from_millis(160),
        duration: Duration::from_millis(96),
        ..OpenLoad::new(27, 4_000, Habits::PLAIN)
    });
    // A round has 1,728 messages, 384 feeds and 48 replicas. That makes 222 and 28 for 1,000 messages.
    assert!((100.0..=240.0).contains(&counts.feed_pieces), "{counts:?}");
    assert!((10.0..=60.0).contains(&counts.state_writes), "{counts:?}");
    assert_eq!(counts.path_questions, 0.0, "{counts:?}");
}
