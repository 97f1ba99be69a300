//! Frees the memory of old entries, and the memtables of an idle node.
//!
//! A cache that only a size bounds is full on every node after some time. With an age as well, the memory of a node follows
//! its share of the traffic.

use std::collections::VecDeque;

use super::counters::EngineFigures;
use super::groups::Groups;
use crate::config::Config;
use crate::id::{GroupId, Index};
use crate::journal::Journal;

/// Samples in `Config::tail_cache_age`. The entries between two samples are evicted at once, so the engine pauses only briefly.
const SAMPLES: u64 = 60;
/// A node is idle if it writes less than this part of `Config::state_flush_bytes` in `Config::tail_cache_age`.
const IDLE_BYTES_DIVISOR: u64 = 512;
/// An idle node flushes after this part of `Config::state_flush_bytes`. These are far more bytes than the limit
/// for being idle, so a slow load makes few files.
const FLUSH_BYTES_DIVISOR: u64 = 32;

/// Progress of the engine at one tick.
struct ProgressSample {
    tick: u64,
    /// Bytes written to log and state since the start.
    written_bytes: u64,
    applied: Vec<(GroupId, Index)>,
}

/// The recent progress of the engine.
#[derive(Default)]
pub(super) struct CacheExpiry {
    /// Ticks since the start.
    tick: u64,
    /// The samples of the last `Config::tail_cache_age`. The oldest is first.
    samples: VecDeque<ProgressSample>,
    /// Bytes written to log and state when the last flush of an idle node became due.
    written_bytes_at_flush: u64,
    is_flush_due: bool,
}

impl CacheExpiry {
    /// Advances by one tick. Evicts the entries that were applied more than `Config::tail_cache_age` ago.
    pub(super) fn tick(
        &mut self,
        config: &Config,
        groups: &Groups,
        journal: &Journal,
        figures: EngineFigures,
    ) {
        let age_ticks = config.tail_cache_age.as_millis() / config.tick.as_millis();
        let (age_ticks, tick) = (u64::try_from(age_ticks).unwrap_or(u64::MAX), self.tick + 1);
        self.tick = tick;
        if !tick.is_multiple_of(age_ticks.div_ceil(SAMPLES).max(1)) {
            return;
        }
        let written_bytes = figures.log_bytes + figures.state_bytes;
        let applied =
            groups.all_running().map(|(group, replica)| (group, replica.progress.applied)).collect();
        self.samples.push_back(ProgressSample { tick, written_bytes, applied });
        let Some(expired) = self.samples.pop_front_if(|oldest| tick - oldest.tick >= age_ticks) else {
            return;
        };
        for (group, applied) in expired.applied {
            journal.evict_through(group, applied);
        }
        let is_idle = written_bytes - expired.written_bytes < config.state_flush_bytes / IDLE_BYTES_DIVISOR;
        if is_idle
            && written_bytes - self.written_bytes_at_flush > config.state_flush_bytes / FLUSH_BYTES_DIVISOR
        {
            (self.is_flush_due, self.written_bytes_at_flush) = (true, written_bytes);
        }
    }

    /// Whether the node has become idle, and its memtables wait for a flush.
    pub(super) fn is_flush_due(&self) -> bool {
        self.is_flush_due
    }

    /// Notes that a flush begins. Returns whether it has to include the log.
    pub(super) fn take_due_flush(&mut self) -> bool {
        std::mem::take(&mut self.is_flush_due)
    }
}

/// Evicts applied entries until the cache keeps its limit.
pub(super) fn evict_to_limit(config: &Config, groups: &Groups, journal: &Journal) {
    journal.evict();
    // The journal stops at the largest tail if none of that is applied, as is usual with large messages.
    for (group, replica) in groups.all_running() {
        if journal.cached_bytes() <= config.tail_cache_bytes {
            return;
        }
        journal.evict_through(group, replica.progress.applied);
    }
}
