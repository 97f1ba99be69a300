//! Refuses a SUBSCRIBE that would create a shared subscription beyond the limit. Joins in progress do not count yet.

use holdfast_log::GroupId;
use holdfast_node_channel::{Refused, ReplyTo};
use holdfast_node_state::session::op::{Kind, ShareJoin};

use super::session_questions::ask_has_share;
use crate::Hub;
use crate::proposals::on_commit::OnApplied;

/// Proposes a join if there is room, or if the shared subscription exists.
pub(crate) fn propose_join(hub: &mut Hub, from: ReplyTo, group: GroupId, join: ShareJoin) {
    let shares: u64 = hub.groups.route.all_session_groups().map(|group| hub.groups.shares_in(group)).sum();
    // A resumed session has its subscription already, so it cannot be refused.
    let is_resumed = join.at.number == 0;
    if is_resumed || shares < hub.shared.share_limit.get() {
        return hub.push_op(group, Kind::ShareJoin(join), OnApplied::Reply(from));
    }
    let boot = hub.boot();
    ask_has_share(hub, join.share.clone(), move |hub, exists| match exists {
        _ if hub.boot() != boot => {}
        true => hub.push_op(group, Kind::ShareJoin(join), OnApplied::Reply(from)),
        false => {
            hub.shared.share_limit.log_refusal(hub.clock.monotonic());
            hub.workers.reply(from, Err(Refused::Full));
        }
    });
}
