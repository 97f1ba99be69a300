//! The answering side of a survey: one question has the searches of many filters for the partitions of one node.
//!
//! It needs no ReadIndex. A search names the offsets of its barrier, and a replica that has applied them knows every message
//! below them, whether it still leads or not. Invariant: a search stops before a partition whose replica has not.

use bytes::Bytes;
use holdfast_node_base::fault::Fault;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::{IndexHit, RetainedHit, RetainedScan};
use holdfast_node_state::partition::{Bounds, PartitionState};

use super::large_pages::LARGE_BYTES;
use super::{retained_reads, scan_jobs};
use crate::Hub;
use crate::peers::leader_queries::QueryKind;

/// Bytes of messages after which an answer begins no further search.
const ANSWER_BYTES: usize = 64 << 10;
/// Topics that a search may compare before it pauses, however many share its question.
const SLICE_MIN: usize = 32;
/// Topics of one partition that are compared for a prefetched page.
pub(super) const PREFETCH_LOOKED_MAX: usize = 32;

/// Searches for one node.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct SurveyQuestion {
    #[prost(message, repeated, tag = "1")]
    pub(super) scopes: Vec<Scope>,
    #[prost(message, repeated, tag = "2")]
    pub(super) searches: Vec<Search>,
}

/// The partitions of a search. The searches of one barrier share it.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Scope {
    /// In ascending order.
    #[prost(uint32, repeated, tag = "1")]
    pub(super) partitions: Vec<u32>,
    /// For each of them: only messages below this offset.
    #[prost(uint64, repeated, tag = "2")]
    pub(super) below: Vec<u64>,
}

/// The search for one filter. It stops before the first message that exceeds a limit.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Search {
    /// Topic Filter.
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) filter: Bytes,
    /// Index into [`SurveyQuestion::scopes`].
    #[prost(uint32, tag = "2")]
    pub(super) scope: u32,
    /// `None`: the start of the scope.
    #[prost(message, optional, tag = "3")]
    pub(super) from: Option<Position>,
    /// Messages at most. With 0 it only finds the first one.
    #[prost(uint32, tag = "4")]
    pub(super) hits_max: u32,
    /// Bytes of their records at most.
    #[prost(uint32, tag = "5")]
    pub(super) bytes_max: u32,
    /// As [`RetainedScan::includes_replaced`].
    #[prost(bool, tag = "6")]
    pub(super) includes_replaced: bool,
    /// As [`RetainedScan::is_prefetch`].
    #[prost(bool, tag = "7")]
    pub(super) is_prefetch: bool,
}

/// A [`holdfast_node_channel::RetainedPosition`] between nodes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub(super) struct Position {
    #[prost(uint32, tag = "1")]
    pub(super) partition: u32,
    #[prost(string, tag = "2")]
    pub(super) topic: String,
}

/// What the first searches of a question have found.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct SurveyAnswer {
    /// Number of the searches that were made. The others have to be asked again.
    #[prost(uint32, tag = "1")]
    pub(super) searched: u32,
    /// In the order of the searches. One that has reached its end without a match is left out.
    #[prost(message, repeated, tag = "2")]
    pub(super) results: Vec<SearchResult>,
}

/// What one search has found.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct SearchResult {
    /// Index into [`SurveyQuestion::searches`].
    #[prost(uint32, tag = "1")]
    pub(super) search: u32,
    /// All messages before `next`, in order.
    #[prost(message, repeated, tag = "2")]
    pub(super) hits: Vec<SearchHit>,
    /// The position from which on nothing is known. `None`: the search has reached the end of its scope.
    #[prost(message, optional, tag = "3")]
    pub(super) next: Option<Position>,
    /// Whether it has only used up its share of the turn, so that another question would bring more.
    #[prost(bool, tag = "4")]
    pub(super) is_paused: bool,
}

/// A [`RetainedHit`] between nodes.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct SearchHit {
    #[prost(uint32, tag = "1")]
    pub(super) partition: u32,
    #[prost(uint64, tag = "2")]
    pub(super) offset: u64,
    #[prost(uint64, tag = "3")]
    pub(super) stamp: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) record: Bytes,
}

impl QueryKind for SurveyQuestion {
    const NUMBER: u32 = 82;
    const NEEDS_READ_INDEX: bool = false;
    type Reply = SurveyAnswer;
}

/// A replica that this node may read.
struct Replica<'a> {
    state: &'a PartitionState,
    /// All messages below this offset are applied.
    next_offset: u64,
}

/// Works through one question.
#[derive(Default)]
struct Searcher {
    /// Group time, ms.
    now: u64,
    fault: Option<Fault>,
    /// Compared topics after which no further search begins. None compares more.
    looked_max: usize,
    looked: usize,
    /// The messages of all results, in order.
    found: Vec<IndexHit>,
    /// Of their records.
    bytes: usize,
}

