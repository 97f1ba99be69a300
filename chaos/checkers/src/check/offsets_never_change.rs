//! The bytes of an offset never change, also over crashes. First offset, committed index and term of a partition never
//! decrease on a node until it restarts.

use std::collections::HashMap;

use crate::history::{EventKind, History, View};

pub(super) fn check(history: &History) -> Vec<String> {
    let mut seen: HashMap<(u16, u64), u32> = HashMap::new();
    let mut views: HashMap<(u16, u16), View> = HashMap::new();
    let mut broken = Vec::new();
    for event in &history.events {
        let when = event.at.as_secs_f64();
        match event.kind {
            EventKind::Entry { partition, offset, sum }
                if *seen.entry((partition, offset)).or_insert(sum) != sum =>
            {
                broken.push(format!("partition {partition} offset {offset} has changed at {when:.4} s"));
            }
            EventKind::View(view) => {
                let before = views.insert((view.node, view.partition), view);
                let same_start = before.filter(|before| before.start == view.start);
                broken.extend(same_start.and_then(|before| decrease(&before, &view)).map(|decrease| {
                    format!(
                        "partition {} of node {} at {when:.4} s: {decrease}",
                        view.partition,
                        view.node + 1
                    )
                }));
                if view.first > view.next {
                    broken.push(format!(
                        "partition {} of node {} at {when:.4} s has first offset {} and next offset {}",
                        view.partition,
                        view.node + 1,
                        view.first,
                        view.next
                    ));
                }
            }
            _ => {}
        }
    }
    broken
}

/// Describes the value that has decreased.
fn decrease(before: &View, after: &View) -> Option<String> {
    let decreased = |name: &str, from: u64, to: u64| (to < from).then(|| format!("{name} {to} after {from}"));
    decreased("first offset", before.first, after.first)
        .or_else(|| decreased("committed index", before.committed, after.committed))
        .or_else(|| decreased("term", before.term, after.term))
}
