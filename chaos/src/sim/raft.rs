//! Events for the promises of Raft, from frames on the network and from the disks of the nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_chaos_checkers::history::EventKind;
use holdfast_cluster::link::Frame;
use holdfast_log::{Message, Store, StoreError};

use super::disk::SimDisk;
use super::recorder::Recorder;
use crate::rows;

/// Leaders that were seen: node, group, term. Only a leader sends appends, heartbeats and snapshots.
#[derive(Default)]
pub(super) struct LeaderSightings {
    seen: BTreeSet<(usize, u32, u64)>,
    /// Last leader of each group: term and node.
    latest: BTreeMap<u32, (u64, usize)>,
    fresh: Vec<(usize, u32, u64)>,
}

impl LeaderSightings {
    /// Reads a frame that a node sends.
    pub(super) fn on_frame(&mut self, from: usize, frame: &Frame) {
        let Frame::Raft(messages) = frame else { return };
        for message in messages {
            let Ok(message) = Message::decode(message.clone()) else { continue };
            if matches!(message.kind(), "append" | "heartbeat" | "snapshot") {
                let (group, term) = (message.group().get(), message.term().get());
                if self.seen.insert((from, group, term)) {
                    self.fresh.push((from, group, term));
                    let latest = self.latest.entry(group).or_default();
                    *latest = (*latest).max((term, from));
                }
            }
        }
    }

    /// Last leader of each group: term and node.
    pub(super) fn latest(&self) -> &BTreeMap<u32, (u64, usize)> {
        &self.latest
    }

    /// Leaders that were seen for the first time since the last call.
    pub(super) fn take_new(&mut self) -> Vec<(usize, u32, u64)> {
        std::mem::take(&mut self.fresh)
    }
}

/// Committed entries that are known, by group and index: the lowest term in which a node knew of it, and the term of
/// the entry.
#[derive(Default)]
pub(super) struct KnownCommits(BTreeMap<(u32, u64), (u64, u64)>);

impl KnownCommits {
    /// Records the entries of new leaders, after the committed entries that the nodes know of. `disks` are those of
    /// all nodes.
    pub(super) fn record_leaders(
        &mut self,
        leaders: Vec<(usize, u32, u64)>,
        disks: &[Arc<SimDisk>],
        to: &mut Recorder,
    ) -> Result<(), StoreError> {
        for (leader, group, term) in leaders {
            for (node, disk) in (0u16..).zip(disks) {
                self.read_commit(node, &**disk, group, to)?;
            }
            let disk = &*disks[leader];
            let first = rows::first(disk, group)?.unwrap_or(u64::MAX);
            let mut holds = Vec::new();
            for ((_, index), (known_in, _)) in self.0.range((group, first)..(group + 1, 0)) {
                if *known_in <= term {
                    let entry = rows::entry_at(disk, group, *index)?;
                    // The leader had this entry until its disk was damaged, and gets it back from a peer.
                    if entry.is_none_or(|entry| entry.intact) {
                        holds.push((*index, entry.map(|entry| entry.term)));
                    }
                }
            }
            to.record(EventKind::Led { node: leader as u16, group, term, holds });
        }
        Ok(())
    }

    fn read_commit(
        &mut self,
        node: u16,
        disk: &dyn Store,
        group: u32,
        to: &mut Recorder,
    ) -> Result<(), StoreError> {
        let Some((term, index)) = rows::vote(disk, group)? else { return Ok(()) };
        let entry = rows::entry_at(disk, group, index)?;
        let Some(entry) = entry.filter(|entry| entry.intact) else { return Ok(()) };
        let known = self.0.entry((group, index)).or_insert((u64::MAX, entry.term));
        if term < known.0 {
            *known = (term, entry.term);
            to.record(EventKind::Known { node, group, term, index, of: entry.term });
        }
        Ok(())
    }
}

/// Records all entries on the disk of a node.
pub(super) fn record_entries(node: u16, disk: &dyn Store, to: &mut Recorder) -> Result<(), String> {
    let entries = rows::entries(disk).map_err(|error| error.to_string())?;
    let entries =
        entries.map_err(|key| format!("node {}: the row with key {key:?} is no log entry", node + 1))?;
    let mut commits = BTreeMap::new();
    for rows::Entry { group, index, term, sum, .. } in entries.into_iter().filter(|entry| entry.intact) {
        let commit = match commits.get(&group) {
            Some(commit) => *commit,
            None => {
                let vote = rows::vote(disk, group).map_err(|error| error.to_string())?;
                let commit = vote.map_or(0, |(_, commit)| commit);
                commits.insert(group, commit);
                commit
            }
        };
        to.record(EventKind::Logged { node, group, index, term, sum, committed: index <= commit });
    }
    Ok(())
}

/// Records the derived state of a node.
pub(super) fn record_derived(node: u16, disk: &dyn Store, to: &mut Recorder) -> Result<(), String> {
    for (group, index, sum) in rows::derived(disk).map_err(|error| error.to_string())? {
        to.record(EventKind::Derived { node, group, index, sum });
    }
    Ok(())
}
