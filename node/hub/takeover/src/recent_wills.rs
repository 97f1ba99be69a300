//! The wills that were published lately, so that the next connection of each client id can follow its will at all subscribers.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use holdfast_node_base::message::{Dependencies, Dependency, PathMasks};
use prost::bytes::Bytes;

/// A will is remembered for as long as a message of the same connection would be a dependency.
const KEPT: Duration = Duration::from_secs(PathMasks::IDLE_SECONDS as u64);

/// The last will of each client id, by the hash that records have of it. Times are monotonic.
#[derive(Debug, Default)]
pub(super) struct RecentWills {
    places: HashMap<u64, Dependency>,
    /// The oldest first.
    ends: VecDeque<(Duration, u64, Dependency)>,
}

impl RecentWills {
    /// Notes the place of a will, as an `OutboxDone` has it.
    pub(super) fn insert(&mut self, publisher: u64, place: &[u8], now: Duration) {
        if let Some(place) = Dependencies(place).next() {
            self.places.insert(publisher, place);
            self.ends.push_back((now + KEPT, publisher, place));
        }
    }

    /// The place of the last will of a client id, encoded. It is empty if there is none.
    pub(super) fn place_of(&self, publisher: u64) -> Bytes {
        Dependency::encode_all(self.places.get(&publisher).copied().into_iter().collect())
    }

    pub(super) fn remove_old(&mut self, now: Duration) {
        while let Some((_, publisher, place)) = self.ends.pop_front_if(|(end, ..)| *end <= now) {
            if self.places.get(&publisher) == Some(&place) {
                self.places.remove(&publisher);
            }
        }
        if self.ends.is_empty() {
            // Frees the memory that the wills of a dead node took.
            *self = Self::default();
        }
    }
}
