//! Search for the oldest message of each partition that a durable session or a shared subscription may still need.

use holdfast_node_base::logged_message::HistoryPosition;
use holdfast_node_base::routing::{Cover, Partition, Routing};
use holdfast_node_base::topic::bridge_state::reads_statistics;

use super::group::Sessions;
use super::record::{Core, PendingRetained, Position, SessionRecord, Subscription};

/// Positions that take as long as the look at a session itself, about.
pub(super) const SESSION_POSITIONS: usize = 8;

/// The replay of the log that is furthest behind in a partition, among the forgotten sessions or among the others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OldestReplay {
    /// It needs no message before this group time, ms.
    pub time: u64,
    /// Its session.
    pub client_id: String,
    /// Whether that has left before [`FloorSearch::forgotten_before`].
    pub is_forgotten: bool,
}

/// Searches the sessions of a group in steps.
///
/// The offsets that a session needs fall only with a hold, so the results of earlier steps stay valid.
#[derive(Debug)]
pub struct FloorSearch {
    floors: Vec<u64>,
    /// By partition. A replay needs a whole range, and its position is a time, so it is no part of the floors.
    pub replays: Vec<[Option<OldestReplay>; 2]>,
    /// Group time, ms.
    pub forgotten_before: u64,
    /// Injected fault: group time in ms from which sessions are left out.
    ignored_since: u64,
    /// Injected fault: sessions that end with their connection are left out.
    pub ignores_resumed: bool,
    /// Client id of the last session of the group that was read; `None` at the start.
    after: Option<String>,
}

impl FloorSearch {
    /// `ends`: the floor of each partition that no session reads.
    pub fn new(ends: Vec<u64>) -> Self {
        Self {
            replays: vec![[None, None]; ends.len()],
            forgotten_before: 0,
            floors: ends,
            ignored_since: u64::MAX,
            ignores_resumed: false,
            after: None,
        }
    }

    /// Injected fault: leaves out the sessions that have connected or left since this group time, ms.
    pub fn ignore_sessions_since(&mut self, time: u64) {
        self.ignored_since = time;
    }

    /// Reads sessions until they have `positions_max` positions. Returns the floors, one for each partition, when it is done.
    pub fn step(&mut self, group: &Sessions, route: Routing, positions_max: usize) -> Option<&[u64]> {
        let mut positions = 0;
        for (id, slot) in group.sessions.slots_after(self.after.as_deref()) {
            let record = &*slot.read(id);
            let is_ignored =
                record.core.since >= self.ignored_since || self.ignores_resumed && !record.core.durable();
            // The caller has the floors of integrations, whose backlog is limited.
            if record.has_claim() && record.core.configured == 0 && !is_ignored {
                for replay in &record.window.retained_replays {
                    self.note_replay(replay, &record.core, route);
                }
                lower_for_session(group, record, route, &mut self.floors);
            }
            let starts: usize = record.subscriptions.iter().map(|one| one.starts.len()).sum();
            positions += SESSION_POSITIONS + starts + record.window.flights.len();
            if positions >= positions_max {
                self.after = Some(record.core.client_id.clone());
                return None;
            }
        }
        for (_, share) in group.shares() {
            lower(&mut self.floors, share.window.next.iter().copied());
            for assignment in &share.window.assignments {
                lower_one(&mut self.floors, assignment.partition, assignment.offset);
            }
        }
        Some(&self.floors)
    }

    fn note_replay(&mut self, replay: &PendingRetained, core: &Core, route: Routing) {
        // A replay of retained messages has no position in the log.
        let Ok(HistoryPosition { time, .. }) = replay.log.parse() else { return };
        let cover = route.stored_cover(&replay.filter);
        let is_forgotten = core.has_left_before(self.forgotten_before);
        for (partition, replays) in route.all_partitions().zip(&mut self.replays) {
            let oldest = &mut replays[usize::from(is_forgotten)];
            if cover.contains(partition) && oldest.as_ref().is_none_or(|oldest| time < oldest.time) {
                *oldest = Some(OldestReplay { time, client_id: core.client_id.clone(), is_forgotten });
            }
        }
    }
}

fn lower_for_session(group: &Sessions, record: &SessionRecord, route: Routing, floors: &mut [u64]) {
    for flight in record.window.flights.iter().filter(|flight| flight.retained.is_none()) {
        lower_one(floors, flight.partition, flight.offset);
    }
    for subscription in &record.subscriptions {
        lower(floors, unread_positions(group, record, subscription, route));
    }
}

/// The first offset that a subscription has still to read, in each partition that it covers.
pub(super) fn unread_positions(
    group: &Sessions,
    record: &SessionRecord,
    subscription: &Subscription,
    route: Routing,
) -> impl Iterator<Item = Position> {
    let watermark = group.followed_by(record);
    // A shared subscription has a window of its own.
    let is_shared = subscription.filter.starts_with("$share/");
    let has_backlog = !is_shared && !reads_statistics(&subscription.filter);
    let covers = if has_backlog { route.covers(&subscription.filter) } else { Cover::None };
    let is_covered = move |start: &Position| {
        // The cover knows only the present rules.
        has_backlog && route.is_sealed(start.partition)
            || u16::try_from(start.partition).is_ok_and(|number| covers.contains(Partition::new(number)))
    };
    subscription.starts.iter().filter(is_covered).map(move |start| {
        let delivered = watermark.and_then(|watermark| watermark.get(start.partition));
        let next = record.window.next.get(start.partition).max(delivered);
        Position { next: next.unwrap_or(0).max(start.next), ..start }
    })
}

fn lower(floors: &mut [u64], positions: impl Iterator<Item = Position>) {
    for position in positions {
        lower_one(floors, position.partition, position.next);
    }
}

fn lower_one(floors: &mut [u64], partition: u32, offset: u64) {
    if let Some(floor) = floors.get_mut(partition as usize) {
        *floor = (*floor).min(offset);
    }
}
