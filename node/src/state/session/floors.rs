//! Search for the oldest message of each partition that a durable session or a shared subscription may still need.

use super::apply::Sessions;
use super::record::{Position, SessionRecord};
use crate::routing::{Partition, Routing};

/// Searches the sessions of all groups in steps.
///
/// The offsets that a session needs never fall, and later subscriptions start at `ends` or above. So earlier results
/// stay valid.
#[derive(Debug)]
pub struct FloorSearch {
    floors: Vec<u64>,
    /// Index of the current group.
    group: usize,
    /// Client id of the last session of the group that was read; `None` at the start of a group.
    after: Option<String>,
}

impl FloorSearch {
    /// `ends`: an offset of each partition below which no new subscription starts.
    pub fn new(ends: Vec<u64>) -> Self {
        Self { floors: ends, group: 0, after: None }
    }

    /// Reads at most `max` more sessions. Returns the floors, one for each partition, when all groups are done.
    pub fn step(&mut self, groups: &[Sessions], route: Routing, max: usize) -> Option<&[u64]> {
        let mut looked = 0;
        while let Some(group) = groups.get(self.group) {
            let mut last = None;
            for record in group.sessions_after(self.after.as_deref()).take(max - looked) {
                looked += 1;
                last = Some(&record.core.client_id);
                // The caller has the floors of integrations, whose backlog is limited.
                if record.core.durable() && record.core.configured == 0 {
                    lower_for_session(group, record, route, &mut self.floors);
                }
            }
            if looked == max {
                self.after = last.cloned().or(self.after.take());
                return None;
            }
            for (_, share) in group.shares() {
                lower(&mut self.floors, &share.window.next);
                for assignment in &share.window.assignments {
                    lower_one(&mut self.floors, assignment.partition, assignment.offset);
                }
            }
            self.group += 1;
            self.after = None;
        }
        Some(&self.floors)
    }
}

fn lower_for_session(group: &Sessions, record: &SessionRecord, route: Routing, floors: &mut [u64]) {
    let watermark = group.watermarks.followed_by(record);
    for flight in record.window.flights.iter().filter(|flight| flight.retained.is_none()) {
        lower_one(floors, flight.partition, flight.offset);
    }
    // The position of a replay is a time and no offset, so its partitions stay whole until it ends.
    for replay in record.window.retained_replays.iter().filter(|replay| !replay.log.is_empty()) {
        let covers = route.covers(&replay.filter);
        for partition in route.all_partitions().filter(|partition| covers.contains(*partition)) {
            lower_one(floors, partition.get().into(), 0);
        }
    }
    // A shared subscription has a window of its own.
    for subscription in record.subscriptions.iter().filter(|one| !one.filter.starts_with("$share/")) {
        let covers = route.covers(&subscription.filter);
        for start in subscription.starts.iter() {
            let Ok(number) = u16::try_from(start.partition) else { continue };
            if !covers.contains(Partition::new(number)) {
                continue;
            }
            let delivered = watermark.and_then(|watermark| watermark.get(start.partition));
            let next = record.window.next.get(start.partition).max(delivered);
            lower_one(floors, start.partition, next.unwrap_or(0).max(start.next));
        }
    }
}

fn lower(floors: &mut [u64], positions: &[Position]) {
    for position in positions {
        lower_one(floors, position.partition, position.next);
    }
}

fn lower_one(floors: &mut [u64], partition: u32, offset: u64) {
    if let Some(floor) = floors.get_mut(partition as usize) {
        *floor = (*floor).min(offset);
    }
}
