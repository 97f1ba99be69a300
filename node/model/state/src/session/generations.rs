//! The generations of a republish integration. When one ends, the partitions forget its tokens like those of a session.

use std::collections::BTreeSet;

use holdfast_node_base::message::Generation;

use super::group::Sessions;
use super::previous_owners::EndedSession;
use super::record::Core;
use crate::changes::Changes;

/// The generations that a session has recorded.
pub(super) fn generations(core: &Core) -> BTreeSet<Generation> {
    let ranges = core.target.iter().flat_map(|target| &target.written);
    ranges.filter_map(|range| Generation::of(range.generation)).collect()
}

impl Sessions {
    /// Ends the generations that a session had `before` a change, and has no longer.
    pub(super) fn end_generations(&mut self, before: &Core, changes: &mut Changes) {
        let id = &before.client_id;
        for generation in generations(before) {
            if self.sessions.get(id).is_some_and(|record| generations(&record.core).contains(&generation)) {
                continue;
            }
            let partitions = before.token_partitions.clone();
            let ended = EndedSession { incarnation: generation.get(), epoch: before.epoch, partitions };
            let tokens = self.previous_owners.session_ended(id, ended, changes);
            self.forget_tokens(id, tokens, changes);
        }
    }
}
