//! Surveys: a page of retained messages from all partitions at once, for a filter with a wildcard.
//!
//! A survey has one search for each node that it needs. The searches of all surveys wait in a queue for each node, and leave it in
//! one question at a time. Invariant: a page ends at the first position that one of its searches has not passed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_log::NodeId;
use holdfast_node_base::message::Record;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::{RetainedHit, RetainedPage, RetainedPosition, RetainedScan};
use prost::Message;

use super::retained_searches::{
    Position, Scope, Search, SearchHit, SearchResult, SurveyAnswer, SurveyQuestion,
};
use super::shared_pages::PageKey;

/// Bytes of messages in a prefetched page. A session has up to 64 of them.
pub(super) const PREFETCH_BYTES: usize = RetainedScan::BYTES_MAX / 64;
/// A search gets its share of the page, but at least this many messages and the bytes of a prefetched page.
const SEARCH_HITS_MIN: usize = 16;
/// Bytes after which a question takes no further search. It then still counts as a small query.
const QUESTION_BYTES: usize = 12 << 10;
/// Time that a question counts for its node, and the sum of these times up to which first pages are asked for at once. Beyond it
/// they wait, so that clients that arrive one by one share a question.
const QUESTION_INTERVAL: Duration = Duration::from_millis(10);
const BURST: Duration = Duration::from_millis(100);
/// Time after which a survey continues no paused search. A session must get pages, or it gives up waiting for them.
const CONTINUED_MAX: Duration = Duration::from_secs(1);
/// Time for which a filter is remembered as slow, at most.
const SLOW_FOR: Duration = Duration::from_secs(60);
/// Time without an answer after which a question is given up if one of its partitions has another leader.
const OVERDUE: Duration = Duration::from_millis(250);

/// The open surveys of one boot. Times are monotonic.
#[derive(Debug, Default)]
pub(crate) struct Surveys {
    open: BTreeMap<u64, Survey>,
    /// The last number of a survey or question.
    last_number: u64,
    queues: BTreeMap<NodeId, NodeQueue>,
    /// That of the last survey of this turn.
    plan: Option<Plan>,
    ended: Vec<EndedSurvey>,
    slow: SlowFilters,
}

/// The filters whose searches have outlasted [`CONTINUED_MAX`]. They are forgotten together.
#[derive(Debug, Default)]
struct SlowFilters {
    filters: BTreeSet<String>,
    until: Duration,
}

#[derive(Debug)]
struct Survey {
    scan: RetainedScan,
    key: Option<PageKey>,
    started_at: Duration,
    /// Number of its searches that have not ended.
    searches: usize,
    hits: Vec<RetainedHit>,
    /// The first position at which a search has stopped.
    stop: Option<Position>,
}

/// A survey that needs no more answers.
#[derive(Debug)]
pub(super) struct EndedSurvey {
    pub(super) scan: RetainedScan,
    /// Under this key other scans may wait for the same page.
    pub(super) key: Option<PageKey>,
    /// `None`: the scan has to begin anew.
    pub(super) page: Option<RetainedPage>,
}

/// The nodes that are asked for the partitions from `first` on.
#[derive(Debug)]
struct Plan {
    first: u16,
    below: Vec<u64>,
    scopes: Vec<(NodeId, Arc<Scope>)>,
    /// The first partition that has no leader. The plan ends before it.
    leaderless: Option<u16>,
}

#[derive(Debug, Default)]
struct NodeQueue {
    waiting: VecDeque<QueuedSearch>,
    asked: Option<OpenQuestion>,
    /// Time at which the questions so far would have left at the pace of [`QUESTION_INTERVAL`].
    paced_until: Duration,
    /// Whether the next question ignores the pace, because it continues earlier work.
    is_urgent: bool,
}

#[derive(Debug)]
struct QueuedSearch {
    survey: u64,
    scope: Arc<Scope>,
    search: Search,
}

#[derive(Debug)]
struct OpenQuestion {
    number: u64,
    asked_at: Duration,
    searches: Vec<QueuedSearch>,
}

/// A question that has to be sent.
#[derive(Debug)]
pub(super) struct DueQuestion {
    pub(super) node: NodeId,
    /// See [`Surveys::answered`].
    pub(super) number: u64,
    /// One of its partitions.
    pub(super) partition: Partition,
    pub(super) question: SurveyQuestion,
}

