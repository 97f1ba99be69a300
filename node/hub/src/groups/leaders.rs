//! Leaders of the groups: which node leads which group, and on which node each should be led.
//!
//! The leader table has a row for each group. The row of a local group follows this node's replica; any other row follows
//! the announcements of the leaders, of which the highest term counts.
//!
//! Every group has a preferred leader, so that load is spread. A node that stops, drains, or has a full or slow disk leads
//! nothing if others can.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use holdfast_log::{GroupId, GroupStatus, NodeId, ReplicaId, ReplicaStatus, Role, Standing, Term};
use holdfast_node_base::routing::{META, Partition, Routing};
use holdfast_node_channel::query::status::LeaderChange;
use holdfast_node_channel::shared_state::{LeaderView, SharedState};
use holdfast_node_time::millis;

use super::state_machines::StateMachines;

/// Interval between two checks of all leaders.
const BALANCE_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which a leader stays before it may be moved.
const STAY_MIN: Duration = Duration::from_secs(3);
/// Entries that a replica may lack to take over without a pause that clients notice.
const BEHIND_MAX: u64 = 1_000;
/// Age of the last status at which a node counts as absent.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(4);
/// Changes of leaders that are kept.
const CHANGES_MAX: usize = 1_000;

/// The groups that a node leads and accepts proposals for.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Announcement {
    /// Term by number of the group.
    #[prost(btree_map = "uint32, uint64", tag = "1")]
    terms: BTreeMap<u32, u64>,
}

/// The leaders of all groups, as far as this node knows.
#[derive(Debug)]
pub(crate) struct Leaders {
    /// The leader table.
    groups: BTreeMap<GroupId, GroupLeader>,
    /// Role of each replica of this node, and the time of its last change.
    roles: BTreeMap<GroupId, (Role, Duration)>,
    /// Whether the groups that this node leads have changed since its last announcement.
    unannounced: bool,
    /// Time of the last announcement of each other node that leads a group.
    announced_at: BTreeMap<NodeId, Duration>,
    shared: Arc<SharedState>,
    node: NodeId,
    balanced_at: Duration,
    /// Groups whose leader is a replica of an unknown node: it has joined meanwhile.
    unresolved: BTreeSet<GroupId>,
    /// The last changes of the leaders of partitions, with monotonic times.
    changes: VecDeque<LeaderChange>,
}

#[derive(Debug)]
struct GroupLeader {
    term: Term,
    leader: Option<NodeId>,
    /// The last known leader before this one, and the time until which it was known.
    previous: Option<(NodeId, Duration)>,
}

/// Criteria for the choice of a group's leader.
pub(crate) struct BalanceView<'a> {
    /// The nodes that should vote in a group, the preferred leader first.
    pub(crate) targets: &'a dyn Fn(GroupId) -> Vec<NodeId>,
    /// This node has to give up leadership.
    pub(crate) leave: bool,
    /// Whether another node is able to lead.
    pub(crate) may_lead: &'a dyn Fn(NodeId) -> bool,
}

impl Leaders {
    /// Starts without known leaders. Changes are published in `shared`.
    pub(crate) fn new(node: NodeId, shared: Arc<SharedState>) -> Self {
        let (groups, roles, announced_at, unresolved) = Default::default();
        Self {
            groups,
            roles,
            unannounced: false,
            announced_at,
            shared,
            node,
            balanced_at: Duration::ZERO,
            unresolved,
            changes: VecDeque::new(),
        }
    }

    /// Shared values of the threads of this node.
    pub(crate) fn shared(&self) -> &Arc<SharedState> {
        &self.shared
    }

    /// This node.
    pub(crate) fn node(&self) -> NodeId {
        self.node
    }

    /// The node that leads `group`, if it is known.
    pub(crate) fn leader(&self, group: GroupId) -> Option<NodeId> {
        self.groups.get(&group).and_then(|known| known.leader)
    }

    /// The highest term of `group` in which this node has known a leader.
    pub(crate) fn term(&self, group: GroupId) -> Option<Term> {
        self.groups.get(&group).map(|row| row.term)
    }

    /// The leader of `group` in the form that workers use.
    pub(crate) fn lead(&self, group: GroupId) -> LeaderView {
        self.groups.get(&group).map_or(LeaderView::default(), |known| {
            let term = known.term.get();
            match known.leader {
                Some(leader) if leader == self.node => LeaderView::local(term),
                Some(_) => LeaderView::remote(term),
                None => LeaderView::unknown(term),
            }
        })
    }

    /// Whether this node leads `group` and accepts proposals for it.
    pub(crate) fn leads(&self, group: GroupId) -> bool {
        self.leads_in(group).is_some()
    }

