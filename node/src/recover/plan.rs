//! The plan of a recovery in place. Pure: the lists of all remaining nodes in, the groups without a majority out.
//!
//! Invariant: each node computes the same plan from the same lists. Other lists give another cluster id, so nodes that
//! followed different plans never connect.

use std::collections::BTreeSet;

use aws_lc_rs::digest::{SHA256, digest};
use holdfast_cluster::Member;
use holdfast_log::{GroupId, ReplicaId};
use holdfast_node_base::offsets::RECOVERY_GAP;
use holdfast_node_base::routing::META;

use super::list::{ListError, ListedReplica, ReplicaList};

/// The gap of a group without any replica, for each recovery of the cluster. Its last offset and its counter are unknown.
const EMPTY_GAP: u64 = 1 << 40;

/// What the remaining nodes do.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Plan {
    /// New id of the cluster.
    pub(super) cluster_id: String,
    /// Its earlier ids, oldest first.
    pub(super) former_cluster_ids: Vec<String>,
    /// The nodes that the operator or a replica names, and that have no list.
    pub(super) lost_nodes: Vec<u64>,
    /// The remaining nodes, by number.
    pub(super) members: Vec<Member>,
    /// The groups that have lost their majority. No other group is changed.
    pub(super) groups: Vec<GroupPlan>,
    /// Whether a directory was refused, or the operator recovers although no node is lost. Then all groups are changed.
    pub(super) is_rolled_back: bool,
}

/// How a group without a majority continues.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct GroupPlan {
    pub(super) group: GroupId,
    /// The node with its only voter.
    pub(super) node: u64,
    /// The replica on that node. `None`: no replica is left, and the group begins without data.
    pub(super) replica: Option<ListedReplica>,
    /// Amount by which its offsets and counters advance.
    pub(super) gap: u64,
    /// The highest id of a replica that any node knows.
    pub(super) highest: ReplicaId,
}

impl Plan {
    /// Makes the plan from the lists of all remaining nodes, in any order.
    ///
    /// # Errors
    /// [`ListError`] unless each node of the cluster either has one list or is in `lost`. The command prints it.
    pub(super) fn new(lists: &[ReplicaList], lost: &[u64]) -> Result<Self, ListError> {
        let mut lists: Vec<&ReplicaList> = lists.iter().collect();
        lists.sort_by_key(|list| list.member.node);
        let former_cluster_ids = cluster_ids(&lists)?;
        check_nodes(&lists, lost)?;
        // Only some nodes have followed an earlier plan. The others may have a log of the meta group that it has replaced.
        let follows_earlier_plan = lists.iter().any(|list| list.cluster_id != lists[0].cluster_id);
        // After a rollback a majority proves nothing: its replicas may have forgotten votes and entries.
        let is_rolled_back = lost.is_empty() || lists.iter().any(|list| list.refused);
        let empty_gap = former_cluster_ids.len() as u64 * EMPTY_GAP;
        // Such a plan may have given another replica of the group a gap.
        let missed_recoveries = |node: u64| {
            let known = lists
                .iter()
                .find(|list| list.member.node == node)
                .map_or(0, |list| list.former_cluster_ids.len());
            former_cluster_ids.len().saturating_sub(known + 1) as u64
        };
        let (mut groups, mut empty_groups) = (Vec::new(), 0);
        for (at, listed) in lists[0].groups.iter().enumerate() {
            let replicas = replicas_at(&lists, at);
            let is_suspect = is_rolled_back || (follows_earlier_plan && GroupId::new(listed.group) == META);
            if has_majority(&replicas) && !is_suspect {
                continue;
            }
            let highest = lists.iter().filter_map(|list| list.groups[at].highest_replica).max();
            let (node, replica, gap) = match best(&replicas) {
                Some((node, replica)) => {
                    (node, Some(replica.clone()), RECOVERY_GAP * (1 + missed_recoveries(node)))
                }
                None => {
                    empty_groups += 1;
                    (lists[empty_groups % lists.len()].member.node, None, empty_gap)
                }
            };
            let (group, highest) = (GroupId::new(listed.group), ReplicaId::new(highest.unwrap_or(0)));
            groups.push(GroupPlan { group, node, replica, gap, highest });
        }
        let members: Vec<Member> = lists.iter().map(|list| list.member.clone()).collect();
        let replicas = lists.iter().flat_map(|list| &list.groups).filter_map(|group| group.replica.as_ref());
        let given_up = lists.iter().flat_map(|list| &list.lost_nodes).chain(lost);
        let named: BTreeSet<u64> =
            replicas.flat_map(|replica| &replica.nodes).chain(given_up).copied().collect();
        let lost_nodes =
            named.into_iter().filter(|node| members.iter().all(|member| member.node != *node)).collect();
        Ok(Self {
            cluster_id: cluster_id(&lists),
            former_cluster_ids,
            lost_nodes,
            members,
            groups,
            is_rolled_back,
        })
    }
}

