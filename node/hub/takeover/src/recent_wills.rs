//! The wills that were published lately, so that the next connection of each client id can follow its will at all subscribers.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use holdfast_node_base::message::{Dependencies, Dependency, Path, PathMasks, PathPoint, Via};
use holdfast_node_state::session::op::Attach;
use prost::bytes::Bytes;

use super::context::Context;

/// A will is remembered for as long as a message of the same connection would be a dependency.
const KEPT: Duration = Duration::from_secs(PathMasks::IDLE_SECONDS as u64);

/// The last will of each client id, by the hash that records have of it. Times are monotonic.
#[derive(Debug, Default)]
pub(super) struct RecentWills {
    places: HashMap<u64, Dependency>,
    /// The oldest first.
    ends: VecDeque<(Duration, u64, Dependency)>,
    /// Time of the first tick. Wills from before this boot are unknown.
    began_at: Option<Duration>,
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
    ///
    /// Soon after a start there may be one that is unknown. A client with a will then gets the start of that will's log, so that
    /// its QoS 0 still waits for backlogs.
    pub(super) fn place_of(&self, attach: &Attach, cx: &Context<'_>) -> Bytes {
        let known = self.places.get(&cx.view.publisher(&attach.client_id)).copied();
        let may_lack = self.began_at.is_none_or(|began_at| cx.now < began_at + KEPT);
        let presumed = attach.will.as_ref().filter(|_| may_lack).map(|will| Dependency {
            path: Path { sender: cx.own.node, via: Via::Log(cx.route.partition(&will.topic).get()) },
            committed: PathPoint::default(),
            pending: 0,
        });
        Dependency::encode_all(known.or(presumed).into_iter().collect())
    }

    pub(super) fn remove_old(&mut self, now: Duration) {
        self.began_at.get_or_insert(now);
        while let Some((_, publisher, place)) = self.ends.pop_front_if(|(end, ..)| *end <= now) {
            if self.places.get(&publisher) == Some(&place) {
                self.places.remove(&publisher);
            }
        }
        if self.ends.is_empty() {
            // Frees the memory that the wills of a dead node took.
            *self = Self { began_at: self.began_at, ..Self::default() };
        }
    }
}
