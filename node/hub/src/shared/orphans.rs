//! Removes members of shared subscriptions whose session has no matching subscription: a join may be committed after the
//! leave that followed it. The leader of the shared subscription asks the leaders of the sessions, a page at a time.
//! A further shard asks the first one instead.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use holdfast_log::GroupId;
use holdfast_node_base::share_shard::{is_further_shard, subscription_of};
use holdfast_node_state::session::op::{RequestNumber, ShareLeave};

use super::leaves;
use crate::Hub;
use crate::proposals::on_commit::OnApplied;
use crate::sessions::session_questions::{MemberSession, SessionQuestion, ask_each};

/// Members of one page.
const MEMBERS_MAX: usize = 128;

/// Name of a shared subscription, client id of a member, and the request of its join.
type MemberKey = (String, String, RequestNumber);

/// The checks of the session groups that this node leads.
#[derive(Debug, Default)]
pub(crate) struct Orphans(BTreeMap<GroupId, GroupCheck>);

/// Members that had no matching subscription. They are removed if two passes in a row find that.
#[derive(Debug, Default)]
struct GroupCheck {
    last_pass: BTreeSet<MemberKey>,
    this_pass: BTreeSet<MemberKey>,
    /// The shared subscription and the client id after which the pass goes on.
    after: (String, String),
}

impl GroupCheck {
    fn begin_pass(&mut self) {
        self.last_pass = std::mem::take(&mut self.this_pass);
    }

    /// Notes a member without a subscription. Returns whether it is to be removed.
    fn found(&mut self, member: &MemberKey) -> bool {
        self.this_pass.insert(member.clone());
        self.last_pass.contains(member)
    }
}

/// Checks one page in each session group that this node leads, so that the work at rest does not grow with the members.
pub(crate) fn check(hub: &mut Hub) {
    // A session may be between two groups.
    if hub.groups.is_reshaping() {
        return hub.shares.orphans.0.clear();
    }
    hub.shares.orphans.0.retain(|group, _| hub.groups.leads(*group));
    for group in hub.groups.led_session_groups().collect::<Vec<_>>() {
        check_page(hub, group);
    }
}

fn check_page(hub: &mut Hub, group: GroupId) {
    let check = hub.shares.orphans.0.entry(group).or_default();
    let (share, client_id) = std::mem::take(&mut check.after);
    let (share, client_id) = (share.as_str(), client_id.as_str());
    if share.is_empty() {
        check.begin_pass();
    }
    let sessions = hub.groups.machines.sessions_of(group);
    let shares =
        sessions.share(share).map(|rest| (share, rest)).into_iter().chain(sessions.shares_after(share));
    let members = shares.flat_map(|(name, one)| {
        let from = if name == share { Bound::Excluded(client_id) } else { Bound::Unbounded };
        let members = one.members.range::<str, _>((from, Bound::Unbounded));
        members.map(|(id, member)| ((name.to_owned(), id.clone(), member.at), member.incarnation))
    });
    let members: Vec<(MemberKey, u64)> = members.take(MEMBERS_MAX).collect();
    let Some(((last_share, last_id, _), _)) = members.last().cloned() else { return };
    if members.len() == MEMBERS_MAX {
        check.after = (last_share, last_id);
    }
    let questions = members.iter().cloned().map(|((share, client_id, _), _)| {
        let route = hub.groups.route;
        if is_further_shard(&share) {
            (
                route.share_group(subscription_of(&share)),
                SessionQuestion::ShardMember { shard: share, client_id },
            )
        } else {
            (route.session_group(&client_id), SessionQuestion::Member { share, client_id })
        }
    });
    let questions = questions.collect();
    ask_each(hub, questions, move |hub, sessions: Vec<MemberSession>| {
        let mut orphans = Vec::new();
        for ((member, incarnation), session) in members.into_iter().zip(sessions) {
            // A newer session of the client is about to join the further shards, and keeps their backlog.
            let is_member = if is_further_shard(&member.0) {
                session.subscribed.is_some()
            } else {
                session.subscribed == Some(incarnation)
            };
            if !is_member && hub.shares.orphans.0.get_mut(&group).is_some_and(|check| check.found(&member)) {
                let (share, client_id, at) = member;
                orphans.push((ShareLeave { share, client_id, at }, OnApplied::Nothing));
            }
        }
        leaves::begin(hub, orphans);
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_removed_when_two_checks_in_a_row_find_no_subscription_for_the_same_join() {
        let mut orphans = GroupCheck::default();
        let removed = [1, 2, 1, 1].map(|number| {
            orphans.begin_pass();
            orphans.found(&("$share/g/t".to_owned(), "a".to_owned(), RequestNumber { epoch: 1, number }))
        });
        assert_eq!(removed, [false, false, false, true]);
    }
}
