//! The limits of the log, each with its unit, default, range and price.

use std::ops::RangeInclusive;
use std::time::Duration;

/// Settings of the log engine. The same on every node of a cluster, except the memory limits.
#[derive(Clone, Debug)]
pub struct Config {
    /// Length of one tick. Unit: time, default 50 ms, 1 ms or more. A shorter tick fails over sooner
    /// and costs about 0.3 microseconds per group and tick on a leader.
    pub tick: Duration,
    /// Ticks between two heartbeats of a leader. Default 2, 1 or more.
    pub heartbeat_ticks: u32,
    /// Ticks without a leader before an election: each replica draws one number of this range per term.
    /// Default 10..=20. Must start above `heartbeat_ticks`, and well above the longest stall of a disk, or a
    /// slow sync ends a leadership.
    pub election_ticks: RangeInclusive<u32>,
    /// Bytes of entries in one append to a follower; a larger entry goes alone. Default 1 MiB.
    pub message_bytes_max: u64,
    /// Unacknowledged appends to one follower. Default 64. Their bytes have a budget for each node, which follows the link
    /// and is at most half of `uncommitted_bytes_max`.
    pub inflight_messages_max: u32,
    /// Bytes that one group has proposed and not committed; beyond it proposals are refused with
    /// `Refusal::Full`. Default 32 MiB, at least `message_bytes_max`. Groups with a history also refuse them while the node has
    /// more than this unsynced, and drop appends above twice as much.
    pub uncommitted_bytes_max: u64,
    /// Bytes of committed entries that one group gives to the node per turn. Default 4 MiB. Bounds how long
    /// one busy group delays the others.
    pub committed_bytes_max: u64,
    /// Bytes of recent entries kept in memory for all groups together. Default 64 MiB. Readers of
    /// the tail pay no disk read; each group keeps at least its last entry, if that has at most 64 KiB.
    pub tail_cache_bytes: u64,
    /// Time for which an applied entry stays in memory. Default 60 s. A node that writes less than a 512th of
    /// `state_flush_bytes` in this time is idle; see `Engine::wants_idle_flush`.
    pub tail_cache_age: Duration,
    /// Bytes of a group's log between two marks. Default 256 KiB. Retention cuts at marks, and a
    /// cold read searches between two of them; a mark costs 40 bytes of memory.
    pub mark_bytes: u64,
    /// Bytes of derived state written since the last flush at which `Engine::wants_flush` turns
    /// true. Default 64 MiB.
    /// It also does after four times as many bytes of log. Both bound what a restart replays.
    pub state_flush_bytes: u64,
    /// Entries behind the flushed applied index that a group without history keeps. Default 1024.
    /// A follower that lags by less needs no snapshot. Of those that all replicas have, about 1 MiB is kept at most.
    pub keep_entries: u64,
    /// Bytes of its log that a group without history keeps for an absent voter, in addition to
    /// `keep_entries`. Default 64 MiB. A voter that lags by more needs a snapshot.
    pub keep_bytes: u64,
    /// Bytes of one chunk of a snapshot or a history. Default 1 MiB, 1 or more. A larger row or entry
    /// goes alone. Memory: four of them per transfer at worst.
    pub chunk_bytes: u64,
    /// Bytes of snapshots and histories that this node sends per tick, and bytes that it reads or installs
    /// per tick. Default 4 MiB, which is 80 MiB a second; 1 or more. With less, replicas take longer to catch
    /// up, and disturb the others less. One chunk may exceed the limit; the next ticks make up for it. A node
    /// that writes new entries sends less, down to a half.
    pub bulk_bytes_per_tick: u64,
    /// Bytes of old entries that a busy node reads from disk per tick for followers that catch up, or 1.5
    /// times the bytes that it wrote in the last tick, if that is more. Default 512 KiB, which is 10 MiB a
    /// second; 1 or more. An idle node reads up to `bulk_bytes_per_tick`.
    pub catch_up_bytes_per_tick: u64,
    /// Whether one `collect` gives the driver little to do, so that it can end its turn in time. Default false. A replica
    /// without history that does not lead then applies one entry, and a snapshot comes in `Effects::snapshot_rows`.
    pub in_steps: bool,
    /// Rule of Raft to break on purpose, so that a test can see its checker fail. Default none. Ignored in
    /// builds without debug assertions.
    pub sabotage: Option<Sabotage>,
}

/// Rule of Raft that replicas break on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sabotage {
    /// A replica gives its vote to every candidate of a term.
    VoteTwice,
    /// A replica votes for candidates that lack what it has.
    VoteBlindly,
    /// A replica accepts appends without comparing the terms.
    AppendBlindly,
    /// Votes and acknowledgements leave before their write.
    AnswerBeforeSync,
    /// Output that has nothing to write does not wait for earlier writes.
    EmptyReadyPassesWrite,
    /// The end of a write also confirms the next one.
    ConfirmOpenWrite,
    /// A leader reveals the commit of a change of members before that is on its disk.
    RevealChangeEarly,
    /// A leader with a stalled disk goes on.
    LeadWhileStalled,
}

impl Sabotage {
    pub(crate) fn is_in(self, injected: Option<Self>) -> bool {
        cfg!(debug_assertions) && injected == Some(self)
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            tick: Duration::from_millis(50),
            heartbeat_ticks: 2,
            election_ticks: 10..=20,
            message_bytes_max: MIB,
            inflight_messages_max: 64,
            uncommitted_bytes_max: 32 * MIB,
            committed_bytes_max: 4 * MIB,
            tail_cache_bytes: 64 * MIB,
            tail_cache_age: Duration::from_secs(60),
            mark_bytes: 256 * 1024,
            state_flush_bytes: 64 * MIB,
            keep_entries: 1024,
            keep_bytes: 64 * MIB,
            chunk_bytes: MIB,
            bulk_bytes_per_tick: 4 * MIB,
            catch_up_bytes_per_tick: MIB / 2,
            in_steps: false,
            sabotage: None,
        }
    }
}

impl Config {
    /// Checks the settings.
    ///
    /// # Errors
    ///
    /// The first rule that the settings break.
    pub fn check(&self) -> Result<(), &'static str> {
        let first = *self.election_ticks.start();
        match () {
            () if self.tick < Duration::from_millis(1) => Err("tick must be 1 ms or more"),
            () if self.heartbeat_ticks == 0 => Err("heartbeat_ticks must be 1 or more"),
            () if first <= self.heartbeat_ticks => Err("election_ticks must start above heartbeat_ticks"),
            () if self.election_ticks.is_empty() => Err("election_ticks must not be empty"),
            () if self.inflight_messages_max == 0 => Err("inflight_messages_max must be 1 or more"),
            () if self.uncommitted_bytes_max < self.message_bytes_max => {
                Err("uncommitted_bytes_max must be message_bytes_max or more")
            }
            () if self.chunk_bytes == 0 => Err("chunk_bytes must be 1 or more"),
            () if self.bulk_bytes_per_tick == 0 => Err("bulk_bytes_per_tick must be 1 or more"),
            () if self.catch_up_bytes_per_tick == 0 => Err("catch_up_bytes_per_tick must be 1 or more"),
            () if self.mark_bytes == 0 => Err("mark_bytes must be 1 or more"),
            () => Ok(()),
        }
    }
}

const MIB: u64 = 1024 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_allowed() {
        assert_eq!(Config::default().check(), Ok(()));
    }

    #[test]
    fn an_election_must_outlast_a_heartbeat() {
        let config = Config { heartbeat_ticks: 10, ..Config::default() };
        assert!(config.check().is_err());
    }
}
