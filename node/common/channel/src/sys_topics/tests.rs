//! Values of several nodes that exchange their figures.

use std::collections::BTreeMap;

use holdfast_node_base::topic::matches_filter;

use super::*;

const SECOND: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_secs(10);

fn counts(received: u64) -> Counts {
    let mut counts = Counts::default();
    counts[Count::PublishReceived as usize] = received;
    counts
}

fn sample(boot: u64, received: u64, clients: u64) -> Sample {
    Sample { boot, counts: counts(received), clients, unrecorded_subscriptions: clients }
}

/// The values by topic, without `$SYS/broker/`.
fn values(topics: &mut SysTopics, now: Duration) -> BTreeMap<String, String> {
    let stored = Stored { connected: 5, disconnected: 2, subscriptions: 4, retained: 9 };
    let values = topics.compute(&stored, now);
    let short =
        |value: &Value| value.topic.strip_prefix("$SYS/broker/").expect("they all begin so").to_owned();
    values.iter().map(|value| (short(value), value.text.clone())).collect()
}

#[test]
fn the_cluster_is_the_sum_of_its_nodes_and_a_silent_one_is_not_connected() {
    let mut one = SysTopics::new(1, INTERVAL, Duration::ZERO);
    let mut two = SysTopics::new(2, INTERVAL, Duration::ZERO);
    one.sample(&sample(1, 100, 3), SECOND);
    one.receive(2, two.sample(&sample(2, 20, 4), SECOND), SECOND);
    one.sample(&sample(1, 100, 3), 2 * SECOND);
    let found = values(&mut one, 2 * SECOND);
    let expected = [
        ("clients/connected", "5"),
        ("clients/active", "5"),
        ("clients/disconnected", "2"),
        ("clients/total", "7"),
        ("clients/maximum", "7"),
        ("subscriptions/count", "11"),
        ("retained messages/count", "9"),
        ("publish/messages/received", "120"),
        ("uptime", "2 seconds"),
        ("nodes/1/publish/messages/received", "100"),
        ("nodes/2/publish/messages/received", "20"),
        ("nodes/2/clients/connected", "4"),
    ];
    for (topic, text) in expected {
        assert_eq!(found.get(topic).map(String::as_str), Some(text), "{topic}");
    }
    // Node 2 no longer reports: its counters remain, and its gauges do not.
    let found = values(&mut one, 6 * SECOND);
    assert_eq!((&*found["publish/messages/received"], &*found["subscriptions/count"]), ("120", "7"));
    assert!(found.contains_key("nodes/1/version") && !found.contains_key("nodes/2/version"));
}

#[test]
fn a_node_that_starts_later_learns_how_long_the_cluster_is_up() {
    let mut one = SysTopics::new(1, INTERVAL, Duration::ZERO);
    let mut two = SysTopics::new(2, INTERVAL, 7 * SECOND);
    two.receive(1, one.sample(&sample(1, 0, 8), 50 * SECOND), 8 * SECOND);
    let found = values(&mut two, 10 * SECOND);
    assert_eq!((&*found["uptime"], &*found["clients/maximum"]), ("52 seconds", "8"));
    // It reports them to a third node after the first one is gone.
    let mut three = SysTopics::new(3, INTERVAL, Duration::ZERO);
    three.receive(2, two.sample(&sample(2, 0, 0), 10 * SECOND), Duration::ZERO);
    assert_eq!(values(&mut three, Duration::ZERO)["uptime"], "52 seconds");
}

#[test]
fn values_are_due_once_in_each_interval_and_never_when_it_is_zero() {
    let mut topics = SysTopics::new(1, INTERVAL, SECOND);
    let due: Vec<u64> = (0..40).filter(|at| topics.is_due(Duration::from_secs(*at))).collect();
    assert_eq!(due, [11, 21, 31]);
    let mut off = SysTopics::new(1, Duration::ZERO, SECOND);
    assert!(!off.enabled() && !off.is_due(40 * SECOND));
}

#[test]
fn values_are_kept_for_a_second() {
    let mut topics = SysTopics::new(1, INTERVAL, Duration::ZERO);
    assert!(topics.values(SECOND).is_none());
    topics.compute(&Stored::default(), SECOND);
    assert!(topics.values(SECOND * 3 / 2).is_some() && topics.values(2 * SECOND).is_none());
}

#[test]
fn pages_hold_each_matching_value_once() {
    let mut topics = SysTopics::new(1, INTERVAL, Duration::ZERO);
    topics.sample(&Sample::default(), SECOND);
    let values = topics.compute(&Stored::default(), SECOND);
    for (filter, expected) in [
        ("$SYS/#", values.len()),
        ("$SYS/broker/load/bytes/+/1min", 2),
        ("$SYS/broker/nodes/1/uptime", 1),
        ("$SYS/broker/retained messages/count", 1),
        ("$SYS", 0),
        ("#", 0),
        ("+/broker/uptime", 0),
    ] {
        let (mut found, mut from) = (Vec::new(), Some(""));
        while let Some(topic) = from {
            let (hits, next) = page(&values, filter, topic, 7);
            assert!(hits.len() == 7 || next.is_none(), "{filter}");
            found.extend(hits);
            from = next;
        }
        assert_eq!(found.len(), expected, "{filter}");
        assert!(found.is_sorted_by(|one, other| one.topic < other.topic), "{filter}");
    }
}

#[test]
fn filters_are_reported_by_their_first_level() {
    for (filter, expected) in [
        ("$SYS/#", true),
        ("$SYS", true),
        ("$SYS/broker/uptime", true),
        ("$SYSTEM/a", false),
        ("#", false),
        ("+/broker", false),
    ] {
        assert_eq!(reads_sys_topics(filter), expected, "{filter}");
    }
}

#[test]
fn the_manual_has_every_sys_topic() {
    let manual = include_str!("../../../../../docs/reference/sys-topics.md");
    let mut topics = SysTopics::new(1, INTERVAL, Duration::ZERO);
    topics.sample(&Sample::default(), SECOND);
    let values = topics.compute(&Stored::default(), SECOND);
    let mut undocumented: Vec<&str> = values.iter().map(|value| &*value.topic).collect();
    let (table, _) = manual.split_once("\n## ").expect("the table is in the first section");
    let rows: Vec<Vec<&str>> = table
        .lines()
        .filter(|line| line.starts_with("| `"))
        .map(|line| line.trim_matches('|').split('|').map(str::trim).collect())
        .collect();
    for row in &rows {
        let of_node = match row[1] {
            "yes" => true,
            "no" => false,
            other => panic!("{other} in the column of the nodes"),
        };
        // One cell may name several topics.
        for name in row[0].split('`').skip(1).step_by(2) {
            for (filter, expected) in
                [(format!("$SYS/broker/{name}"), true), (format!("$SYS/broker/nodes/1/{name}"), of_node)]
            {
                let before = undocumented.len();
                undocumented.retain(|topic| !matches_filter(&filter, topic));
                assert_eq!(undocumented.len() < before, expected, "{filter}");
            }
        }
    }
    assert!(undocumented.is_empty(), "docs/reference/sys-topics.md lacks {undocumented:?}");
}
