//! The messages of QoS 1 that the members of this worker have just finished. A dispatcher commits that only some time later, so its
//! successor is told again.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use holdfast_node_channel::{ConnectionKey, MessageOutcome, ShareHeld};
use holdfast_node_tail::origin::LogPosition;

/// Time for which a message is kept. A planned move ends sooner. Unit: ms.
const AGE_MAX: u64 = 3_000;
/// Messages, at most. Beyond that the oldest are forgotten, and may be delivered again.
const MESSAGES_MAX: usize = 1 << 17;

/// By connection and shard.
pub(super) type FinishedByMember = BTreeMap<(ConnectionKey, Arc<str>), Vec<ShareHeld>>;

#[derive(Debug)]
struct FinishedMessage {
    /// Monotonic time, ms.
    at: u64,
    key: ConnectionKey,
    share: Arc<str>,
    position: LogPosition,
    outcome: MessageOutcome,
}

/// The oldest first.
#[derive(Debug, Default)]
pub(crate) struct RecentlyFinished(VecDeque<FinishedMessage>);

impl RecentlyFinished {
    #[inline]
    pub(super) fn push(
        &mut self,
        at: u64,
        key: ConnectionKey,
        share: Arc<str>,
        position: LogPosition,
        outcome: MessageOutcome,
    ) {
        if self.0.len() == MESSAGES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(FinishedMessage { at, key, share, position, outcome });
    }

    /// Forgets the old ones. `now` is monotonic, ms.
    pub(crate) fn forget_old(&mut self, now: u64) {
        self.0.drain(..self.0.partition_point(|message| message.at + AGE_MAX < now));
        if self.0.is_empty() {
            self.0.shrink_to_fit();
        }
    }

    /// Those of the shards for which `is_wanted` holds.
    pub(super) fn of(&self, is_wanted: impl Fn(&Arc<str>) -> bool) -> FinishedByMember {
        let mut found = FinishedByMember::new();
        for FinishedMessage { key, share, position, outcome, .. } in
            self.0.iter().filter(|one| is_wanted(&one.share))
        {
            let LogPosition { partition, offset } = *position;
            let finished = ShareHeld {
                partition: partition.into(),
                offset,
                outcome: (*outcome).into(),
                ..ShareHeld::default()
            };
            found.entry((*key, Arc::clone(share))).or_default().push(finished);
        }
        found
    }
}
