//! Connects the clock of the hub with the meta group, which keeps the offsets between stamps and dates.

use holdfast_node_base::clock::jump_text;
use holdfast_node_base::routing::META;
use holdfast_node_state::meta::MetaKind;
use holdfast_node_time::HubClock;

use crate::groups::table::Groups;
use crate::proposals::on_commit::OnCommit;
use crate::serving::Serving;

/// Begins a turn of the clock. After a jump the leader of the meta group proposes new offsets.
pub(crate) fn follow_clocks(clock: &mut HubClock, groups: &Groups, serving: Option<&mut Serving>) {
    if let Some(offsets) = clock.begin_turn(groups.meta().count(), serving.is_some())
        && let Some(serving) = serving
        && groups.leads(META)
        && serving.proposals.pending(META) == 0
    {
        serving.proposals.push_meta(MetaKind::DateOffsets(offsets), OnCommit::Nothing);
    }
}

/// Tells the operator of a committed jump.
pub(crate) fn log(ahead_ms: i64) {
    tracing::warn!(
        "the clock {}; dates follow it, but the jump does not make any session or message expire",
        jump_text(ahead_ms)
    );
}
