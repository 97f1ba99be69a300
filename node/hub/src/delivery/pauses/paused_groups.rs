//! Each node's side of a pause: the groups whose leaders are about to move, and what its workers know of them.
//!
//! Workers get the paused partitions in numbered notices. A worker confirms a notice behind all that it has sent before, and after
//! all events before it. So a confirmed notice shows that no earlier message is left between hub and workers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_log::{GroupId, NodeId};
use holdfast_node_base::routing::{Partition, Routing};
use holdfast_node_channel::Qos0Pause;

/// Time after which QoS 0 continues without a successor. A takeover waits twice as long for the publishes of the old owner.
const PAUSE_MAX: Duration = Duration::from_millis(1_500);

/// The pauses of one node. Times are monotonic.
#[derive(Debug, Default)]
pub(crate) struct PausedGroups {
    pauses: BTreeMap<GroupId, Pause>,
    /// The highest term in which a leader of each group has ended a pause. That may come before a late request.
    resumed: BTreeMap<GroupId, u64>,
    /// The last request of each node, until it is answered.
    unanswered: BTreeMap<NodeId, Unanswered>,
    notices: Notices,
}

#[derive(Debug)]
struct Pause {
    /// Term of the leader that has asked for it.
    term: u64,
    until: Duration,
    /// Whether the leader has asked again, so that all its QoS 0 has reached the dispatchers.
    is_repeated: bool,
    filters: DispatcherFilters,
}

/// How far the hub of a session group's successor has the filters of its new dispatchers.
#[derive(Clone, Copy, Debug)]
enum DispatcherFilters {
    Unasked,
    /// They come before the confirmations of this notice.
    BeforeNotice(u64),
    /// This version of the node's interest has them.
    InVersion(u64),
}

#[derive(Debug)]
struct Unanswered {
    number: u64,
    /// The notice that the workers have to confirm; `None`: earlier batches still wait in the hub.
    notice: Option<u64>,
}

#[derive(Debug, Default)]
struct Notices {
    /// Number of the last one that was sent.
    sent: u64,
    is_due: bool,
    /// The last one that each worker has confirmed.
    confirmed: Vec<u64>,
}

impl Notices {
    /// Makes a notice due, and returns its number.
    fn request(&mut self) -> u64 {
        self.is_due = true;
        self.sent + 1
    }

    fn is_confirmed(&self, number: u64) -> bool {
        self.confirmed.iter().all(|confirmed| *confirmed >= number)
    }
}

impl PausedGroups {
    /// Whether nothing is paused and nobody waits for an answer.
    pub(crate) fn is_idle(&self) -> bool {
        self.pauses.is_empty() && self.unanswered.is_empty()
    }

    /// Whether a group is paused for its leader of this term.
    pub(crate) fn is_paused(&self, group: GroupId, term: u64) -> bool {
        self.pauses.get(&group).is_some_and(|pause| pause.term == term)
    }

    /// The paused groups that no successor has resumed, with the terms of their former leaders.
    pub(crate) fn without_successor(&self) -> Vec<(GroupId, u64)> {
        let all = self.pauses.iter().map(|(group, pause)| (*group, pause.term));
        all.filter(|(group, term)| self.resumed.get(group).is_none_or(|resumed| resumed <= term)).collect()
    }

    /// The paused partitions. A session group pauses all, because its shared subscriptions may read any.
    pub(crate) fn partitions(&self, route: Routing) -> impl Iterator<Item = Partition> {
        let is_all = self.pauses.keys().any(|group| Partition::of_group(*group).is_none());
        route.all_partitions().filter(move |partition| is_all || self.pauses.contains_key(&partition.group()))
    }

    /// Handles the request of a leader. A repeated one does not prolong a pause.
    pub(crate) fn pause(
        &mut self,
        from: NodeId,
        number: u64,
        terms: impl Iterator<Item = (GroupId, u64)>,
        now: Duration,
    ) {
        for (group, term) in terms {
            if let Some(pause) = self.pauses.get_mut(&group).filter(|pause| pause.term >= term) {
                pause.is_repeated |= pause.term == term;
                continue;
            }
            let filters = DispatcherFilters::Unasked;
            self.pauses.insert(group, Pause { term, until: now + PAUSE_MAX, is_repeated: false, filters });
            self.notices.request();
        }
        self.unanswered.insert(from, Unanswered { number, notice: None });
    }

