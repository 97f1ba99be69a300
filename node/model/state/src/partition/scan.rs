//! Scans of the retained messages that match a Topic Filter, in parts of limited size.

use std::ops::Bound;

use holdfast_node_base::topic::{FilterRange, matches_filter};

use super::{PartitionState, Retained};

/// A matching retained message.
#[derive(Debug)]
pub struct Match<'a> {
    /// Topic of the message.
    pub topic: &'a str,
    /// The message.
    pub retained: &'a Retained,
}

/// Result of a scan.
#[derive(Debug)]
pub struct Page<'a> {
    /// Matches, in byte order of their topics.
    pub hits: Vec<Match<'a>>,
    /// Position at which the scan continues; `None` at the end.
    pub next: Option<String>,
    /// Number of the topics that were compared.
    pub looked: usize,
}

/// Result of one step of a scan.
#[derive(Debug)]
pub enum Step<'a> {
    /// A match. The scan continues after its topic.
    Hit(Match<'a>),
    /// No match. The scan continues at this position, which need not be a topic.
    Other(String),
    /// There are no more matches.
    End,
}

/// Limits of one scan.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Maximum number of matches.
    pub hits_max: usize,
    /// Maximum number of compared topics.
    pub looked_max: usize,
    /// Only messages below this offset match.
    pub below: u64,
    /// Group time in milliseconds. Expired messages do not match.
    pub now: u64,
}

impl Bounds {
    fn admit(&self, retained: &Retained) -> bool {
        retained.offset < self.below && retained.expires_at().is_none_or(|at| at > self.now)
    }
}

impl PartitionState {
    /// Scans from the position `from`, which need not be a topic; empty: from the start.
    pub fn scan(&self, filter: &str, from: &str, bounds: Bounds) -> Page<'_> {
        if self.retained.is_empty() {
            return Page { hits: Vec::new(), next: None, looked: 1 };
        }
        let range = FilterRange::new(filter);
        let mut hits = Vec::new();
        let seek = |from: &str| self.retained.range::<str, _>((Bound::Included(from), Bound::Unbounded));
        let mut rest = if from.is_empty() { seek(&range.first()) } else { seek(from) };
        for left in (0..bounds.looked_max).rev() {
            let looked = bounds.looked_max - left;
            let Some((topic, retained)) = rest.next() else { return Page { hits, next: None, looked } };
            if !matches_filter(filter, topic) {
                match range.seek(topic) {
                    Some(next) if left > 0 => rest = seek(&next),
                    next => return Page { hits, next, looked },
                }
                continue;
            }
            let is_hit = bounds.admit(retained);
            hits.extend(is_hit.then_some(Match { topic, retained }));
            if left == 0 || is_hit && hits.len() == bounds.hits_max {
                return Page { hits, next: Some(after_topic(topic)), looked };
            }
        }
        Page { hits, next: Some(from.to_owned()), looked: 0 }
    }

    /// Compares the first retained message at or after `from`. `range` belongs to `filter`.
    pub fn step(&self, (filter, range): (&str, &FilterRange<'_>), from: &str, bounds: &Bounds) -> Step<'_> {
        let mut rest = self.retained.range::<str, _>((Bound::Included(from), Bound::Unbounded));
        let Some((topic, retained)) = rest.next() else { return Step::End };
        if !matches_filter(filter, topic) {
            return range.seek(topic).map_or(Step::End, Step::Other);
        }
        if bounds.admit(retained) {
            Step::Hit(Match { topic, retained })
        } else {
            Step::Other(after_topic(topic))
        }
    }
}

/// The first position after a topic.
fn after_topic(topic: &str) -> String {
    format!("{topic}\0")
}
