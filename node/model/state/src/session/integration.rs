//! The session of an integration: its row in the meta group decides about subscriptions and cursor.

use std::collections::BTreeMap;

use holdfast_node_base::topic::is_reserved;

use super::generations::generations;
use super::group::Sessions;
use super::key;
use super::offset_vectors::put_row;
use super::op::{Configure, RecordTarget};
use super::outcome::Outcome;
use super::record::{
    Core, NEVER, PendingRetained, Position, Positions, SessionRecord, Stage, Subscription, position,
};
use crate::changes::Changes;

/// The next offset of each partition that a session reads. `next` are the positions of its window.
pub fn cursor(record: &SessionRecord, next: &Positions) -> BTreeMap<u32, u64> {
    let mut cursor = BTreeMap::new();
    for start in record.subscriptions.iter().flat_map(|subscription| subscription.starts.iter()) {
        let from = next.get(start.partition).unwrap_or(0).max(start.next);
        let lowest = cursor.entry(start.partition).or_insert(from);
        *lowest = from.min(*lowest);
    }
    cursor
}

impl Sessions {
    /// The lowest offset that a session needs of each partition: that of its cursor, or of an unfinished message.
    pub fn needed_offsets(&self, record: &SessionRecord) -> BTreeMap<u32, u64> {
        let mut floors = cursor(record, &self.positions(record));
        for flight in record.window.flights.iter().filter(|flight| flight.retained.is_none()) {
            let floor = floors.entry(flight.partition).or_insert(flight.offset);
            *floor = flight.offset.min(*floor);
        }
        floors
    }

    pub(super) fn record_target(&mut self, op: &RecordTarget, changes: &mut Changes) -> Outcome {
        self.if_owner(&op.client_id, op.target.epoch, changes, |this, changes| {
            let core = &mut this.session(&op.client_id).core;
            let before = core.clone();
            core.target = Some(Box::new(op.target.clone()));
            if !generations(core).is_empty() {
                // Outputs may go to any partition, and the record has a range for each.
                core.token_partitions = op.target.written.iter().map(|range| range.partition).collect();
            }
            changes.put(key::core(&op.client_id), core);
            this.end_generations(&before, changes);
        })
    }

    /// Applies a version of the row, once. It creates the session if there is none, and takes it from its owner, whose
    /// windows would overwrite the new cursor.
    pub(super) fn configure(&mut self, stamp: u64, op: &Configure, changes: &mut Changes) -> Outcome {
        let id = &op.client_id;
        if let Some(&Core { configured, owner, epoch, .. }) = self.sessions.get(id).map(|record| &record.core)
        {
            if configured != op.replaces {
                return Outcome::Stale;
            }
            if let Some(owner) = owner {
                self.previous_owners.add(id, owner, epoch, changes);
                self.freeze_tail(id, changes);
                self.disconnect(stamp, id, changes);
            }
            self.previous_owners.changed_by_operator(id, changes);
            if configured < op.created {
                // It belongs to a deleted integration with the same name.
                self.end_session(id, changes);
            }
        }
        self.counter += 1;
        changes.put_counter(self.counter);
        let (epoch, incarnation) = (self.counter, self.number | self.counter);
        let core = Core {
            client_id: id.clone(),
            epoch,
            incarnation,
            expiry: NEVER,
            since: stamp,
            level: 5,
            next_token: 1,
            ..Core::default()
        };
        if self.sessions.key(id).is_none() {
            self.insert(core);
        }
        let record = self.sessions.get_mut(id).expect("it was found or inserted");
        self.totals.subscriptions -= record.subscriptions.len() as u64;
        record.subscriptions.iter().for_each(|old| changes.delete(key::subscription(id, &old.filter)));
        record.window.retained_replays.iter().for_each(|old| changes.delete(key::replay(id, old.number)));
        self.vectors.release_record(record, changes);
        let before = record.core.clone();
        change_record(record, op);
        self.totals.subscriptions += record.subscriptions.len() as u64;
        for new in &mut record.subscriptions {
            self.vectors.acquire(&mut new.starts, changes);
            put_row(key::subscription(id, &new.filter), new, changes);
        }
        changes.put(key::core(id), &record.core);
        let window = std::mem::take(&mut record.window);
        self.set_window(id, window, changes);
        self.end_generations(&before, changes);
        Outcome::Done
    }
}

/// Changes subscriptions and window of a session that has no owner.
fn change_record(record: &mut SessionRecord, op: &Configure) {
    let mut next = cursor(record, &record.window.next);
    let window = &mut record.window;
    for to in record.core.target.iter_mut().flat_map(|target| std::mem::take(&mut target.rewind)) {
        next.insert(to.partition, to.next);
        window.ahead.retain(|ahead| ahead.partition != to.partition);
        window.flights.retain(|flight| flight.partition != to.partition || flight.retained.is_some());
    }
    for change in op.cursor_changes.iter().filter(|change| change.after >= record.core.configured) {
        next.extend(change.seek.iter().map(|to| (to.partition, to.next)));
        window.ahead.retain(|ahead| position(&change.seek, ahead.partition).is_none());
        if let Some(target) = &mut record.core.target {
            target.written.retain(|range| position(&change.seek, range.partition).is_none());
        }
        window.flights.retain_mut(|flight| {
            let stays = position(&change.seek, flight.partition).is_none()
                && change.skip != Some(Position { partition: flight.partition, next: flight.offset });
            if !stays && flight.qos == 2 {
                // The target of a bridge may keep the Packet Identifier until its PUBREL.
                flight.set_stage(Stage::Released);
            }
            stays || flight.qos == 2
        });
    }
    let at = |start: &Position| Position {
        next: next.get(&start.partition).copied().unwrap_or(start.next),
        ..*start
    };
    window.next = op.starts.iter().map(at).collect();
    window.retained_replays.retain(|replay| op.subscriptions.iter().any(|one| one.filter == replay.filter));
    let old = std::mem::take(&mut record.subscriptions);
    for wanted in &op.subscriptions {
        let filter = wanted.filter.clone();
        if op.retained && !is_reserved(&filter) && old.iter().all(|old| old.filter != filter) {
            let number = window.retained_replays.last().map_or(1, |last| last.number + 1);
            let (filter, below) = (filter.clone(), window.next.clone());
            window.retained_replays.push(PendingRetained { filter, below, number, ..Default::default() });
        }
        let is_read = |next: &Position| {
            wanted.partition.is_none_or(|one| one == next.partition)
                || wanted.sealed.contains(&next.partition)
        };
        let starts = window.next.iter().filter(is_read).collect();
        record.subscriptions.push(Subscription {
            filter,
            options: wanted.options,
            starts,
            ..Default::default()
        });
    }
    record.core.configured = op.version;
}