    /// The term in which this node leads `group` and accepts proposals for it.
    pub(crate) fn leads_in(&self, group: GroupId) -> Option<Term> {
        self.roles.get(&group).filter(|(role, _)| role.leads).map(|(role, _)| role.term)
    }

    /// Groups whose leader is `node`.
    pub(crate) fn led_by(&self, node: NodeId) -> Vec<GroupId> {
        let led = self.groups.iter().filter(|(_, known)| known.leader == Some(node));
        led.map(|(group, _)| *group).collect()
    }

    /// The replica that leads `group` according to this node's replica.
    pub(crate) fn leading_replica(&self, group: GroupId) -> Option<ReplicaId> {
        self.roles.get(&group)?.0.leader
    }

    /// Sets the role of this node's replica of `group`. `leader` is `None` if the node of the leading replica is unknown.
    pub(crate) fn set(&mut self, group: GroupId, role: Role, leader: Option<NodeId>, now: Duration) {
        if leader.is_none() && role.leader.is_some() {
            self.unresolved.insert(group);
        } else {
            self.unresolved.remove(&group);
        }
        self.unannounced |= self.leads_in(group) != role.leads.then_some(role.term);
        self.roles.insert(group, (role, now));
        let known = self.groups.get(&group).map_or(Term::new(0), |row| row.term);
        if self.shared.is_local(group) && role.term >= known {
            // A candidate that is removed from its group may have a term that no leader ever reaches.
            self.set_row(group, if role.leader.is_some() { role.term } else { known }, leader, now);
        }
    }

    /// The role of this node's replica of `group`.
    pub(crate) fn role(&self, group: GroupId) -> Option<Role> {
        Some(self.roles.get(&group)?.0)
    }

    /// Forgets the role of a replica that this node no longer has.
    pub(crate) fn remove_role(&mut self, group: GroupId) {
        self.roles.remove(&group);
        self.unresolved.remove(&group);
    }

    /// Notes that a group is no longer local. Its row follows announcements from now on, and ends with their absence.
    pub(crate) fn follow_announcements(&mut self, group: GroupId, now: Duration) {
        match self.leader(group) {
            Some(leader) if leader != self.node => drop(self.announced_at.entry(leader).or_insert(now)),
            _ => self.unannounced = true,
        }
    }

    /// The groups that this node leads.
    pub(crate) fn announcement(&self) -> Announcement {
        let led = self.roles.iter().filter(|(_, (role, _))| role.leads);
        Announcement { terms: led.map(|(group, (role, _))| (group.get(), role.term.get())).collect() }
    }

    /// The groups that this node leads, if they have changed since the last call.
    pub(crate) fn take_changed_announcement(&mut self) -> Option<Announcement> {
        std::mem::take(&mut self.unannounced).then(|| self.announcement())
    }

    /// Notes which groups a node leads. Returns the groups whose row has changed.
    pub(crate) fn announced(
        &mut self,
        from: NodeId,
        announcement: &Announcement,
        route: Routing,
        now: Duration,
    ) -> Vec<GroupId> {
        if from != self.node && !announcement.terms.is_empty() {
            self.announced_at.insert(from, now);
        }
        let mut changed = Vec::new();
        for group in route.all_groups() {
            if self.shared.is_local(group) {
                continue;
            }
            let (known, leader) =
                self.groups.get(&group).map_or((Term::new(0), None), |row| (row.term, row.leader));
            match announcement.terms.get(&group.get()).copied().map(Term::new) {
                Some(term) if term > known || term == known && leader.is_none() => {
                    self.set_row(group, term, Some(from), now)
                }
                None if leader == Some(from) => self.set_row(group, known, None, now),
                _ => continue,
            }
            changed.push(group);
        }
        changed
    }

    /// Nodes that have announced groups, and are not connected or silent now. Each is returned once.
    pub(crate) fn take_absent(&mut self, now: Duration, is_up: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
        let absent = self.announced_at.extract_if(.., |node, at| !is_up(*node) || now >= *at + SILENCE_MAX);
        absent.map(|(node, _)| node).collect()
    }

    fn set_row(&mut self, group: GroupId, term: Term, leader: Option<NodeId>, now: Duration) {
        let previous =
            self.groups.get(&group).and_then(|old| old.leader.map(|node| (node, now)).or(old.previous));
        if let (Some(partition), Some(leader), Some((previous, lost))) =
            (Partition::of_group(group), leader, previous)
            && leader != previous
        {
            self.changes.truncate(CHANGES_MAX - 1);
            self.changes.push_front(LeaderChange {
                partition: partition.get(),
                term: term.get(),
                previous: previous.get(),
                leader: leader.get(),
                from: millis(lost),
                to: millis(now),
            });
        }
        self.groups.insert(group, GroupLeader { term, leader, previous });
        if let Some(partition) = Partition::of_group(group) {
            self.shared.set_lead(partition, self.lead(group));
        } else if group != META {
            self.shared.set_term(StateMachines::session_index(group), term.get());
        }
    }

