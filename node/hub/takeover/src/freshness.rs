//! Freshness queries: a node asks the leaders of the session groups each second which sessions it has lost.
//!
//! Its lease does not tell that: it is renewed in the meta group, whose leader may be reachable while another one is
//! not. A group that has answered no query younger than nine tenths of a lease is stale. Its clients are disconnected,
//! and new ones wait.
//!
//! The same query registers a new producer epoch after a fence. Invariant: a node proposes records under an epoch only
//! after every group has registered it and has then reported the lost sessions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_log::GroupId;
use holdfast_node_state::producer::ProducerEpoch;
use holdfast_node_state::session::op::Kind;
use prost::Message;

use super::context::{Action, Context, REPEAT_INTERVAL, Route};
use crate::message::{FreshnessQuery, GroupReport, MessageKind, ReportPage, SessionLost};

/// Longest interval between two queries.
const QUERY_INTERVAL: Duration = Duration::from_secs(1);
/// Bytes of lost sessions in one page of a report, about.
const PAGE_BYTES: usize = 64 * 1024;

/// Freshness of the session groups, and the producer epoch of this node.
#[derive(Debug)]
pub(super) struct Freshness {
    producer: ProducerEpoch,
    /// Groups that have not reported the producer epoch as registered.
    unregistered: BTreeSet<GroupId>,
    /// Time at which the producer epoch began.
    producer_since: Duration,
    /// Age at which a group is stale.
    age_max: Duration,
    /// Time of the last query that each group has answered.
    fresh_at: BTreeMap<GroupId, Duration>,
    stale: BTreeSet<GroupId>,
    /// Sender and last page of each group's unfinished report, if no page is missing so far.
    pages: BTreeMap<u32, (u64, ReportPage)>,
    next_query: Duration,
    next_check: Duration,
}

impl Freshness {
    pub(super) fn new(producer: ProducerEpoch, lease: Duration) -> Self {
        Self {
            producer,
            unregistered: BTreeSet::new(),
            producer_since: Duration::ZERO,
            age_max: lease * 9 / 10,
            fresh_at: BTreeMap::new(),
            stale: BTreeSet::new(),
            pages: BTreeMap::new(),
            next_query: Duration::ZERO,
            next_check: Duration::ZERO,
        }
    }

    pub(super) fn producer(&self) -> ProducerEpoch {
        self.producer
    }

    /// Number of the producer epoch, if records may be proposed under it.
    pub(super) fn usable_number(&self) -> Option<u32> {
        self.unregistered.is_empty().then_some(self.producer.number)
    }

    pub(super) fn is_stale(&self, group: GroupId) -> bool {
        self.stale.contains(&group)
    }

    /// Sends the queries that are due, and looks for groups that have become stale.
    pub(super) fn tick(&mut self, cx: &mut Context<'_>) {
        if cx.now >= self.next_query {
            self.query_all(cx);
        }
        if !self.unregistered.is_empty() && cx.now > self.producer_since + self.age_max {
            cx.actions.push(Action::StopServing);
        }
        if cx.now < self.next_check {
            return;
        }
        self.next_check = cx.now + self.age_max;
        for group in cx.route.all_session_groups() {
            // A new boot has no clients that could have lost their session.
            let fresh_at = self.fresh_at.entry(group).or_insert(cx.now);
            if cx.view.led(group).is_some() {
                // A majority follows the leader, or it would have stepped down.
                *fresh_at = cx.now;
            }
            if cx.now < *fresh_at + self.age_max {
                self.next_check = self.next_check.min(*fresh_at + self.age_max);
            } else if self.stale.insert(group) {
                cx.actions.push(Action::GroupStale(group));
            }
        }
    }

    fn query_all(&mut self, cx: &mut Context<'_>) {
        let usual = QUERY_INTERVAL.min(self.age_max / 4);
        self.next_query = cx.now + if self.unregistered.is_empty() { usual } else { REPEAT_INTERVAL };
        for node in cx.view.connected().into_iter().chain([cx.own.node]) {
            let asked_at = u64::try_from(cx.now.as_millis()).unwrap_or(u64::MAX);
            let query = FreshnessQuery { producer: self.producer, asked_at };
            cx.send(Route::direct(node), MessageKind::FreshnessQuery(query));
        }
    }

    /// Asks the new leader of a group soon, if the last query was not answered.
    pub(super) fn leader_changed(&mut self, group: GroupId, cx: &Context<'_>) {
        if self.fresh_at.get(&group).is_some_and(|at| cx.now > *at + QUERY_INTERVAL) {
            self.next_query = self.next_query.min(cx.now + REPEAT_INTERVAL);
        }
    }