/// All ids that the cluster of the lists has had. Its nodes may have followed different plans, or none.
fn cluster_ids(lists: &[&ReplicaList]) -> Result<Vec<String>, ListError> {
    let ids =
        |list: &ReplicaList| [&list.former_cluster_ids[..], std::slice::from_ref(&list.cluster_id)].concat();
    let groups = |list: &ReplicaList| list.groups.iter().map(|listed| listed.group).collect::<Vec<_>>();
    let newest = *lists.iter().max_by_key(|list| list.former_cluster_ids.len()).ok_or(ListError::NoMeta)?;
    let mut all = ids(newest);
    for list in lists {
        let (known, new): (Vec<_>, Vec<_>) = ids(list).into_iter().partition(|id| all.contains(id));
        if known.is_empty() {
            return Err(ListError::OtherCluster(list.member.node, newest.member.node));
        }
        if groups(list) != groups(newest) {
            return Err(ListError::OtherShape(list.member.node, newest.member.node));
        }
        all.extend(new);
    }
    Ok(all)
}

/// Checks that each node either has one list or is lost. The lists are sorted.
fn check_nodes(lists: &[&ReplicaList], lost: &[u64]) -> Result<(), ListError> {
    if let Some(pair) = lists.windows(2).find(|pair| pair[0].member.node == pair[1].member.node) {
        return Err(ListError::Repeated(pair[0].member.node));
    }
    let remaining: Vec<u64> = lists.iter().map(|list| list.member.node).collect();
    if let Some(node) = remaining.iter().find(|node| lost.contains(node)) {
        return Err(ListError::NotLost(*node));
    }
    if let Some(node) = lists.iter().flat_map(|list| &list.lost_nodes).find(|node| remaining.contains(node)) {
        return Err(ListError::GivenUp(*node));
    }
    // Every node is a member of the meta group.
    let (_, meta) = best(&replicas_at(lists, 0)).ok_or(ListError::NoMeta)?;
    if let Some(node) = remaining.iter().find(|node| !meta.nodes.contains(node)) {
        return Err(ListError::NoMember(*node));
    }
    let missing = meta.nodes.iter().find(|node| !remaining.contains(node) && !lost.contains(node));
    missing.map_or(Ok(()), |node| Err(ListError::Missing(*node)))
}

/// The replicas of the group at a position of the lists, with their nodes.
fn replicas_at<'a>(lists: &[&'a ReplicaList], at: usize) -> Vec<(u64, &'a ListedReplica)> {
    lists.iter().filter_map(|list| Some((list.member.node, list.groups.get(at)?.replica.as_ref()?))).collect()
}

/// Whether the replicas can elect a leader and complete the change of members that is in their logs. The voter with the
/// most recent log decides: only it is sure to get all votes (Raft thesis 3.6.1).
fn has_majority(replicas: &[(u64, &ListedReplica)]) -> bool {
    let remains = |id: &&u64| replicas.iter().any(|(_, replica)| replica.id == **id);
    let voters = replicas.iter().map(|(_, replica)| replica).filter(|replica| replica.votes);
    voters.max_by_key(|replica| (replica.term, replica.last)).is_some_and(|candidate| {
        candidate.voter_sets.iter().all(|set| 2 * set.iter().filter(remains).count() > set.len())
    })
}