    /// Groups whose leader is a replica of an unknown node.
    pub(crate) fn unresolved(&self) -> impl Iterator<Item = (GroupId, Role)> {
        self.unresolved.iter().filter_map(|group| Some((*group, self.roles.get(group)?.0)))
    }

    /// The last changes of the leaders of partitions, the newest first. Their times are monotonic.
    pub(crate) fn changes(&self) -> impl Iterator<Item = &LeaderChange> {
        self.changes.iter()
    }

    /// Whether it is time to check all leaders. The next check is due an interval later.
    pub(crate) fn start_balancing(&mut self, now: Duration) -> bool {
        let due = now >= self.balanced_at + BALANCE_INTERVAL;
        if due {
            self.balanced_at = now;
        }
        due
    }

    /// Makes the next check due at once.
    pub(crate) fn balance_soon(&mut self) {
        self.balanced_at = Duration::ZERO;
    }

    /// Groups that this node leads and another one should lead, and the replica that should take over.
    pub(crate) fn transfers(
        &self,
        now: Duration,
        route: Routing,
        view: &BalanceView<'_>,
        status: impl Fn(GroupId) -> Option<GroupStatus>,
    ) -> Vec<(GroupId, ReplicaId)> {
        let mut transfers = Vec::new();
        for group in route.all_groups() {
            let movable =
                |(role, since): &(Role, Duration)| role.leads && (view.leave || now > *since + STAY_MIN);
            if self.roles.get(&group).is_some_and(movable)
                && let Some(status) = status(group)
                && let Some(to) = view.successor(self.node, &status)
            {
                transfers.push((group, to));
            }
        }
        transfers
    }
}

impl BalanceView<'_> {
    /// The replica that should take over the leadership of a group from `node`.
    fn successor(&self, node: NodeId, status: &GroupStatus) -> Option<ReplicaId> {
        let able = |peer: &&ReplicaStatus| {
            peer.standing == Standing::Voter
                && (peer.node == node && !self.leave
                    || peer.active
                        && (self.may_lead)(peer.node)
                        && peer.matched.is_some_and(|at| at.get() + BEHIND_MAX >= status.last.get()))
        };
        let voters = status.replicas.iter().filter(|peer| peer.standing == Standing::Voter);
        let voting: Vec<NodeId> = voters.map(|peer| peer.node).collect();
        let chosen = (self.targets)(status.group);
        let replica_of = |node: &NodeId| status.replicas.iter().find(|peer| peer.node == *node).filter(able);
        let preferred = chosen.first().and_then(replica_of);
        // A node that has to give up leadership accepts any able voter as successor, not only the preferred one.
        let must_leave = self.leave || !chosen.contains(&node);
        let any = || {
            let others = chosen.iter().chain(&voting).filter(|other| **other != node);
            others.filter(|_| must_leave).find_map(replica_of)
        };
        preferred.or_else(any).filter(|peer| peer.node != node).map(|peer| peer.replica)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leader_table_follows_the_highest_announced_term() {
        let (route, group, now) = (Routing::new(1, 1), GroupId::new(1), Duration::ZERO);
        let shared = SharedState::new(route, 1, false).ignoring_local_replicas(true);
        let mut leaders = Leaders::new(NodeId::new(1), Arc::new(shared));
        let mut announce = |node, terms: &[(u32, u64)]| {
            let announcement = Announcement { terms: terms.iter().copied().collect() };
            let changed = leaders.announced(NodeId::new(node), &announcement, route, now);
            (changed.len(), leaders.leader(group).map(NodeId::get))
        };
        assert_eq!(
            announce(2, &[(0, 5), (1, 5), (77, 5)]),
            (1, Some(2)),
            "not the meta group, no unknown one"
        );
        assert_eq!(announce(3, &[(1, 6)]), (1, Some(3)));
        assert_eq!(announce(2, &[(1, 5)]), (0, Some(3)));
        assert_eq!(announce(2, &[]), (0, Some(3)));
        assert_eq!(announce(3, &[]), (1, None));
        assert_eq!(announce(2, &[(1, 5)]), (0, None));
        assert_eq!(announce(3, &[(1, 6)]), (1, Some(3)));
        assert_eq!(leaders.take_absent(now, |node| node.get() == 3), [NodeId::new(2)]);
        assert_eq!(leaders.take_absent(now + SILENCE_MAX, |_| true), [NodeId::new(3)]);
    }
}