    /// Begins the next producer epoch if the current one is fenced.
    pub(super) fn fenced(&mut self, producer: ProducerEpoch, cx: &mut Context<'_>) {
        if producer == self.producer {
            self.producer.number += 1;
            cx.own = self.producer;
            self.producer_since = cx.now;
            self.unregistered = cx.route.all_session_groups().collect();
            self.query_all(cx);
        }
    }

    /// Notes a page from node `from`. Returns whether all pages of its report have now arrived.
    pub(super) fn add_page(&mut self, group: u32, from: u64, page: ReportPage) -> bool {
        let last = self.pages.remove(&group);
        let is_next = page.before == 0
            || last == Some((from, ReportPage { before: page.before - 1, has_more: true, ..page }));
        if is_next && page.has_more {
            self.pages.insert(group, (from, page));
        }
        is_next && !page.has_more
    }

    /// Handles the report of a group. The caller has handled the lost sessions in all its pages.
    pub(super) fn reported(&mut self, report: &GroupReport, cx: &mut Context<'_>) {
        let group = GroupId::new(report.group);
        let is_own = report.registered.boot == self.producer.boot;
        let Some(fresh_at) = self.fresh_at.get_mut(&group).filter(|_| is_own) else { return };
        if let Some(asked_at) = report.asked_at {
            *fresh_at = Duration::from_millis(asked_at).min(cx.now).max(*fresh_at);
        }
        if cx.now < *fresh_at + self.age_max && self.stale.remove(&group) {
            self.next_check = cx.now;
        }
        if report.is_fenced {
            self.fenced(report.registered, cx);
        } else if report.registered == self.producer {
            self.unregistered.remove(&group);
        }
    }
}

/// Answers a query for each session group that this node leads.
pub(super) fn answer(query: FreshnessQuery, cx: &mut Context<'_>) {
    let FreshnessQuery { producer, asked_at } = query;
    for group in cx.route.all_session_groups() {
        let Some((_, sessions)) = cx.view.led(group) else { continue };
        if sessions.owners().registered(producer.node, producer.boot) < producer {
            cx.propose(group, Kind::RegisterProducer(producer));
        }
        report(group, producer, Some(asked_at), cx);
    }
}

/// Sends the state of the boot of `producer` in a group to its node.
pub(super) fn report(group: GroupId, producer: ProducerEpoch, asked_at: Option<u64>, cx: &mut Context<'_>) {
    let Some((_, sessions)) = cx.view.led(group) else { return };
    let owners = sessions.owners();
    if owners.is_closed(producer.node, producer.boot) {
        // The group no longer knows which sessions the boot has lost.
        return;
    }
    let registered = owners.registered(producer.node, producer.boot);
    let is_fenced = owners.is_fenced(registered);
    let all = owners.on_node(producer.node);
    let mut all =
        all.map(|(client_id, previous)| SessionLost { client_id: client_id.to_owned(), previous }).peekable();
    cx.outgoing.last_report += 1;
    let mut page =
        ReportPage { boot: cx.own.boot, report: cx.outgoing.last_report, before: 0, has_more: true };
    while page.has_more {
        let (mut lost, mut bytes) = (Vec::new(), 0);
        while let Some(session) = all.next_if(|_| bytes < PAGE_BYTES) {
            bytes += session.encoded_len();
            lost.push(session);
        }
        page.has_more = all.peek().is_some();
        let report = GroupReport { group: group.get(), asked_at, registered, is_fenced, lost, page };
        cx.send(Route::direct(producer.node), MessageKind::GroupReport(report));
        page.before += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_counts_only_with_all_its_pages() {
        let is_complete = |pages: &[(u64, u64)]| {
            let mut freshness = Freshness::new(ProducerEpoch::first(1, 1), QUERY_INTERVAL);
            pages.iter().any(|&(report, before)| {
                freshness.add_page(1, 2, ReportPage { boot: 1, report, before, has_more: before < 2 })
            })
        };
        assert!(is_complete(&[(1, 0), (2, 0), (2, 1), (2, 2)]));
        assert!(!is_complete(&[(1, 0), (1, 2)]));
        assert!(!is_complete(&[(1, 1), (1, 2)]));
        assert!(!is_complete(&[(1, 0), (1, 1), (2, 2)]));
    }
}