/// The replica with the most data. One without its whole history would lose the backlogs of sessions, so it comes last.
fn best<'a>(replicas: &[(u64, &'a ListedReplica)]) -> Option<(u64, &'a ListedReplica)> {
    replicas.iter().copied().max_by_key(|(_, replica)| (replica.is_complete, replica.term, replica.last))
}

/// A UUID that depends only on the lists.
fn cluster_id(lists: &[&ReplicaList]) -> String {
    let hash = digest(&SHA256, &serde_json::to_vec(lists).expect("plain fields"));
    let hex: String = hash.as_ref()[..16].iter().map(|byte| format!("{byte:02x}")).collect();
    // Version 8 is for UUIDs of one's own making (RFC 9562, 5.8).
    format!("{}-{}-8{}-8{}-{}", &hex[..8], &hex[8..12], &hex[13..16], &hex[17..20], &hex[20..])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recover::list::{FORMAT, ListedGroup};

    /// A voter of a partition whose voters are 1, 2 and 3.
    fn voter(id: u64, term: u64, last: u64) -> ListedReplica {
        let voter_sets = vec![vec![1, 2, 3]];
        ListedReplica {
            id,
            term,
            last,
            is_complete: true,
            votes: true,
            voter_sets,
            ..ListedReplica::default()
        }
    }

    /// The list of one of five nodes, which all vote in the meta group.
    fn list(node: u64, partition: Option<ListedReplica>) -> ReplicaList {
        let nodes = vec![1, 2, 3, 4, 5];
        let meta = ListedReplica { voter_sets: vec![nodes.clone()], nodes, ..voter(node, 1, 9) };
        let groups = [(0, Some(meta)), (1000, partition)].map(|(group, replica)| ListedGroup {
            group,
            highest_replica: Some(node + 1),
            replica,
        });
        let member = Member { node, ..Member::default() };
        ReplicaList {
            format: FORMAT,
            cluster_id: "reef".into(),
            former_cluster_ids: Vec::new(),
            lost_nodes: Vec::new(),
            member,
            refused: false,
            groups: groups.into(),
        }
    }

    /// The node from which the partition continues, if nodes 3 to 5 have these replicas. `None`: it is not changed.
    fn recovered_on(replicas: [Option<ListedReplica>; 3]) -> Option<u64> {
        let lists: Vec<_> = (3..).zip(replicas).map(|(node, replica)| list(node, replica)).collect();
        let plan = Plan::new(&lists, &[1, 2]).expect("the lists fit");
        assert!(plan.groups.iter().all(|group| group.group.get() == 1000 && group.highest.get() == 6));
        plan.groups.first().map(|group| group.node)
    }

    #[test]
    fn a_group_is_recovered_only_without_a_majority_in_one_of_its_configurations() {
        assert_eq!(recovered_on([Some(voter(3, 2, 20)), None, None]), Some(3));
        let moved = |id| ListedReplica { voter_sets: vec![vec![1, 3, 4]], ..voter(id, 2, 30) };
        assert_eq!(recovered_on([Some(moved(3)), Some(moved(4)), None]), None);
        // A replica that has missed the move does not decide.
        assert_eq!(recovered_on([Some(voter(3, 2, 20)), Some(moved(4)), None]), None);
        let joint =
            |id| ListedReplica { voter_sets: vec![vec![1, 3, 4], vec![1, 2, 3]], ..voter(id, 2, 30 - id) };
        assert_eq!(recovered_on([Some(joint(3)), Some(joint(4)), None]), Some(3));
        // Node 4 has a later replica than the one that voted.
        let learner = ListedReplica { votes: false, ..voter(6, 2, 10) };
        assert_eq!(recovered_on([Some(moved(3)), Some(learner), None]), Some(3));
    }

    #[test]
    fn the_highest_term_wins_then_the_last_entry_and_an_incomplete_replica_only_as_the_last_one() {
        let learner = |id, term, last| Some(ListedReplica { votes: false, ..voter(id, term, last) });
        assert_eq!(recovered_on([Some(voter(3, 2, 90)), learner(4, 3, 20), learner(5, 3, 19)]), Some(4));
        let incomplete = Some(ListedReplica { is_complete: false, votes: false, ..voter(5, 9, 99) });
        assert_eq!(recovered_on([Some(voter(3, 2, 20)), None, incomplete.clone()]), Some(3));
        assert_eq!(recovered_on([None, None, incomplete]), Some(5));
    }

    #[test]
    fn a_group_without_replicas_begins_above_all_that_an_earlier_recovery_gave_it() {
        let gap = |recoveries| {
            let lists = [
                ReplicaList { former_cluster_ids: vec!["old".into(); recoveries], ..list(4, None) },
                list(5, None),
            ];
            let plan = Plan::new(&lists, &[1, 2, 3]).expect("the lists fit");
            assert!(plan.groups[0].replica.is_some() && plan.groups[1].replica.is_none());
            plan.groups[1].gap
        };
        assert!(gap(0) >= EMPTY_GAP && gap(1) >= gap(0) + EMPTY_GAP);
    }

    #[test]
    fn the_cluster_id_depends_on_the_lists_and_not_on_their_order() {
        let id = |lists: &[ReplicaList]| Plan::new(lists, &[1, 2, 3]).expect("the lists fit").cluster_id;
        let (four, five) = (list(4, None), list(5, None));
        assert_eq!(id(&[four.clone(), five.clone()]), id(&[five.clone(), four.clone()]));
        assert_ne!(id(&[four, five.clone()]), id(&[list(4, Some(voter(3, 1, 1))), five]));
    }

    #[test]
    fn a_recovery_that_only_some_nodes_have_followed_is_repeated_with_the_meta_group() {
        let (cluster_id, former_cluster_ids) = ("atoll".into(), vec!["reef".into()]);
        let lists =
            [list(3, None), list(4, None), ReplicaList { cluster_id, former_cluster_ids, ..list(5, None) }];
        let plan = Plan::new(&lists, &[1, 2, 9]).expect("the lists fit");
        assert_eq!((plan.groups[0].group, plan.lost_nodes), (META, vec![1, 2, 9]));
        assert_eq!(plan.former_cluster_ids, ["reef", "atoll"]);
        assert_eq!(plan.groups[0].gap, RECOVERY_GAP);
        let [three, four, five] = lists;
        let sibling = ReplicaList { cluster_id: "bank".into(), member: four.member, ..five.clone() };
        let ahead = ReplicaList { groups: list(3, Some(voter(3, 2, 20))).groups, ..three };
        let plan = Plan::new(&[ahead.clone(), sibling, five.clone()], &[1, 2]).expect("the lists fit");
        assert_eq!((plan.former_cluster_ids.len(), plan.groups[1].gap), (3, 3 * RECOVERY_GAP));
        let without_three = ReplicaList { lost_nodes: vec![3], ..five };
        assert_eq!(Plan::new(&[ahead, without_three], &[1, 2, 4]), Err(ListError::GivenUp(3)));
    }

    #[test]
    fn each_node_needs_one_list_or_is_lost() {
        let error =
            |lists: &[ReplicaList], lost: &[u64]| Plan::new(lists, lost).expect_err("the lists do not fit");
        let (four, five) = (list(4, None), list(5, None));
        let both = [four.clone(), five.clone()];
        assert_eq!(error(&both, &[1, 2]), ListError::Missing(3));
        assert_eq!(error(&both, &[1, 2, 3, 4]), ListError::NotLost(4));
        assert_eq!(error(&[four.clone(), four.clone()], &[1]), ListError::Repeated(4));
        assert_eq!(error(&[four.clone(), list(6, None)], &[1]), ListError::NoMember(6));
        let foreign = ReplicaList { cluster_id: "lagoon".into(), ..five };
        assert_eq!(error(&[four.clone(), foreign], &[1]), ListError::OtherCluster(4, 5));
        assert_eq!(error(&[ReplicaList { groups: Vec::new(), ..four }], &[1]), ListError::NoMeta);
    }
}