    /// Notes that the leader of a group in this term is ready for QoS 0.
    pub(crate) fn resume(&mut self, group: GroupId, term: u64) {
        let resumed = self.resumed.entry(group).or_default();
        *resumed = term.max(*resumed);
    }

    /// Ends the pauses that have lasted too long, and those whose successor is ready and in the leader table. `leader_term` is the
    /// term of a group's leader there, if it has one.
    pub(crate) fn end_pauses(&mut self, leader_term: impl Fn(GroupId) -> Option<u64>, now: Duration) {
        let before = self.pauses.len();
        self.pauses.retain(|group, pause| {
            let successor = self.resumed.get(group).copied().filter(|term| *term > pause.term);
            let is_known = successor.is_some() && leader_term(*group) >= successor;
            !is_known && now < pause.until
        });
        if self.pauses.len() < before {
            self.notices.request();
        }
    }

    /// A version of this node's interest with the filters of a paused group's new dispatchers; `None`: the workers may not have
    /// sent them yet. The first call follows the start of the dispatchers.
    pub(crate) fn dispatcher_filters(&mut self, group: GroupId, present_version: u64) -> Option<u64> {
        let filters = &mut self.pauses.get_mut(&group)?.filters;
        *filters = match *filters {
            DispatcherFilters::Unasked => DispatcherFilters::BeforeNotice(self.notices.request()),
            DispatcherFilters::BeforeNotice(notice) if self.notices.is_confirmed(notice) => {
                DispatcherFilters::InVersion(present_version)
            }
            unchanged => unchanged,
        };
        if let DispatcherFilters::InVersion(version) = *filters { Some(version) } else { None }
    }

    /// Sets the number of workers that have to confirm notices.
    pub(crate) fn set_workers(&mut self, count: usize) {
        self.notices.confirmed.resize(count, 0);
    }

    /// Notes that a worker has confirmed a notice.
    pub(crate) fn notice_confirmed(&mut self, worker: u32, number: u64) {
        if let Some(confirmed) = self.notices.confirmed.get_mut(worker as usize) {
            *confirmed = number;
        }
    }

    /// Notes that all received batches of the paused partitions are queued for the workers.
    pub(crate) fn batches_delivered(&mut self) {
        for request in self.unanswered.values_mut() {
            request.notice.get_or_insert_with(|| self.notices.request());
        }
    }

    /// The next notice for the workers, if one is due.
    pub(crate) fn take_notice(&mut self, route: Routing) -> Option<Arc<Qos0Pause>> {
        if !std::mem::take(&mut self.notices.is_due) {
            return None;
        }
        self.notices.sent += 1;
        let closing = self.pauses.iter().filter(|(_, pause)| pause.is_repeated);
        Some(Arc::new(Qos0Pause {
            number: self.notices.sent,
            partitions: self.partitions(route).collect(),
            closing: closing.map(|(group, pause)| (*group, pause.term)).collect(),
        }))
    }

