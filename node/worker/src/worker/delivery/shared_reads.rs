//! Reads of the log that sessions with the same wide filters share. A fleet that resumes would else read each partition once
//! for each device, mostly to find nothing.
//!
//! What is kept is a fact about the log, so it never becomes wrong: in this range no record that is left matches these filters.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use holdfast_node_base::message::records;
use holdfast_node_base::offsets::messages_between;
use holdfast_node_base::topic::matches_filter;
use holdfast_node_channel::{ConnectionKey, ReadAnswer};
use holdfast_node_context::awaited::Awaited;
use holdfast_node_tail::Tails;

use crate::worker::connection::connections::Connections;

/// Ranges that are kept; then all are forgotten.
const RANGES_MAX: usize = 4_096;
/// Milliseconds after which nobody waits for a read any more: it may have met a damaged entry that others do not need.
const WAIT_MAX: u64 = 5_000;
/// Filters of a read, and their bytes, above which it is not shared.
const FILTERS_MAX: usize = 8;
const FILTER_BYTES_MAX: usize = 1_024;

/// What sessions must have in common to share a read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ReadKey {
    pub(super) partition: u16,
    pub(super) filters: Arc<[String]>,
    /// Only sessions with a claim may skip a cleaned range.
    pub(super) has_claim: bool,
}

/// The shared reads of one worker.
#[derive(Debug, Default)]
pub(crate) struct SharedReads {
    unmatched: BTreeMap<ReadKey, Unmatched>,
    /// Sessions that wait for the read of another one.
    waiting: BTreeMap<ReadKey, Waiting>,
    /// First offset and key of the open reads, by tag.
    open: BTreeMap<u64, (u64, ReadKey)>,
    /// The last gap of each partition that a read has reported, for all filters.
    gaps: BTreeMap<u16, Range<u64>>,
}

#[derive(Debug)]
struct Unmatched {
    range: Range<u64>,
    /// Whether a match or a gap comes just before the range. Each session that is further back reads for itself.
    follows_match: bool,
    /// Whether the last read has found a match. The next one likely does too, so nobody waits for it.
    is_dense: bool,
}

#[derive(Debug, Default)]
struct Waiting {
    sessions: Vec<ConnectionKey>,
    /// Monotonic, ms.
    until: u64,
}

/// How a session gets on in the log.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Plan {
    /// Nothing below this offset is for it.
    Skip(u64),
    /// Another session reads.
    Wait,
    /// It reads.
    Read(Awaited),
}

impl SharedReads {
    /// Whether a read is open that further sessions may wait for.
    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) fn plan(
        &mut self,
        conns: &mut Connections,
        session: ConnectionKey,
        key: ReadKey,
        from: u64,
    ) -> Plan {
        let known = self.unmatched.get(&key);
        if let Some(known) = known.filter(|known| known.range.contains(&from)) {
            return Plan::Skip(known.range.end);
        }
        let is_large = key.filters.len() > FILTERS_MAX
            || key.filters.iter().map(String::len).sum::<usize>() > FILTER_BYTES_MAX;
        if is_large || known.is_some_and(|known| known.follows_match && from < known.range.start) {
            return Plan::Read(Awaited::Backlog);
        }
        match self.waiting.get_mut(&key) {
            Some(waiting)
                if conns.env.now.monotonic >= waiting.until || known.is_some_and(|known| known.is_dense) =>
            {
                Plan::Read(Awaited::Backlog)
            }
            Some(waiting) => {
                waiting.sessions.push(session);
                Plan::Wait
            }
            None => {
                let awaited = Awaited::SharedRead { number: conns.env.next_request() };
                self.waiting.insert(
                    key.clone(),
                    Waiting { sessions: Vec::new(), until: conns.env.now.monotonic + WAIT_MAX },
                );
                self.open.insert(awaited.tag(), (from, key));
                Plan::Read(awaited)
            }
        }
    }

    /// Notes offsets at which the log has no record.
    pub(super) fn note_gap(&mut self, partition: u16, offsets: Range<u64>) {
        if !offsets.is_empty() {
            self.gaps.insert(partition, offsets);
        }
    }

    /// Where a session at this offset resumes: behind a known gap, if it loses no message there. A recovery leaves such a gap at
    /// the cursor of each absent session, which would else read every partition once.
    pub(super) fn after_gap(&self, partition: u16, next: u64) -> u64 {
        match self.gaps.get(&partition) {
            Some(gap) if gap.contains(&next) && messages_between(partition, next, gap.end) == 0 => gap.end,
            _ => next,
        }
    }

    /// Lets the sessions read for themselves that have waited too long.
    pub(crate) fn release_late(&mut self, conns: &mut Connections) {
        let now = conns.env.now.monotonic;
        for (ReadKey { partition, .. }, waiting) in
            self.waiting.iter_mut().filter(|(_, waiting)| now >= waiting.until)
        {
            for session in std::mem::take(&mut waiting.sessions) {
                let Some(lag) = conns.session(session).and_then(|session| session.outbound.lag(*partition))
                else {
                    continue;
                };
                lag.reading = false;
                conns.schedule_catch_up(session.slot);
            }
        }
    }

    /// Learns from an answer, also if its session has gone, and lets the waiting sessions go on.
    pub(crate) fn answered(&mut self, conns: &mut Connections, tails: &Tails, answer: &ReadAnswer) {
        let Some((from, key)) = self.open.remove(&answer.tag) else { return };
        let found = answer.entries.iter().rev().find(|entry| {
            records(&entry.payload)
                .any(|record| key.filters.iter().any(|filter| matches_filter(filter, record.topic)))
        });
        let gap_end =
            if key.has_claim { answer.truncated } else { answer.truncated.max(answer.cleaned_below) };
        let start = found.map_or(0, |entry| entry.end().get()).max(gap_end).max(from);
        let mut new = Unmatched {
            range: start..answer.through.max(start),
            follows_match: start > from,
            is_dense: found.is_some(),
        };
        if let Some(old) = self
            .unmatched
            .remove(&key)
            .filter(|old| old.range.start <= new.range.end && start <= old.range.end)
        {
            new.follows_match = if old.range.start <= start { old.follows_match } else { new.follows_match };
            new.range = start.min(old.range.start)..new.range.end.max(old.range.end);
        }
        for session in self.waiting.remove(&key).unwrap_or_default().sessions {
            let Some(lag) = conns.session(session).and_then(|session| session.outbound.lag(key.partition))
            else {
                continue;
            };
            lag.reading = false;
            if new.range.contains(&lag.next) {
                lag.next = new.range.end.min(lag.requested_to).min(tails.next(key.partition)).max(lag.next);
            }
            conns.schedule_catch_up(session.slot);
        }
        if self.unmatched.len() >= RANGES_MAX {
            self.unmatched.clear();
        }
        self.unmatched.insert(key, new);
    }
}

