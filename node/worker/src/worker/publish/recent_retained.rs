//! The topics to which each client has lately published retained QoS 0, while a cluster has shared subscriptions.
//!
//! Those without a key take stored and routed messages as they arrive. Between nodes the
//! two overtake each other, so a plain message to such a topic must wait for the commit of the retained one before it.

use std::collections::HashSet;
use std::hash::BuildHasher;

use foldhash::fast::{FixedState, RandomState};
use holdfast_node_base::message::{PathMasks, Record};
use holdfast_node_channel::shared_state::SharedState;
use holdfast_node_context::environment::Environment;

/// Time for which a topic is remembered at least, ms. No message waits for one that is older.
const GENERATION_MS: u64 = PathMasks::IDLE_SECONDS as u64 * 1_000;
/// Topics of one generation. With more, every topic counts as recent.
const TOPICS_MAX: usize = 65_536;

/// The recent topics of one worker, as hashes of publisher and topic.
#[derive(Debug, Default)]
pub(super) struct RecentRetained {
    /// The present generation, and the one before.
    generations: [HashSet<u64, RandomState>; 2],
    /// Monotonic time at which the next generation begins, ms.
    next_at: u64,
}

fn key_of(record: &Record<'_>) -> u64 {
    FixedState::default().hash_one((record.publisher, record.topic))
}

fn is_needed(shared: &SharedState) -> bool {
    shared.has_shares() && !shared.is_single_node()
}

impl RecentRetained {
    pub(super) fn note(&mut self, env: &Environment, record: &Record<'_>) {
        if !record.is_retained_qos0() || !is_needed(&env.context.shared) {
            return;
        }
        let [present, former] = &mut self.generations;
        if env.now.monotonic >= self.next_at {
            *former = std::mem::take(present);
            self.next_at = env.now.monotonic + GENERATION_MS;
        }
        if present.len() < TOPICS_MAX {
            present.insert(key_of(record));
        }
    }

    /// Whether a plain message has to wait for the commits of its connection.
    pub(super) fn holds_back(&self, shared: &SharedState, plain: &Record<'_>) -> bool {
        let has_topic =
            |topics: &HashSet<_, _>| topics.len() >= TOPICS_MAX || topics.contains(&key_of(plain));
        is_needed(shared) && self.generations.iter().any(has_topic)
    }
}