impl Plan {
    fn new(first: u16, below: &[u64], source: impl Fn(Partition, &[u64]) -> Option<NodeId>) -> Self {
        let mut scopes: BTreeMap<NodeId, Scope> = BTreeMap::new();
        let mut leaderless = None;
        for (number, end) in (0..).zip(below).skip(first.into()) {
            let Some(node) = source(Partition::new(number), below) else {
                leaderless = Some(number);
                break;
            };
            let scope = scopes.entry(node).or_default();
            scope.partitions.push(number.into());
            scope.below.push(*end);
        }
        let scopes = scopes.into_iter().map(|(node, scope)| (node, Arc::new(scope))).collect();
        Self { first, below: below.to_vec(), scopes, leaderless }
    }
}

impl SlowFilters {
    fn contains(&mut self, filter: &str, now: Duration) -> bool {
        if now >= self.until {
            self.filters.clear();
        }
        self.filters.contains(filter)
    }

    fn insert(&mut self, filter: &str, now: Duration) {
        if self.contains(filter, now) {
            return;
        }
        if self.filters.is_empty() {
            self.until = now + SLOW_FOR;
        }
        self.filters.insert(filter.to_owned());
    }
}

impl NodeQueue {
    fn due_at(&self) -> Option<Duration> {
        let due = if self.is_urgent { Duration::ZERO } else { self.paced_until.saturating_sub(BURST) };
        (self.asked.is_none() && !self.waiting.is_empty()).then_some(due)
    }

    /// Takes the first searches. Few belong to surveys that were given up, so those are not sorted out.
    fn take_question(&mut self) -> (SurveyQuestion, Vec<QueuedSearch>) {
        let mut question = SurveyQuestion::default();
        let mut searches: Vec<QueuedSearch> = Vec::new();
        let mut bytes = 0;
        while bytes < QUESTION_BYTES
            && let Some(next) = self.waiting.pop_front()
        {
            if searches.last().is_none_or(|last| !Arc::ptr_eq(&last.scope, &next.scope)) {
                bytes += next.scope.encoded_len();
                question.scopes.push(Scope::clone(&next.scope));
            }
            bytes += next.search.encoded_len();
            question.searches.push(Search { scope: question.scopes.len() as u32 - 1, ..next.search.clone() });
            searches.push(next);
        }
        self.is_urgent = !self.waiting.is_empty();
        (question, searches)
    }
}

impl Survey {
    fn is_out_of_time(&self, now: Duration) -> bool {
        now >= self.started_at + CONTINUED_MAX
    }

    /// Adds what a search has found. Returns whether the search goes on.
    fn add(&mut self, search: &mut Search, result: SearchResult, now: Duration) -> bool {
        for SearchHit { partition, offset, stamp, record } in result.hits {
            search.hits_max = search.hits_max.saturating_sub(1);
            search.bytes_max = search.bytes_max.saturating_sub(record.len() as u32);
            // A slice would keep the whole answer in memory while a slow client has the page.
            let record = Bytes::copy_from_slice(&record);
            self.hits.push(RetainedHit {
                partition: Partition::new(partition as u16),
                offset,
                stamp,
                record,
            });
        }
        let Some(next) = result.next.filter(|next| self.stop.as_ref().is_none_or(|stop| next < stop)) else {
            return false;
        };
        let goes_on = result.is_paused && !self.is_out_of_time(now);
        if goes_on {
            search.from = Some(next);
        } else {
            self.stop = Some(next);
        }
        goes_on
    }

    /// Makes the page from the messages before the stop, as far as they fit.
    fn end(self) -> EndedSurvey {
        let Self { scan, key, mut hits, stop, .. } = self;
        let mut next = stop.map(|at| RetainedPosition { partition: at.partition as u16, topic: at.topic });
        // One search has all messages of a partition, and has found them in order.
        hits.retain(|hit| next.as_ref().is_none_or(|next| hit.partition.get() <= next.partition));
        hits.sort_by_key(|hit| hit.partition);
        let bytes_max = if scan.is_prefetch { scan.bytes_max.min(PREFETCH_BYTES) } else { scan.bytes_max };
        let mut bytes = 0;
        let fits = |hit: &&RetainedHit| {
            bytes += hit.record.len();
            bytes <= bytes_max
        };
        let count = hits.iter().take(scan.hits_max).take_while(fits).count().max(1);
        if let Some(hit) = hits.get(count) {
            // From the start of a partition, the next page is a survey again.
            let is_first = hits[count - 1].partition != hit.partition;
            let topic =
                if is_first { "" } else { Record::decode(&hit.record).expect("it was checked").0.topic };
            next = Some(RetainedPosition { partition: hit.partition.get(), topic: topic.to_owned() });
            hits.truncate(count);
        }
        let page =
            RetainedPage { connection: scan.from.connection, tag: scan.from.tag, hits, next, charge: None };
        EndedSurvey { scan, key, page: Some(page) }
    }
}