impl Searcher {
    /// The answer still lacks its records. `None`: the question is damaged.
    fn search_all<'a>(
        &mut self,
        question: &SurveyQuestion,
        replica: &impl Fn(u32) -> Option<Replica<'a>>,
    ) -> Option<SurveyAnswer> {
        let mut answer = SurveyAnswer::default();
        let share = (self.looked_max / question.searches.len().max(1)).max(SLICE_MIN).min(self.looked_max);
        for search in &question.searches {
            if self.looked >= self.looked_max || self.bytes >= ANSWER_BYTES {
                break;
            }
            // Only a `+` makes a search compare many topics in vain, and a prefetch has its own limit.
            let may_scan = !search.is_prefetch && search.filter.contains(&b'+');
            let slice = if may_scan { share } else { self.looked_max };
            let result = self.search(search, question.scopes.get(search.scope as usize)?, slice, replica)?;
            if result.next.is_some() || !result.hits.is_empty() {
                answer.results.push(SearchResult { search: answer.searched, ..result });
            }
            answer.searched += 1;
        }
        Some(answer)
    }

    /// Pauses after `slice` compared topics.
    fn search<'a>(
        &mut self,
        search: &Search,
        scope: &Scope,
        slice: usize,
        replica: &impl Fn(u32) -> Option<Replica<'a>>,
    ) -> Option<SearchResult> {
        let filter = std::str::from_utf8(&search.filter).ok()?;
        let start = search.from.clone().unwrap_or_default();
        let follows_replaced = search.includes_replaced && !Fault::ScanOmitsReplaced.is_in(self.fault);
        let hits_max = (search.hits_max as usize).min(RetainedScan::HITS_MAX);
        let mut bytes_left = (search.bytes_max as usize).min(RetainedScan::BYTES_MAX);
        let pause_at = self.looked + slice;
        let mut hits = Vec::new();
        let ends = scope.partitions.iter().copied().zip(scope.below.iter().copied());
        for (number, below) in ends.filter(|(number, _)| *number >= start.partition) {
            let from = if number == start.partition { &*start.topic } else { "" };
            let stop = |hits, topic: &str, is_paused| {
                let next = Some(Position { partition: number, topic: topic.to_owned() });
                Some(SearchResult { search: 0, hits, next, is_paused })
            };
            let Some(Replica { state, .. }) = replica(number).filter(|one| one.next_offset >= below) else {
                return stop(hits, from, false);
            };
            if self.looked >= pause_at {
                return stop(hits, from, true);
            }
            let bounds = Bounds {
                // One more, so that the search stops only if there is more.
                hits_max: hits_max - hits.len() + 1,
                looked_max: if search.is_prefetch { PREFETCH_LOOKED_MAX } else { pause_at - self.looked },
                below: if follows_replaced { u64::MAX } else { below },
                now: self.now,
            };
            let scanned = state.scan(filter, from, bounds);
            self.looked += scanned.looked;
            let partition = Partition::new(u16::try_from(number).ok()?);
            for hit in scanned.hits {
                let Some(version) = state.version_below(hit.retained, below) else { continue };
                let bytes = version.bytes as usize;
                if hits.len() == hits_max || bytes > bytes_left.min(LARGE_BYTES) {
                    return stop(hits, hit.topic, false);
                }
                bytes_left -= bytes;
                self.bytes += bytes;
                self.found.push(retained_reads::locate(partition, &hit, version.offset, self.fault));
                hits.push(SearchHit { partition: number, offset: version.offset, ..SearchHit::default() });
            }
            if let Some(topic) = scanned.next {
                return stop(hits, &topic, !search.is_prefetch);
            }
        }
        Some(SearchResult { hits, ..SearchResult::default() })
    }
}

impl SurveyAnswer {
    /// Fills in the records, which are in the order of the hits. One that was replaced and has left the log is missing.
    fn with_records(mut self, records: Vec<RetainedHit>) -> Self {
        let mut records = records.into_iter().peekable();
        for result in &mut self.results {
            result.hits.retain_mut(|hit| {
                let is_same = |read: &RetainedHit| {
                    u32::from(read.partition.get()) == hit.partition && read.offset == hit.offset
                };
                let Some(read) = records.next_if(is_same) else { return false };
                hit.stamp = read.stamp;
                hit.record = read.record;
                true
            });
        }
        self
    }
}

/// Answers a question now or in a later turn. `then` gets `None` if the question has to be repeated.
pub(crate) fn answer(
    hub: &mut Hub,
    question: SurveyQuestion,
    then: impl FnOnce(&mut Hub, Option<SurveyAnswer>) + Send + 'static,
) {
    let job = move |hub: &mut Hub| {
        let groups = &hub.groups;
        let replica = |number| {
            let partition = groups.route.numbered(number)?;
            let is_readable = groups.is_local(partition.group()) || groups.leads(partition.group());
            is_readable.then(|| Replica {
                state: &groups.machines.partitions[partition.index()],
                next_offset: groups.machines.next_offsets[partition.index()],
            })
        };
        let mut searcher = Searcher {
            now: hub.clock.now().group,
            fault: groups.fault,
            looked_max: groups.leaders.shared().read_thresholds().survey_topics,
            ..Searcher::default()
        };
        let answer = searcher.search_all(&question, &replica);
        if Fault::SurveyLosesMessage.is_in(searcher.fault) {
            searcher.found.pop();
        }
        retained_reads::read(hub, searcher.found, move |hub, records| {
            then(hub, answer.zip(records).map(|(answer, records)| answer.with_records(records)));
        });
        searcher.looked
    };
    scan_jobs::run_in_turn(hub, |hub| &mut hub.retained_scans.questions, Box::new(job));
}

