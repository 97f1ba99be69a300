//! Relations between two Topic Filters. Rules about topics are filters too, and are compared with what a client
//! subscribes to.

use super::filter::starts_wild;

/// Whether `filter` matches only topics that `wider` matches as well. Exact but for one case: `#` is not found to be covered
/// by `+/#`, which matches the same.
pub fn covers(wider: &str, filter: &str) -> bool {
    // [MQTT-4.7.2-1]
    if starts_wild(wider) && filter.starts_with('$') {
        return false;
    }
    let (mut wider, mut filter) = (wider.split('/'), filter.split('/'));
    loop {
        match (wider.next(), filter.next()) {
            (Some("#"), _) | (None, None) => return true,
            (Some("+"), Some(level)) if level != "#" => {}
            (Some(own), Some(level)) if own == level => {}
            _ => return false,
        }
    }
}

/// Whether there is a topic that both filters match.
pub fn overlaps(one: &str, other: &str) -> bool {
    // [MQTT-4.7.2-1]
    if starts_wild(one) && other.starts_with('$') || starts_wild(other) && one.starts_with('$') {
        return false;
    }
    let (mut one, mut other) = (one.split('/'), other.split('/'));
    loop {
        match (one.next(), other.next()) {
            (Some("#"), _) | (_, Some("#")) | (None, None) => return true,
            (Some(a), Some(b)) if a == b || a == "+" || b == "+" => {}
            _ => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::topic::matches_filter;

    #[test]
    fn a_filter_covers_what_it_matches_and_nothing_else() {
        for (wider, filter, covered, overlapping) in [
            ("a/#", "a/#", true, true),
            ("a/#", "a", true, true),
            ("a/#", "a/+/c", true, true),
            ("a/#", "#", false, true),
            ("#", "a/b", true, true),
            ("#", "$SYS/#", false, false),
            ("$SYS/#", "#", false, false),
            ("$SYS/#", "$SYS/broker/#", true, true),
            ("+/b", "$SYS/b", false, false),
            ("a/+", "a/b", true, true),
            ("a/+", "a/#", false, true),
            ("a/+", "a", false, false),
            ("a/b", "a/+", false, true),
            ("a/b", "+/c", false, false),
            ("+/+", "+/#", false, true),
        ] {
            assert_eq!(covers(wider, filter), covered, "{wider} covers {filter}");
            assert_eq!(overlaps(wider, filter), overlapping, "{wider} overlaps {filter}");
            assert_eq!(overlaps(filter, wider), overlapping, "{filter} overlaps {wider}");
        }
    }

    /// Topics of up to three levels over a small alphabet: every relation between short filters shows in one of them.
    fn topics() -> Vec<String> {
        let names = ["a", "b", "", "$x"];
        let mut topics: Vec<String> = names.map(str::to_owned).into();
        for _ in 0..3 {
            let longer: Vec<String> =
                topics.iter().flat_map(|topic| names.map(|name| format!("{topic}/{name}"))).collect();
            topics.extend(longer);
            topics.sort();
            topics.dedup();
        }
        topics
    }

    fn filter() -> impl Strategy<Value = String> {
        let level = prop::sample::select(vec!["a", "b", "", "+", "$x"]);
        (prop::collection::vec(level, 1..=3), any::<bool>()).prop_map(|(levels, tail)| {
            let body = levels.join("/");
            if tail { format!("{body}/#") } else { body }
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(512))]

        #[test]
        fn relations_agree_with_matching(one in filter(), other in filter()) {
            let topics = topics();
            let both = |topic: &&String| matches_filter(&one, topic) && matches_filter(&other, topic);
            prop_assert_eq!(overlaps(&one, &other), topics.iter().any(|topic| both(&topic)));
            let outside = |topic: &String| matches_filter(&other, topic) && !matches_filter(&one, topic);
            prop_assert_eq!(covers(&one, &other), !topics.iter().any(outside));
        }
    }
}
