//! A leader has every entry that was known to be committed in its term or an earlier one before it was asked.

use std::collections::HashMap;
use std::time::Duration;

use crate::history::{EventKind, History, View};

/// Committed indexes of one partition as nodes reported them: time, term, index.
type Known = Vec<(Duration, u64, u64)>;

pub(super) fn check(history: &History) -> Vec<String> {
    let mut broken = from_logs(history);
    broken.extend(from_views(history));
    broken
}

/// Violations in the entries that a leader has when it begins to send.
fn from_logs(history: &History) -> Vec<String> {
    // By group: term of the node that knew the entry, index, term of the entry.
    let mut known: HashMap<u32, Vec<(u64, u64, u64)>> = HashMap::new();
    let mut broken = Vec::new();
    for event in &history.events {
        match &event.kind {
            EventKind::Known { group, term, index, of, .. } => {
                known.entry(*group).or_default().push((*term, *index, *of));
            }
            EventKind::Led { node, group, term, holds } => {
                let known = known.get(group).map(Vec::as_slice).unwrap_or_default();
                let other = holds.iter().find_map(|(index, has)| {
                    let before = known.iter().filter(|(at, place, _)| at <= term && place == index);
                    let lacks = before.map(|(.., of)| *of).find(|of| *has != Some(*of))?;
                    Some((index, lacks, has))
                });
                broken.extend(other.map(|(index, of, has)| {
                    let has = has.map_or("no entry".to_owned(), |term| format!("an entry of term {term}"));
                    format!(
                        "group {group} has node {} as leader in term {term} at {:.4} s, with {has} at index {index}, \
                         where an entry of term {of} was committed before",
                        node + 1,
                        event.at.as_secs_f64()
                    )
                }));
            }
            _ => {}
        }
    }
    broken
}

/// Violations in the views that nodes return.
fn from_views(history: &History) -> Vec<String> {
    let mut known: HashMap<u16, Known> = HashMap::new();
    let mut broken = Vec::new();
    for event in &history.events {
        let EventKind::View(view) = event.kind else { continue };
        let known = known.entry(view.partition).or_default();
        if view.leader == Some(view.node) {
            broken.extend(lacks(known, &view).map(|committed| {
                format!(
                    "partition {} has node {} as leader in term {} at {:.4} s, with a log up to index {}, but {committed} was \
                     committed before",
                    view.partition,
                    view.node + 1,
                    view.term,
                    event.at.as_secs_f64(),
                    view.last
                )
            }));
        }
        // Keep a report only if no other one has a committed index as high in a term as low.
        known.retain(|(_, term, committed)| *term < view.committed_term || *committed > view.committed);
        if known.iter().all(|(_, term, committed)| *term > view.committed_term || *committed < view.committed)
        {
            known.push((event.at, view.committed_term, view.committed));
        }
    }
    broken
}

fn lacks(known: &Known, view: &View) -> Option<u64> {
    let before = known.iter().filter(|(at, term, _)| *at < view.asked && *term <= view.term);
    before.map(|(_, _, committed)| *committed).filter(|committed| *committed > view.last).max()
}
