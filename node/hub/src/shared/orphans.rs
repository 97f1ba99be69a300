//! Removes members of shared subscriptions whose session has no matching subscription: a join may be committed after the
//! leave that followed it. The leader of the shared subscription asks the leaders of the sessions, a page at a time.

use std::collections::BTreeSet;
use std::ops::Bound;

use holdfast_log::GroupId;
use holdfast_node_state::session::op::{Kind, RequestNumber, ShareLeave};

use crate::Hub;
use crate::proposals::on_commit::OnApplied;
use crate::sessions::session_questions::{MemberSession, SessionQuestion, ask_each};

/// Members of one page.
const MEMBERS_MAX: usize = 256;

/// Name of a shared subscription, client id of a member, and the request of its join.
type MemberKey = (String, String, RequestNumber);

/// Members that had no matching subscription. They are removed if two checks in a row find that.
#[derive(Debug, Default)]
pub(crate) struct Orphans {
    last_check: BTreeSet<MemberKey>,
    this_check: BTreeSet<MemberKey>,
}

impl Orphans {
    fn begin_check(&mut self) {
        self.last_check = std::mem::take(&mut self.this_check);
    }

    /// Notes a member without a subscription. Returns whether it is to be removed.
    fn found(&mut self, member: &MemberKey) -> bool {
        self.this_check.insert(member.clone());
        self.last_check.contains(member)
    }
}

/// Checks the members in all session groups that this node leads.
pub(crate) fn check(hub: &mut Hub) {
    hub.shares.orphans.begin_check();
    for group in hub.groups.led_session_groups().collect::<Vec<_>>() {
        check_page(hub, group, "", "");
    }
}

/// Checks the members after the member `client_id` of `share`. If a leader is missing, the check of this group ends.
fn check_page(hub: &mut Hub, group: GroupId, share: &str, client_id: &str) {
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
    let questions = members.iter().cloned().map(|((share, client_id, _), _)| {
        (hub.groups.route.session_group(&client_id), SessionQuestion::Member { share, client_id })
    });
    let questions = questions.collect();
    ask_each(hub, questions, move |hub, sessions: Vec<MemberSession>| {
        for ((member, incarnation), session) in members.into_iter().zip(sessions) {
            if session.subscribed != Some(incarnation) && hub.shares.orphans.found(&member) {
                let (share, client_id, at) = member;
                hub.push_op(group, Kind::ShareLeave(ShareLeave { share, client_id, at }), OnApplied::Nothing);
            }
        }
        if hub.groups.leads(group) {
            check_page(hub, group, &last_share, &last_id);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_removed_when_two_checks_in_a_row_find_no_subscription_for_the_same_join() {
        let mut orphans = Orphans::default();
        let removed = [1, 2, 1, 1].map(|number| {
            orphans.begin_check();
            orphans.found(&("$share/g/t".to_owned(), "a".to_owned(), RequestNumber { epoch: 1, number }))
        });
        assert_eq!(removed, [false, false, false, true]);
    }
}
