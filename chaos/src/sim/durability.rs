//! Checks each Raft message against the disk of its sender, at the moment when it leaves.

use bytes::Bytes;
use holdfast_log::StoreError;

use super::disk::SimDisk;
use crate::rows::{self, u64_at};

/// Raft's numbers of message types.
const APPEND: u8 = 3;
const APPEND_RESPONSE: u8 = 4;
const VOTE: u8 = 5;
const VOTE_RESPONSE: u8 = 6;
const HEARTBEAT: u8 = 8;
const HEARTBEAT_RESPONSE: u8 = 9;

/// Panics if the message promises what the disk does not have. Its form is that of `log/src/message.rs`.
pub(super) fn check(message: &Bytes, disk: &SimDisk) -> Result<(), StoreError> {
    let (kind, accepts) = (message[1], message[2] == 0);
    let group = u32::from_le_bytes(message[4..8].try_into().expect("four bytes"));
    let [to, from, term, index, commit] =
        [8, 16, 24, 40, 48].map(|at| u64_at(message, at).expect("it has a header"));
    if !(APPEND..=HEARTBEAT_RESPONSE).contains(&kind) {
        return Ok(());
    }
    let (stored_term, stored_commit) = rows::vote(disk, group)?.unwrap_or_default();
    let is_stored = match kind {
        _ if stored_term != term => stored_term > term,
        VOTE => rows::voted_for(disk, group)? == Some(from),
        VOTE_RESPONSE if accepts => rows::voted_for(disk, group)? == Some(to),
        APPEND_RESPONSE if accepts => index <= stored_commit || rows::entry_at(disk, group, index)?.is_some(),
        _ => true,
    };
    assert!(
        is_stored,
        "a message is ahead of the disk: type {kind} in group {group}, term {term}, index {index}"
    );
    if matches!(kind, APPEND | HEARTBEAT) {
        assert!(!disk.is_stalled(), "a stalled node leads group {group}");
        for index in stored_commit + 1..=commit {
            let entry =
                rows::entry_at(disk, group, index)?.expect("a leader commits only what it has on disk");
            assert!(
                !(entry.intact && entry.changes_members),
                "a change of members is revealed early: group {group}, index {index}"
            );
        }
    }
    Ok(())
}