#[cfg(test)]
mod tests {
    use holdfast_node_base::offsets::RECOVERY_GAP;

    use super::*;

    #[test]
    fn a_session_resumes_behind_the_gap_of_a_recovery_but_reads_to_learn_of_lost_messages() {
        let mut reads = SharedReads::default();
        reads.note_gap(1, 7..7 + RECOVERY_GAP);
        reads.note_gap(2, 7..20);
        assert_eq!([6, 7].map(|next| reads.after_gap(1, next)), [6, 7 + RECOVERY_GAP]);
        assert_eq!([2, 3].map(|partition| reads.after_gap(partition, 7)), [7, 7]);
    }

    #[test]
    fn one_read_without_a_match_moves_all_sessions_in_its_range_and_none_over_a_gap() {
        let (mut conns, mut reads, mut tails) =
            (Connections::sample(), SharedReads::default(), Tails::new(4, 0));
        tails.start(&[90; 4]);
        let key = ReadKey { partition: 1, filters: ["all/#".to_owned()].into(), has_claim: true };
        let [first, within, before] = [10, 30, 15].map(|from| {
            let session = conns.add_client("device", holdfast_codec::Version::V5, 60);
            conns.start_lag(session.slot, 1, from);
            (session, reads.plan(&mut conns, session, key.clone(), from))
        });
        let (Plan::Read(awaited), Plan::Wait, Plan::Wait) = (first.1, within.1, before.1) else {
            panic!("only the first reads")
        };
        let partition = holdfast_node_base::routing::Partition::new(1);
        let answer = ReadAnswer {
            cleaned_below: 0,
            connection: None,
            tag: awaited.tag(),
            partition,
            entries: Vec::new(),
            through: 100,
            truncated: 20,
            missing: Vec::new(),
        };
        reads.answered(&mut conns, &tails, &answer);
        assert_eq!(
            [within.0, before.0].map(|session| conns.open_session(session).outbound.waiting().lags[0].next),
            [90, 15]
        );
        assert_eq!(
            [20, 15].map(|from| reads.plan(&mut conns, before.0, key.clone(), from)),
            [Plan::Skip(100), Plan::Read(Awaited::Backlog)]
        );
    }

    #[test]
    fn a_read_that_hangs_holds_up_others_only_for_a_while() {
        let (mut conns, mut reads) = (Connections::sample(), SharedReads::default());
        let key = ReadKey { partition: 1, filters: ["#".to_owned()].into(), has_claim: true };
        let session = conns.add_client("a", holdfast_codec::Version::V5, 60);
        conns.start_lag(session.slot, 1, 9);
        assert_eq!([0, 9].map(|from| reads.plan(&mut conns, session, key.clone(), from))[1], Plan::Wait);
        conns.env.now.monotonic += WAIT_MAX;
        reads.release_late(&mut conns);
        assert_eq!(
            (conns.catching_up(), reads.plan(&mut conns, session, key, 9)),
            (1, Plan::Read(Awaited::Backlog))
        );
    }
}