impl SurveyAnswer {
    /// Whether it can be the answer to these searches.
    fn fits(&self, searches: &[QueuedSearch]) -> bool {
        let Some(searched) = searches.get(..self.searched as usize) else { return false };
        let is_sound = |result: &SearchResult| {
            searched.get(result.search as usize).is_some_and(|asked| {
                let was_asked = |partition| asked.scope.partitions.binary_search(partition).is_ok();
                result
                    .hits
                    .iter()
                    .all(|hit| was_asked(&hit.partition) && Record::decode(&hit.record).is_some())
                    && result.next.as_ref().is_none_or(|next| was_asked(&next.partition))
            })
        };
        !searched.is_empty()
            && self.results.is_sorted_by(|one, next| one.search < next.search)
            && self.results.iter().all(is_sound)
    }
}

impl Surveys {
    /// Begins a survey at the start of the partition `scan.after`. `source` names the node to ask for a partition,
    /// given the offsets of the scan.
    /// No search brings more than `hits_max` messages.
    pub(super) fn start(
        &mut self,
        scan: RetainedScan,
        key: Option<PageKey>,
        hits_max: usize,
        now: Duration,
        source: impl Fn(Partition, &[u64]) -> Option<NodeId>,
    ) {
        let first = scan.after.partition;
        self.plan.take_if(|plan| plan.first != first || plan.below != scan.below);
        let plan = self.plan.get_or_insert_with(|| Plan::new(first, &scan.below, source));
        self.last_number += 1;
        let filter = Bytes::from(scan.filter.clone());
        let partitions = scan.below.len() - usize::from(first);
        let page_bytes = if scan.is_prefetch { 0 } else { scan.bytes_max.min(RetainedScan::BYTES_MAX) };
        // Without the values of the barrier, a message has to be newer than all that the session has got. Only a leader's
        // ReadIndex ensures that, so the survey just finds the first match.
        let hits_max = if scan.includes_replaced { hits_max.min(scan.hits_max) } else { 0 };
        for (node, scope) in &plan.scopes {
            let share = |page: usize| page * scope.partitions.len() / partitions;
            let search = Search {
                filter: filter.clone(),
                hits_max: share(hits_max).max(SEARCH_HITS_MIN).min(hits_max) as u32,
                bytes_max: share(page_bytes).max(PREFETCH_BYTES) as u32,
                includes_replaced: scan.includes_replaced,
                is_prefetch: scan.is_prefetch,
                ..Search::default()
            };
            let queue = self.queues.entry(*node).or_default();
            queue.waiting.push_back(QueuedSearch {
                survey: self.last_number,
                scope: Arc::clone(scope),
                search,
            });
        }
        let stop = plan.leaderless.map(|number| Position { partition: number.into(), topic: String::new() });
        let survey =
            Survey { scan, key, started_at: now, searches: plan.scopes.len(), hits: Vec::new(), stop };
        if survey.searches == 0 {
            self.ended.push(survey.end());
        } else {
            self.open.insert(self.last_number, survey);
        }
    }

    /// Whether a recent survey for this filter has run out of time. A further one would again discard what lies behind its stop.
    pub(super) fn is_slow(&mut self, filter: &str, now: Duration) -> bool {
        self.slow.contains(filter, now)
    }

    /// Lets the waiting searches leave without regard to the pace.
    pub(super) fn hurry(&mut self) {
        self.queues.values_mut().for_each(|queue| queue.is_urgent = !queue.waiting.is_empty());
    }

    /// Whether no survey needs anything.
    pub(super) fn is_idle(&self) -> bool {
        self.ended.is_empty()
            && self.queues.values().all(|queue| queue.asked.is_none() && queue.waiting.is_empty())
    }

    /// The time at which there is a question to send, or an ended survey to take.
    pub(crate) fn due_at(&self) -> Option<Duration> {
        let ended = (!self.ended.is_empty()).then_some(Duration::ZERO);
        self.queues.values().filter_map(NodeQueue::due_at).chain(ended).min()
    }

