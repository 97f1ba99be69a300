//! Connects the clock of the hub with the meta group, which keeps the offsets between stamps and dates.

use holdfast_log::Term;
use holdfast_node_base::clock::jump_text;
use holdfast_node_base::routing::META;
use holdfast_node_state::meta::{DATE_OFFSETS_LEVEL, MetaKind};

use crate::groups::group_time::HubClock;
use crate::groups::table::Groups;
use crate::proposals::on_commit::OnCommit;
use crate::serving::Serving;

/// Follows the wall clocks. After a jump the leader of the meta group proposes new offsets.
pub(crate) fn follow_clocks(clock: &mut HubClock, groups: &Groups, serving: Option<&mut Serving>) {
    if let Some(offsets) = clock.update(groups.node, groups.meta().count())
        && let Some(serving) = serving
        && groups.leads(META)
        && groups.meta().level() >= DATE_OFFSETS_LEVEL
        && serving.proposals.pending(META) == 0
    {
        serving.proposals.push_meta(MetaKind::DateOffsets(offsets), OnCommit::Nothing);
    }
}

/// Follows the meta group, which has applied an entry of `term`.
pub(crate) fn follow_meta(clock: &mut HubClock, groups: &Groups, term: Term) {
    let meta = groups.meta();
    // Until it is a member, a node does not know how many clocks are a majority.
    let is_member = meta.node(groups.node.get()).is_some();
    let is_present_term = groups.engine.status(META).is_some_and(|status| status.role.term == term);
    clock.load_offsets(meta.date_offsets(), is_member && is_present_term);
    // The downtime is added at once: this turn may close the earlier boots, which starts the expiry of their sessions.
    follow_clocks(clock, groups, None);
}

/// Tells the operator of a committed jump.
pub(crate) fn log(ahead_ms: i64) {
    tracing::warn!(
        "the clock {}; dates follow it, but the jump does not make any session or message expire",
        jump_text(ahead_ms)
    );
}