#[cfg(test)]
pub(super) mod tests {
    use holdfast_node_base::message::Record;
    use holdfast_node_state::changes::Changes;

    use super::*;

    /// The replicas of a node.
    #[derive(Default)]
    pub(in crate::delivery) struct Replicas {
        pub(in crate::delivery) states: [PartitionState; 6],
        pub(in crate::delivery) next_offsets: [u64; 6],
    }

    impl Replicas {
        pub(in crate::delivery) fn retain(&mut self, partition: usize, topic: &str, payload: &[u8]) {
            let record = Record { retain: true, ..Record::sample(topic, payload) };
            let mut entry = vec![record.entry_flags().get()];
            record.encode(&mut entry);
            self.states[partition].apply(self.next_offsets[partition], 0, &entry, &mut Changes::default());
            self.next_offsets[partition] += 1;
        }

        /// Also returns the number of compared topics.
        pub(in crate::delivery) fn answer(
            &self,
            question: &SurveyQuestion,
            looked_max: usize,
        ) -> (SurveyAnswer, usize) {
            let replica = |number: u32| {
                let state = self.states.get(number as usize)?;
                Some(Replica { state, next_offset: self.next_offsets[number as usize] })
            };
            let mut searcher = Searcher { looked_max, ..Searcher::default() };
            let answer = searcher.search_all(question, &replica).expect("a sound question");
            let records = searcher.found.into_iter().map(|found| found.hit).collect();
            (answer.with_records(records), searcher.looked)
        }
    }

    /// A question for the partitions 0 and 1.
    fn question(filters: &[&str], below: [u64; 2]) -> SurveyQuestion {
        let search = |filter: &&str| Search {
            filter: filter.to_string().into(),
            hits_max: 16,
            bytes_max: 4_096,
            includes_replaced: true,
            ..Search::default()
        };
        let scope = Scope { partitions: vec![0, 1], below: below.to_vec() };
        SurveyQuestion { scopes: vec![scope], searches: filters.iter().map(search).collect() }
    }

    fn offsets(result: &SearchResult) -> Vec<(u32, u64)> {
        result.hits.iter().map(|hit| (hit.partition, hit.offset)).collect()
    }

    #[test]
    fn a_deposed_leader_answers_only_for_the_offsets_that_it_has_applied() {
        let mut deposed = Replicas::default();
        deposed.retain(0, "a/0", b"old");
        deposed.retain(1, "a/1", b"old");
        // Its successor in partition 1 has stored one more message before the barrier.
        let (answer, _) = deposed.answer(&question(&["a/#", "b/#"], [1, 2]), 100);
        assert_eq!(answer.results.iter().map(offsets).collect::<Vec<_>>(), [vec![(0, 0)], vec![]]);
        for result in answer.results {
            assert_eq!(result.next, Some(Position { partition: 1, topic: String::new() }));
            assert!(!result.is_paused);
        }
    }

    #[test]
    fn a_search_finds_what_a_topic_had_at_the_barrier() {
        let mut replicas = Replicas::default();
        for topic in ["a/replaced", "a/replaced", "a/new"] {
            replicas.retain(1, topic, b"x");
        }
        let (answer, _) = replicas.answer(&question(&["b/#", "a/#"], [0, 1]), 100);
        let [result] = &answer.results[..] else { panic!("{answer:?}") };
        assert_eq!((answer.searched, result.search, offsets(result)), (2, 1, vec![(1, 0)]));
        assert_eq!(result.next, None);
    }

    #[test]
    fn the_work_for_a_question_is_bounded() {
        let mut replicas = Replicas::default();
        (0..1_000).for_each(|number| replicas.retain(0, &format!("{number}/state"), b"x"));
        for (searches, searched) in [(1, 1), (2, 2), (50, 4)] {
            let (answer, looked) = replicas.answer(&question(&vec!["+/set"; searches], [1_000, 0]), 128);
            assert_eq!((answer.searched, answer.results[0].is_paused, looked), (searched, true, 128));
        }
    }

    #[test]
    fn a_question_that_names_no_scope_is_not_answered() {
        let question = SurveyQuestion { scopes: Vec::new(), ..question(&["#"], [0, 0]) };
        let mut searcher = Searcher { looked_max: 1, ..Searcher::default() };
        assert_eq!(searcher.search_all(&question, &|_| None), None);
    }
}
