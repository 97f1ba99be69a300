//! The steps of a reshape in a session group: it freezes, imports and removes rows, and thaws.
//!
//! Invariant: while a group is frozen, each of its rows is imported with one value only, whoever sends it and how often.

use super::consumer_groups::RowChange;
use super::group::Sessions;
use super::offset_vectors::put_row;
use super::op::{Kind, MovedNames, OfSession, ReshapeOp, ReshapeStep, RowKind};
use super::outcome::Outcome;
use super::record::{SessionRecord, Subscription};
use super::windows::add_replay;
use super::{key, sweep};
use crate::changes::Changes;

/// Whether a frozen group applies an operation. Outboxes still empty themselves after their groups are frozen.
pub(super) fn counts_when_frozen(op: &Kind) -> bool {
    matches!(
        op,
        Kind::Reshape(_)
            | Kind::OutboxDone(_)
            | Kind::ShareLeave(_)
            | Kind::ProducerFenced(_)
            | Kind::RegisterProducer(_)
    )
}

pub(super) fn apply(group: &mut Sessions, stamp: u64, op: &ReshapeOp, changes: &mut Changes) -> Outcome {
    match &op.step {
        Some(ReshapeStep::Freeze(())) => {
            sweep::step(group, stamp, changes);
            if group.totals.connected == 0
                && group.previous_owners.is_empty()
                && !group.is_deadline_due(stamp)
            {
                freeze(group, changes);
            }
        }
        Some(ReshapeStep::Import(moved)) => {
            freeze(group, changes);
            for row in moved.rows.iter().filter_map(|row| row.kind.as_ref()) {
                import(group, stamp, row, changes);
                group.sessions.encode_oldest();
            }
        }
        Some(ReshapeStep::Remove(names)) => remove(group, names, changes),
        Some(ReshapeStep::Thaw(())) => {
            group.is_frozen = false;
            changes.delete(key::FROZEN.to_vec());
        }
        None => return Outcome::Stale,
    }
    Outcome::Done
}

fn freeze(group: &mut Sessions, changes: &mut Changes) {
    group.is_frozen = true;
    changes.put_bytes(key::FROZEN.to_vec(), Vec::new());
}

fn import(group: &mut Sessions, stamp: u64, row: &RowKind, changes: &mut Changes) {
    match row {
        RowKind::Session(record) => import_session(group, record, changes),
        RowKind::OfSession(part) => import_part(group, part, changes),
        RowKind::Share(window) => group.shares.import(window, changes),
        RowKind::Member(member) => group.shares.import_member(member, changes),
        RowKind::Credential(row) => group.access.import_credential(&row.name, &row.value, stamp, changes),
        RowKind::ConsumerGroup(change) => group.consumer_groups.change(change, changes),
    }
}

fn import_session(group: &mut Sessions, record: &SessionRecord, changes: &mut Changes) {
    let id = &record.core.client_id;
    // The moved core has all intents.
    group.intent_rows.remove_session(id, changes);
    match group.sessions.get_mut(id) {
        // A move changes neither the user nor the deadlines of a session.
        Some(known) => known.core = record.core.clone(),
        None => group.load_core(record.core.clone()),
    }
    changes.put(key::core(id), &record.core);
    group.set_window(id, record.window.clone(), changes);
}

fn import_part(group: &mut Sessions, part: &OfSession, changes: &mut Changes) {
    let id = &part.client_id;
    let Some(record) = group.sessions.get_mut(id) else { return };
    if let Some(replay) = part.replay.clone() {
        add_replay(id, &mut record.window, replay, &mut group.vectors, changes);
    }
    let Some(mut new) = part.subscription.clone() else { return };
    group.vectors.acquire(&mut new.starts, changes);
    put_row(key::subscription(id, &new.filter), &mut new, changes);
    match record.subscriptions.binary_search_by(|old: &Subscription| old.filter.cmp(&new.filter)) {
        Ok(at) => {
            let old = std::mem::replace(&mut record.subscriptions[at], new);
            group.vectors.release(&old.starts, changes);
        }
        Err(_) => {
            record.add([new].into_iter());
            group.totals.subscriptions += 1;
        }
    }
}

fn remove(group: &mut Sessions, names: &MovedNames, changes: &mut Changes) {
    for id in &names.sessions {
        group.remove_session(id, changes);
    }
    for name in &names.shares {
        group.shares.remove(name, changes);
    }
    for name in &names.credentials {
        group.access.remove_credential(name, changes);
    }
    for id in &names.consumer_groups {
        group.consumer_groups.change(&RowChange { group: id.clone(), ..RowChange::default() }, changes);
    }
}