    /// Takes the next question for each node that has answered the last one.
    pub(super) fn take_due(&mut self, now: Duration) -> Vec<DueQuestion> {
        self.plan = None;
        let mut due = Vec::new();
        for (node, queue) in &mut self.queues {
            if queue.due_at().is_none_or(|at| now < at) {
                continue;
            }
            let (question, searches) = queue.take_question();
            let Some(scope) = question.scopes.first() else { continue };
            let partition = Partition::new(scope.partitions[0] as u16);
            queue.paced_until = queue.paced_until.clamp(now, now + BURST) + QUESTION_INTERVAL;
            self.last_number += 1;
            queue.asked = Some(OpenQuestion { number: self.last_number, asked_at: now, searches });
            due.push(DueQuestion { node: *node, number: self.last_number, partition, question });
        }
        due
    }

    /// Notes the answer to the question with this number. `None`: none will come.
    pub(super) fn answered(
        &mut self,
        node: NodeId,
        number: u64,
        answer: Option<SurveyAnswer>,
        now: Duration,
    ) {
        let Some(queue) = self.queues.get_mut(&node) else { return };
        let Some(asked) = queue.asked.take_if(|asked| asked.number == number) else { return };
        let mut searches = asked.searches;
        let Some(answer) = answer.filter(|answer| answer.fits(&searches)) else {
            return self.restart(searches);
        };
        for unsearched in searches.drain(answer.searched as usize..).rev() {
            queue.waiting.push_front(unsearched);
            queue.is_urgent = true;
        }
        let mut results = answer.results.into_iter().peekable();
        for (index, mut queued) in (0..).zip(searches) {
            let result = results.next_if(|result| result.search == index);
            let Some(survey) = self.open.get_mut(&queued.survey) else { continue };
            if result.as_ref().is_some_and(|result| result.is_paused) && survey.is_out_of_time(now) {
                self.slow.insert(&survey.scan.filter, now);
            }
            if result.is_some_and(|result| survey.add(&mut queued.search, result, now)) {
                // At the back, so that a long search delays no short one.
                queue.waiting.push_back(queued);
                queue.is_urgent = true;
                continue;
            }
            survey.searches -= 1;
            if survey.searches == 0 {
                self.ended.extend(self.open.remove(&queued.survey).map(Survey::end));
            }
        }
    }

    /// Gives up the surveys that wait for a silent node which is no longer the one to ask for all its partitions.
    pub(super) fn give_up_overdue(&mut self, now: Duration, may_ask: impl Fn(NodeId, Partition) -> bool) {
        let mut searches = Vec::new();
        for (node, queue) in &mut self.queues {
            let has_moved = |queued: &QueuedSearch| {
                queued.scope.partitions.iter().any(|number| !may_ask(*node, Partition::new(*number as u16)))
            };
            let is_lost = |asked: &mut OpenQuestion| {
                let mut scopes = asked.searches.chunk_by(|one, next| Arc::ptr_eq(&one.scope, &next.scope));
                now >= asked.asked_at + OVERDUE && scopes.any(|same| has_moved(&same[0]))
            };
            if let Some(asked) = queue.asked.take_if(is_lost) {
                searches.extend(asked.searches.into_iter().chain(queue.waiting.drain(..)));
            }
        }
        self.restart(searches);
    }

    fn restart(&mut self, searches: Vec<QueuedSearch>) {
        let surveys = searches.iter().filter_map(|queued| self.open.remove(&queued.survey));
        self.ended.extend(surveys.map(|Survey { scan, key, .. }| EndedSurvey { scan, key, page: None }));
    }

