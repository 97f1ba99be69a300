//! Sums and pages of topics.

use super::*;

fn batch(interval: u64, counts: &[(&str, u64)]) -> TopicBatch {
    let mut batch = TopicBatch::new(interval * INTERVAL);
    for (topic, messages) in counts {
        batch.add(topic, &[7, 7], *messages, *messages);
    }
    batch
}

fn names(rates: &TopicRates, question: &TopicsQuestion) -> Vec<(String, u64, u64, bool)> {
    let levels = rates.levels(question).levels.into_iter();
    levels.map(|level| (level.name, level.messages, level.topics, level.value.is_some())).collect()
}

#[test]
fn a_new_topic_shows_at_once_and_those_beyond_the_limit_count_as_others() {
    let mut rates = TopicRates::default();
    let question = TopicsQuestion { limit: 9, prefix: "a".into(), ..TopicsQuestion::default() };
    rates.add(batch(1, &[("a", 1), ("a-b", 2), ("a/b", 4)]));
    assert_eq!(names(&rates, &question), [("a".to_owned(), 5, 2, true), ("a-b".to_owned(), 2, 1, true)]);
    let many: Vec<String> = (0..TOPICS_MAX).map(|number| number.to_string()).collect();
    rates.add(batch(1, &many.iter().map(|topic| (topic.as_str(), 1)).collect::<Vec<_>>()));
    assert_eq!(rates.topics.len(), 3 + STEP_TOPICS);
    while rates.apply_pending() {}
    assert_eq!((rates.topics.len(), rates.levels(&question).others.messages), (TOPICS_MAX, 3));
    rates.add(batch(3, &[("new", 1)]));
    while rates.apply_pending() {}
    assert_eq!((rates.topics.len(), rates.names), (1, 3));
}

#[test]
fn a_topic_that_was_counted_before_the_first_report_of_the_time_stays() {
    let mut rates = TopicRates::default();
    rates.add(batch(0, &[("a", 1)]));
    rates.add(batch(180_000_000, &[]));
    while rates.apply_pending() {}
    let question = TopicsQuestion { limit: 9, ..TopicsQuestion::default() };
    assert_eq!(names(&rates, &question), [("a".to_owned(), 1, 1, true)]);
}

proptest::proptest! {
    #[test]
    fn a_page_has_the_first_levels_with_the_sums_of_all_their_topics(
        topics in proptest::collection::btree_map("[-/ab\u{d7ff}\u{10ffff}]{1,4}", 1..9u64, 0..60),
        prefix in "[a\u{d7ff}\u{10ffff}]?",
        limit in 1..12usize,
    ) {
        let (mut rates, mut sums) = (TopicRates::default(), BTreeMap::<_, u64>::new());
        for (topic, messages) in &topics {
            rates.add(batch(1, &[(topic, *messages)]));
            *sums.entry(topic.split('/').next().unwrap_or_default()).or_default() += messages;
        }
        sums.retain(|name, _| name.starts_with(&prefix));
        let answer = rates.levels(&TopicsQuestion { limit, prefix, ..TopicsQuestion::default() });
        assert_eq!(answer.count, sums.len());
        assert!(answer.levels.iter().map(|level| (&*level.name, level.messages)).eq(sums.into_iter().take(limit)));
    }
}

#[test]
fn levels_add_up_what_is_below_them() {
    let mut rates = TopicRates::default();
    rates.add(batch(1, &[("a", 1), ("a/b", 2), ("a/c/d", 4), ("b/x", 3)]));
    rates.add(batch(1, &[("a/c/d", 3), ("a/c/e", 5)]));
    rates.add(batch(2, &[]));
    let question = |under: &str, order: TopicOrder| TopicsQuestion {
        under: under.into(),
        order,
        limit: 10,
        ..TopicsQuestion::default()
    };
    let first = question("", TopicOrder::Name);
    let all = [("a".to_owned(), 15, 4, true), ("b".to_owned(), 3, 1, false)];
    assert_eq!(names(&rates, &first), all);
    let ranked = question("a/", TopicOrder::Messages);
    assert_eq!(names(&rates, &ranked), [("c".to_owned(), 12, 2, false), ("b".to_owned(), 2, 1, true)]);
    let after = TopicsQuestion { after: Some("a".into()), ..first };
    assert_eq!(names(&rates, &after), all[1..]);
    assert!(names(&rates, &question("a/b/", TopicOrder::Name)).is_empty());
    // Without new messages the rate falls to zero, and an hour later the topic is forgotten.
    rates.add(batch(3, &[]));
    assert_eq!(names(&rates, &ranked)[0].1, 0);
    (4..=IDLE_MAX + 4).for_each(|interval| rates.add(batch(interval, &[])));
    assert!(rates.topics.is_empty());
}

#[test]
fn topics_beyond_the_memory_count_as_others() {
    let mut rates = TopicRates::default();
    rates.set_bytes_max(1_000 * (TOPIC_BYTES + 4));
    let many: Vec<String> = (1_000..6_000).map(|number| number.to_string()).collect();
    rates.add(batch(1, &many.iter().map(|topic| (topic.as_str(), 1)).collect::<Vec<_>>()));
    assert!(rates.pending.iter().map(|(_, counts)| counts.len()).sum::<usize>() < 2_100);
    while rates.apply_pending() {}
    let answer = rates.levels(&TopicsQuestion::default());
    assert_eq!((answer.count, answer.others.messages), (1_000, 4_000));
}
