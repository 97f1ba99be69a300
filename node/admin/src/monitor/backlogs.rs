//! The durable sessions whose backlog is large and grows.
//!
//! The `backlog` of a session also counts messages that do not match, so it only selects candidates. Counting the matching ones
//! reads the log, so a few candidates take their turn in each step.

use std::collections::BTreeMap;

use holdfast_node_api::findings::Finding;
use holdfast_node_api::format::{counted, duration};

use crate::findings::FindingCode;

/// Messages from which a backlog is large.
pub(crate) const LARGE_MESSAGES: u64 = 10_000;
/// The same for a count that has ended at its bound.
const LARGE_PARTIAL_MESSAGES: u64 = 1_000;
/// Owed bytes from which such a backlog is large, however few messages the count has reached.
const LARGE_BYTES: u64 = 16 << 20;
/// Sessions with a large backlog that are counted in a step. Of the others it is one.
const COUNTED_MAX: usize = 5;
/// Time after its last growth for which a backlog is a finding, ms.
const GROWTH_AGE_MAX: u64 = 300_000;

/// One count of the messages that wait for a session.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BacklogSample {
    /// Group time, ms since 1970.
    pub(crate) time: u64,
    /// Messages after the cursor, whether they match or not.
    pub(crate) behind: u64,
    /// Messages that match.
    pub(crate) waiting: u64,
    /// Whether there may be more.
    pub(crate) is_partial: bool,
    /// Retention's estimate; 0 unless the session is among those that are owed most.
    pub(crate) owed_bytes: u64,
    /// Whether matching messages are being published.
    pub(crate) has_arrivals: bool,
    pub(crate) oldest_seconds: Option<u64>,
    pub(crate) is_connected: bool,
}

impl BacklogSample {
    pub(crate) fn is_large(&self) -> bool {
        let seems_large = self.waiting >= LARGE_PARTIAL_MESSAGES || self.owed_bytes >= LARGE_BYTES;
        self.waiting >= LARGE_MESSAGES || self.is_partial && seems_large
    }

    fn has_grown_since(&self, before: &Self) -> bool {
        if self.is_partial || before.is_partial {
            self.behind > before.behind && self.has_arrivals
        } else {
            self.waiting > before.waiting
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Counted {
    last: BacklogSample,
    grown_at: Option<u64>,
}

/// The last count of each candidate.
#[derive(Debug, Default)]
pub(crate) struct Backlogs(BTreeMap<String, Counted>);

impl Backlogs {
    /// Forgets all sessions but the candidates, which come with their owed bytes. Returns those to count now.
    pub(crate) fn select(&mut self, candidates: &BTreeMap<String, u64>) -> Vec<String> {
        self.0.retain(|client_id, _| candidates.contains_key(client_id));
        let last = |client_id: &str| self.0.get(client_id).copied().unwrap_or_default().last;
        let mut client_ids: Vec<&String> = candidates.keys().collect();
        client_ids.sort_by_cached_key(|client_id| last(client_id).time);
        // Those that are owed most do not queue behind a sleeping fleet. Each message has at least one byte.
        let (likely, others): (Vec<&String>, Vec<&String>) = client_ids
            .into_iter()
            .partition(|client_id| candidates[*client_id] >= LARGE_MESSAGES || last(client_id).is_large());
        likely.into_iter().take(COUNTED_MAX).chain(others.into_iter().take(1)).cloned().collect()
    }

    pub(crate) fn record(&mut self, client_id: String, sample: BacklogSample) {
        let entry = self.0.entry(client_id).or_insert(Counted { last: sample, grown_at: None });
        if sample.has_grown_since(&entry.last) {
            entry.grown_at = Some(sample.time);
        }
        entry.last = sample;
    }

    /// One finding for all sessions, which names the largest backlog.
    pub(crate) fn finding(&self, now: u64) -> Option<Finding> {
        let growing = self.0.iter().filter(|(_, entry)| {
            entry.last.is_large() && entry.grown_at.is_some_and(|time| now < time + GROWTH_AGE_MAX)
        });
        let (client_id, Counted { last, .. }) =
            growing.clone().max_by_key(|(_, entry)| entry.last.waiting)?;
        let bound = if last.is_partial { "at least " } else { "" };
        let age = last.oldest_seconds.map(|seconds| format!("; the oldest has waited {}", duration(seconds)));
        let detail = format!(
            "{client_id} has a growing backlog of {bound}{}{}.{}",
            counted(last.waiting, "message"),
            age.unwrap_or_default(),
            others_sentence(growing.count() - 1)
        );
        let advice = if last.is_connected {
            "It reads more slowly than messages arrive. Speed it up, or spread the work with a shared subscription."
        } else {
            "It is not connected. Start it, or remove its session if it will not return."
        };
        Some(FindingCode::BacklogGrowing.with_advice(client_id, detail, advice))
    }
}

/// The end of a finding that stands for further clients.
pub(crate) fn others_sentence(others: usize) -> String {
    match others {
        0 => String::new(),
        _ => format!(" The same applies to at least {}.", counted(others as u64, "other client")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fleet(waiting: [u64; 2], is_partial: bool) -> Backlogs {
        let mut backlogs = Backlogs::default();
        for (behind, waiting) in (1_000_000..).zip(waiting) {
            let sample =
                BacklogSample { behind, waiting, is_partial, has_arrivals: true, ..BacklogSample::default() };
            (0..3).for_each(|id| backlogs.record(format!("pump-{id}"), sample));
        }
        backlogs
    }

    #[test]
    fn only_a_large_and_growing_number_of_matching_messages_is_a_finding() {
        for waiting in [[3, 4], [20_000, 20_000], [20_000, 19_000]] {
            assert_eq!(fleet(waiting, false).finding(0), None);
        }
        assert_eq!(fleet([3, 4], true).finding(0), None);
        assert!(fleet([2_000, 2_000], true).finding(0).is_some());
        let growing = fleet([19_000, 20_000], false);
        assert!(growing.finding(0).unwrap().detail.ends_with("at least 2 other clients."));
        assert_eq!(growing.finding(GROWTH_AGE_MAX), None);
    }

    #[test]
    fn a_session_that_is_owed_much_is_counted_before_a_sleeping_fleet() {
        let mut candidates: BTreeMap<String, u64> = (0..1_000).map(|id| (id.to_string(), 0)).collect();
        candidates.insert("erp".to_owned(), 1 << 20);
        let selected = Backlogs::default().select(&candidates);
        assert_eq!((selected[0].as_str(), selected.len()), ("erp", 2));
    }
}