    pub(super) fn take_ended(&mut self) -> Vec<EndedSurvey> {
        std::mem::take(&mut self.ended)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_node_channel::{ConnectionKey, ReplyTo};

    use super::super::retained_searches::tests::Replicas;
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const START: Duration = Duration::ZERO;

    /// Three nodes lead the partitions in turn.
    fn leader(partition: Partition, _: &[u64]) -> Option<NodeId> {
        (partition.get() < 6).then(|| NodeId::new(1 + u64::from(partition.get() % 3)))
    }

    fn scan(filter: &str, replicas: &Replicas) -> RetainedScan {
        RetainedScan {
            from: ReplyTo { worker: 0, connection: ConnectionKey { slot: 0, generation: 1 }, tag: 0 },
            filter: filter.to_owned(),
            below: replicas.next_offsets.to_vec(),
            after: RetainedPosition::default(),
            hits_max: 64,
            includes_replaced: true,
            is_prefetch: false,
            bytes_max: 1 << 20,
        }
    }

    /// Answers the questions that are due. Returns their number.
    fn exchange(surveys: &mut Surveys, replicas: &Replicas, looked_max: usize, now: Duration) -> usize {
        let due = surveys.take_due(now);
        for one in &due {
            assert!(one.question.encoded_len() < 16 << 10);
            surveys.answered(one.node, one.number, Some(replicas.answer(&one.question, looked_max).0), now);
        }
        due.len()
    }

    fn page(scan: RetainedScan, replicas: &Replicas, looked_max: usize) -> RetainedPage {
        let mut surveys = Surveys::default();
        surveys.start(scan, None, usize::MAX, START, leader);
        while exchange(&mut surveys, replicas, looked_max, START) > 0 {}
        surveys.take_ended().pop().and_then(|ended| ended.page).expect("a page")
    }

    fn topics(page: &RetainedPage) -> Vec<(u16, String)> {
        let topic = |hit: &RetainedHit| Record::decode(&hit.record).expect("a record").0.topic.to_owned();
        page.hits.iter().map(|hit| (hit.partition.get(), topic(hit))).collect()
    }

    #[test]
    fn a_page_has_exactly_the_matches_before_its_end_whatever_the_limits() {
        let mut replicas = Replicas::default();
        let mut all = Vec::new();
        for number in 0..600_usize {
            let partition = number * number / 7 % 6;
            let topic = format!("{}/{}", number / 10, number % 10);
            replicas.retain(partition, &topic, &vec![0; if number % 97 == 96 { 40_000 } else { 1 + number }]);
            all.push((partition as u16, topic));
        }
        all.sort();
        for filter in ["#", "+/3", "+/6", "7/#", "9/+", "none/#", "+/none"] {
            for limits in 0..48_usize {
                let first = [0, 3][limits % 2];
                let hits_max = [1, 16, 1_024][limits / 2 % 3];
                let scan = RetainedScan {
                    after: RetainedPosition { partition: first, topic: String::new() },
                    hits_max,
                    is_prefetch: limits / 6 % 2 == 1,
                    includes_replaced: limits / 12 % 2 == 1,
                    ..scan(filter, &replicas)
                };
                let page = page(scan, &replicas, [3, 2_048][limits / 24]);
                let end = page.next.clone().map_or((6, String::new()), |next| (next.partition, next.topic));
                let is_wanted = |one: &&(u16, String)| {
                    one.0 >= first && **one < end && holdfast_node_base::topic::matches_filter(filter, &one.1)
                };
                let wanted: Vec<_> = all.iter().filter(is_wanted).cloned().collect();
                assert_eq!(topics(&page), wanted, "{filter} {limits}");
                assert!(wanted.len() <= hits_max && end > (first, String::new()), "{filter} {limits}");
            }
        }
    }

    #[test]
    fn a_session_that_may_have_newer_values_learns_only_where_the_first_match_is() {
        let mut replicas = Replicas::default();
        replicas.retain(4, "a/1", b"x");
        let page = page(RetainedScan { includes_replaced: false, ..scan("a/#", &replicas) }, &replicas, 100);
        assert!(page.hits.is_empty());
        assert_eq!(page.next, Some(RetainedPosition { partition: 4, topic: "a/1".to_owned() }));
    }

    #[test]
    fn the_filters_of_a_turn_share_one_question_for_each_node_as_far_as_they_fit() {
        let mut replicas = Replicas::default();
        (0..600)
            .for_each(|number| replicas.retain(number % 6, &format!("device/{}/{number}", number / 3), b"x"));
        for (filters, questions) in [(1, 3), (200, 3), (2_000, 12)] {
            let mut surveys = Surveys::default();
            for number in 0..filters {
                surveys.start(
                    scan(&format!("device/{number}/#"), &replicas),
                    None,
                    usize::MAX,
                    START,
                    leader,
                );
            }
            let rounds = std::iter::repeat_with(|| exchange(&mut surveys, &replicas, 2_048, START));
            assert_eq!(rounds.take_while(|count| *count > 0).sum::<usize>(), questions);
            let pages: Vec<_> = surveys.take_ended().into_iter().filter_map(|ended| ended.page).collect();
            assert_eq!(pages.iter().filter(|page| page.next.is_none()).count(), filters);
            assert_eq!(pages.iter().map(|page| page.hits.len()).sum::<usize>(), 3 * filters.min(200));
        }
    }

    #[test]
    fn scanning_filters_delay_a_cheap_one_by_few_questions_and_leave_the_surveys_after_a_second() {
        let mut replicas = Replicas::default();
        (0..18_000).for_each(|number| replicas.retain(number % 6, &format!("d{number}/state"), b"x"));
        replicas.retain(4, "light/1/x", b"x");
        let mut surveys = Surveys::default();
        let scanning: Vec<_> = (0..1_000).map(|number| format!("+/{number}/set")).collect();
        for filter in scanning.iter().map(String::as_str).chain(["light/1/#", "light/+/x"]) {
            surveys.start(scan(filter, &replicas), None, usize::MAX, START, leader);
        }
        // Each of three nodes takes 64 searches from a question.
        let ask_all_once = |surveys: &mut Surveys, now| {
            let questions: usize = (0..16).map(|_| exchange(surveys, &replicas, 2_048, now)).sum();
            assert_eq!(questions, 3 * 16);
            Vec::from_iter(surveys.take_ended().into_iter().filter_map(|ended| ended.page))
        };
        let cheap = ask_all_once(&mut surveys, START);
        assert_eq!(Vec::from_iter(cheap.iter().map(topics)), vec![vec![(4, "light/1/x".to_owned())]; 2]);
        assert!(!surveys.is_slow(&scanning[0], START));

        assert_eq!(ask_all_once(&mut surveys, CONTINUED_MAX).len(), scanning.len());
        assert!(scanning.iter().all(|filter| surveys.is_slow(filter, CONTINUED_MAX)));
        assert!(!surveys.is_slow("light/+/x", CONTINUED_MAX));
        assert!(!surveys.is_slow(&scanning[0], CONTINUED_MAX + SLOW_FOR));
    }

    #[test]
    fn a_lone_client_waits_for_nothing_and_clients_in_many_turns_share_questions() {
        let replicas = Replicas::default();
        let mut surveys = Surveys::default();
        let mut questions = Vec::new();
        for client in 0..1_000 {
            surveys.start(scan("a/#", &replicas), None, usize::MAX, client * MS, leader);
            questions.push(exchange(&mut surveys, &replicas, 2_048, client * MS));
        }
        assert_eq!(questions[..10], [3; 10]);
        assert!(questions.iter().sum::<usize>() <= 3 * 111);
        let ended = surveys.take_ended().len();
        let last = surveys.due_at().expect("some wait");
        assert!(last <= 1_000 * MS + QUESTION_INTERVAL);
        exchange(&mut surveys, &replicas, 2_048, last);
        assert_eq!(ended + surveys.take_ended().len(), 1_000);
        assert!(surveys.is_idle());
    }

    #[test]
    fn a_survey_begins_anew_after_a_missing_or_damaged_answer_and_a_change_of_leader() {
        let replicas = Replicas::default();
        let empty = SurveyAnswer { searched: 1, results: Vec::new() };
        let failures: [fn(&mut Surveys, &DueQuestion); 3] = [
            |surveys, due| surveys.answered(due.node, due.number, None, START),
            |surveys, due| surveys.answered(due.node, due.number, Some(SurveyAnswer::default()), START),
            |surveys, due| surveys.give_up_overdue(OVERDUE, |node, _| node != due.node),
        ];
        for fail in failures {
            let mut surveys = Surveys::default();
            surveys.start(scan("a/#", &replicas), None, usize::MAX, START, leader);
            let due = surveys.take_due(START);
            surveys.give_up_overdue(OVERDUE, |_, _| true);
            assert!(surveys.take_ended().is_empty());
            fail(&mut surveys, &due[0]);
            due.iter().for_each(|late| surveys.answered(late.node, late.number, Some(empty.clone()), START));
            assert!(matches!(surveys.take_ended()[..], [EndedSurvey { page: None, .. }]));
            assert!(surveys.is_idle());
        }
    }

    #[test]
    fn a_page_ends_before_a_partition_without_a_leader() {
        let replicas = Replicas::default();
        for leaderless in [0, 4] {
            let mut surveys = Surveys::default();
            let source = |partition: Partition, below: &[u64]| {
                leader(partition, below).filter(|_| partition.get() != leaderless)
            };
            surveys.start(scan("a/#", &replicas), None, usize::MAX, START, source);
            exchange(&mut surveys, &replicas, 100, START);
            let next = surveys.take_ended().pop().and_then(|ended| ended.page?.next);
            assert_eq!(next, Some(RetainedPosition { partition: leaderless, topic: String::new() }));
        }
    }
}
