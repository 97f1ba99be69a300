//! Changes of the window of a session, with its rows and its references to offset vectors.

use super::key;
use super::offset_vectors::{OffsetVectors, put_row};
use super::record::{PendingRetained, Window, put_replay};
use crate::changes::Changes;

/// Writes a window without its replays, which have rows of their own.
pub(super) fn put_window(id: &str, window: &mut Window, changes: &mut Changes) {
    let replays = std::mem::take(&mut window.retained_replays);
    put_row(key::window(id), window, changes);
    window.retained_replays = replays;
}

/// Replaces a window by that of an operation. Of its replays only those that have changed are written.
pub(super) fn replace_window(
    id: &str,
    stored: &mut Window,
    mut new: Window,
    vectors: &mut OffsetVectors,
    changes: &mut Changes,
) {
    vectors.acquire(&mut new.next, changes);
    vectors.release(&stored.next, changes);
    let replays = &mut stored.retained_replays;
    for done in replays.drain(..replays.partition_point(|replay| replay.number < new.replays_from)) {
        changes.delete(key::replay(id, done.number));
        vectors.release(&done.below, changes);
    }
    for changed in new.retained_replays {
        add_replay(id, stored, changed, vectors, changes);
    }
    if stored.retained_replays.is_empty() {
        stored.retained_replays = Vec::new();
    }
    *stored =
        Window { retained_replays: std::mem::take(&mut stored.retained_replays), replays_from: 0, ..new };
    put_window(id, stored, changes);
}

/// Adds a replay to a window, or replaces the one with the same number.
pub(super) fn add_replay(
    id: &str,
    window: &mut Window,
    mut replay: PendingRetained,
    vectors: &mut OffsetVectors,
    changes: &mut Changes,
) {
    vectors.acquire(&mut replay.below, changes);
    put_row(key::replay(id, replay.number), &mut replay, changes);
    if let Some(old) = put_replay(&mut window.retained_replays, replay) {
        vectors.release(&old.below, changes);
    }
}