    /// Answers the requests whose notices are confirmed. `send` returns `false` if there is no room; the answer is then sent later.
    pub(crate) fn answer(&mut self, mut send: impl FnMut(NodeId, u64) -> bool) {
        self.unanswered.retain(|node, request| {
            let is_due = request.notice.is_some_and(|notice| self.notices.is_confirmed(notice));
            !(is_due && send(*node, request.number))
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADER: NodeId = NodeId::new(2);
    const PARTITION: GroupId = Partition::new(1).group();
    const SESSION_GROUP: GroupId = GroupId::new(1);
    const START: Duration = Duration::ZERO;

    /// A node of two workers, after request 9 of a group's leader in term 5.
    fn paused(group: GroupId) -> PausedGroups {
        let mut paused = PausedGroups::default();
        paused.set_workers(2);
        paused.pause(LEADER, 9, [(group, 5)].into_iter(), START);
        paused
    }

    /// Number and partitions of the notice that is due.
    fn notice(paused: &mut PausedGroups) -> Option<(u64, Vec<u16>)> {
        let notice = paused.take_notice(Routing::new(3, 1))?;
        Some((notice.number, notice.partitions.iter().map(|partition| partition.get()).collect()))
    }

    fn answers(paused: &mut PausedGroups) -> Vec<(NodeId, u64)> {
        let mut answers = Vec::new();
        paused.answer(|node, number| {
            answers.push((node, number));
            true
        });
        answers
    }

    #[test]
    fn a_request_is_answered_when_all_workers_have_confirmed_a_notice_behind_the_last_batch() {
        let mut paused = paused(PARTITION);
        assert_eq!(notice(&mut paused), Some((1, vec![1])));
        (0..2).for_each(|worker| paused.notice_confirmed(worker, 1));
        assert_eq!(answers(&mut paused), [], "a batch waits for its feed");
        paused.batches_delivered();
        assert_eq!(notice(&mut paused), Some((2, vec![1])));
        paused.notice_confirmed(0, 2);
        assert_eq!(answers(&mut paused), []);
        paused.notice_confirmed(1, 2);
        paused.answer(|_, _| false);
        assert_eq!(answers(&mut paused), [(LEADER, 9)]);
        assert_eq!(answers(&mut paused), []);
    }

    #[test]
    fn a_node_whose_workers_have_ended_answers_at_once() {
        let mut paused = paused(PARTITION);
        paused.set_workers(0);
        paused.batches_delivered();
        assert_eq!(answers(&mut paused), [(LEADER, 9)]);
    }

    #[test]
    fn a_pause_ends_when_the_successor_is_ready_and_in_the_leader_table() {
        let mut paused = paused(PARTITION);
        paused.resume(PARTITION, 5);
        paused.end_pauses(|_| Some(6), START);
        assert_eq!(paused.without_successor(), [(PARTITION, 5)]);
        paused.resume(PARTITION, 6);
        for term in [Some(5), None] {
            paused.end_pauses(|_| term, START);
        }
        assert_eq!(notice(&mut paused), Some((1, vec![1])));
        paused.end_pauses(|_| Some(6), START);
        assert_eq!(notice(&mut paused), Some((2, vec![])));
        paused.pause(LEADER, 10, [(PARTITION, 5)].into_iter(), START);
        paused.end_pauses(|_| Some(6), START);
        assert_eq!(notice(&mut paused), Some((3, vec![])), "a late request pauses nothing");
    }

    #[test]
    fn a_pause_without_a_successor_ends_in_time_although_its_request_is_repeated() {
        let mut paused = paused(PARTITION);
        paused.pause(LEADER, 10, [(PARTITION, 5)].into_iter(), PAUSE_MAX / 2);
        paused.end_pauses(|_| None, PAUSE_MAX / 2);
        assert!(paused.is_paused(PARTITION, 5));
        paused.end_pauses(|_| None, PAUSE_MAX);
        assert_eq!(notice(&mut paused), Some((1, vec![])));
    }

    #[test]
    fn a_session_group_pauses_all_partitions_and_its_successor_waits_for_the_filters_of_its_workers() {
        let mut paused = paused(SESSION_GROUP);
        assert_eq!(notice(&mut paused), Some((1, vec![0, 1, 2])));
        (0..2).for_each(|worker| paused.notice_confirmed(worker, 1));
        assert_eq!([40, 41].map(|version| paused.dispatcher_filters(SESSION_GROUP, version)), [None; 2]);
        assert_eq!(notice(&mut paused), Some((2, vec![0, 1, 2])));
        (0..2).for_each(|worker| paused.notice_confirmed(worker, 2));
        assert_eq!([42, 43].map(|version| paused.dispatcher_filters(SESSION_GROUP, version)), [Some(42); 2]);
    }
}
