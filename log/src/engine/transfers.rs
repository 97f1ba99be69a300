//! Transfers beside Raft's messages: snapshots, histories and single entries, over one queue.

use std::sync::Arc;

use super::entry_answer::read_entry;
use super::entry_repair::EntryRepairs;
use super::groups::Groups;
use super::history_copy::{self, HistoryCopies, ReceivedEntries};
use super::peer_rotation::{Candidates, PeerRotation, SilentNodes};
use super::snapshot_receive::{ReceivedChunk, SnapshotHeader, SnapshotReceiver};
use super::snapshot_send::{ChunkRequest, SnapshotSender};
use super::transfer_queue::{PeerFrame, TransferQueue};
use crate::bulk::{Bulk, BulkBody};
use crate::config::Config;
use crate::error::LogError;
use crate::id::{GroupId, Index, ReplicaId};
use crate::journal::Journal;
use crate::log_item::LogItem;
use crate::store::StoreError;
use crate::throttle::{Budget, transfer_bytes};
use crate::write_queue::WriteQueue;

/// While a frame is arriving, the timers of requests count only one of so many ticks. With the default tick a request is then
/// repeated after five seconds, which is before its peer deletes the snapshot.
const ARRIVING_TICKS: u32 = 25;

/// All transfers of a node.
pub(super) struct Transfers {
    journal: Arc<Journal>,
    /// Size of a chunk or an answer, in bytes.
    chunk_bytes: u64,
    /// Bytes per tick that are sent at most, and that are read or installed at most.
    bytes_per_tick: u64,
    queue: TransferQueue,
    /// Bytes that may be read or installed until the next tick.
    work_budget: Budget,
    /// Nodes that did not answer.
    silent_nodes: SilentNodes,
    /// Whether a frame has arrived in part.
    pub(super) is_frame_arriving: bool,
    /// Ticks at which that was so, up to [`ARRIVING_TICKS`].
    arriving_ticks: u32,
    pub(super) sender: SnapshotSender,
    pub(super) receiver: SnapshotReceiver,
    pub(super) copies: HistoryCopies,
    repairs: EntryRepairs,
}

impl Transfers {
    pub(super) fn new(journal: &Arc<Journal>, config: &Config) -> Self {
        let (store, chunk_bytes) = (journal.store(), config.chunk_bytes);
        Self {
            chunk_bytes,
            bytes_per_tick: config.bulk_bytes_per_tick,
            queue: TransferQueue::new(chunk_bytes),
            work_budget: Budget::default(),
            silent_nodes: SilentNodes::default(),
            is_frame_arriving: false,
            arriving_ticks: 0,
            sender: SnapshotSender::new(Arc::clone(store), chunk_bytes),
            receiver: SnapshotReceiver::new(Arc::clone(store)),
            copies: HistoryCopies::new(Arc::clone(journal), chunk_bytes),
            repairs: EntryRepairs::new(Arc::clone(journal)),
            journal: Arc::clone(journal),
        }
    }

    /// Whether the next turn can advance a transfer.
    pub(super) fn is_busy(&self) -> bool {
        self.queue.is_busy()
            || self.receiver.is_busy()
            || (self.may_work() && self.sender.unfinished().next().is_some())
    }

    /// Whether more bytes may be read or installed in this tick.
    pub(super) fn may_work(&self) -> bool {
        self.work_budget.remains()
    }

    /// Notes that `bytes` bytes of a snapshot were installed.
    pub(super) fn installed(&mut self, bytes: u64) {
        self.work_budget.spend(bytes);
    }

    /// Requests a snapshot at `at_least` or a later index, from `peer` first if it is known to have one. Does
    /// nothing for a group that recovers in another way.
    pub(super) fn request_snapshot(
        &mut self,
        groups: &Groups,
        group: GroupId,
        peer: Option<ReplicaId>,
        at_least: Index,
    ) {
        if groups.recovering(group).is_some_and(|recovering| recovering.wants_snapshot().is_none()) {
            return;
        }
        let rotation = peer.map(|peer| PeerRotation::starting_with(&groups.contacts(group), peer));
        self.receiver.request(group, rotation.unwrap_or_default(), at_least);
    }

    /// Processes a frame from a peer. A frame for another replica, or from an unknown one, is dropped. Returns
    /// the bytes of chunks written.
    pub(super) fn step(
        &mut self,
        groups: &mut Groups,
        bulk: Bulk,
        writes: &mut WriteQueue,
    ) -> Result<u64, LogError> {
        let Bulk { group, to, from, body, .. } = bulk;
        let mine = groups.spec(group).is_some_and(|spec| spec.replica == to);
        let contacts = groups.contacts(group);
        if !mine || !contacts.contains_key(&from) {
            return Ok(0);
        }
        self.silent_nodes.heard_from(&contacts, from);
        let (mut out, mut written) = (Vec::new(), 0);
        match body {
            BulkBody::SnapshotWanted { at_least, index, number, count } => {
                let Some(replica) = groups.running_mut(group) else { return Ok(0) };
                replica.snapshot_requested(from);
                if replica.progress.kept_index() >= at_least && !self.queue.is_full(group, from) {
                    let request = ChunkRequest { at_least, index, number, count };
                    self.sender.on_request((group, from), request, &mut out)?;
                }
            }
            BulkBody::SnapshotChunk { index, term, number, chunks, checksum, bytes } => {
                let header = SnapshotHeader { index, term, chunks, checksum };
                let chunk = ReceivedChunk { group, header, number, bytes };
                let peers = Candidates { contacts: &contacts, silent_nodes: &self.silent_nodes };
                written = self.receiver.on_chunk(chunk, peers, &mut out)?;
            }
            BulkBody::SnapshotDone { success, .. } => {
                if let Some(replica) = groups.running_mut(group) {
                    replica.report_snapshot(from, success);
                }
                self.sender.peer_finished(group, from)?;
            }
            BulkBody::HistoryWanted { from: low, to: high, bytes, uncommitted } => {
                if !self.queue.is_full(group, from) {
                    let bytes_max = bytes.min(self.chunk_bytes);
                    let mut answer = groups.running(group).and_then(|replica| {
                        let applied = replica.progress.applied;
                        history_copy::read_entries(&self.journal, (group, applied), (low, high), bytes_max)
                    });
                    if answer.is_none() && high == low.next() {
                        writes.sync()?;
                        answer = read_entry(&**self.journal.store(), (group, low), uncommitted)?;
                    }
                    out.extend(answer.map(|body| PeerFrame { group, to: from, body }));
                }
            }
            BulkBody::EntryUnreadable { index } => {
                self.repairs.on_unreadable(group, index, from);
                if let Some(recovering) = groups.recovering_mut(group)
                    && recovering.on_unreadable(index, from)
                {
                    recovering.give_up(&self.journal, index)?;
                }
            }
            BulkBody::History { asked, first, before, values, is_committed } => {
                let entries = ReceivedEntries { asked, first: (first, before), values, is_committed };
                if !self.repair(groups, group, &entries, writes)?
                    && let Some(replica) = groups.running(group)
                {
                    let peers = Candidates { contacts: &contacts, silent_nodes: &self.silent_nodes };
                    out.extend(self.copies.on_entries(replica.spec(), &entries, peers, writes)?);
                }
            }
        }
        self.send(groups, out);
        Ok(written)
    }

    /// Repairs a damaged log with the answer of a peer. Returns whether a damaged entry was requested.
    fn repair(
        &mut self,
        groups: &mut Groups,
        group: GroupId,
        entries: &ReceivedEntries,
        writes: &mut WriteQueue,
    ) -> Result<bool, LogError> {
        let first = entries.first.0;
        if entries.values.is_empty() {
            let recovering = groups.recovering_mut(group);
            if let Some(at_least) = recovering.and_then(|recovering| recovering.on_log_start(first)) {
                self.request_snapshot(groups, group, None, at_least);
            }
            if let Some(replica) = groups.running(group) {
                self.repairs.cut_with_peer(replica, (first.before(), entries.first.1), writes)?;
            }
        }
        let [value] = &entries.values[..] else { return Ok(false) };
        if LogItem::from_disk(group, first, value.clone()).is_ok_and(|item| item.is_unreadable())
            && let Some(recovering) = groups.recovering_mut(group)
        {
            // No replica can read the entry. If the state here does not cover it, that of the peer does.
            if !recovering.give_up(&self.journal, first)?
                && let Some(at_least) = recovering.on_log_start(first.next())
            {
                self.request_snapshot(groups, group, None, at_least);
            }
            return Ok(true);
        }
        if let Some(recovering) = groups.recovering_mut(group)
            && recovering.on_entry(&**self.journal.store(), entries, value)?
        {
            return Ok(true);
        }
        let requested = self.repairs.is_requested(group, first);
        if requested
            && entries.is_committed
            && let Some(replica) = groups.running(group)
        {
            self.repairs.on_entry((group, replica.progress.flushed), first, value)?;
        }
        Ok(requested)
    }

    /// Advances all transfers by one tick. `written` are the bytes that this node wrote to its log in the last one.
    pub(super) fn tick(&mut self, groups: &mut Groups, written: u64) {
        self.queue.tick(transfer_bytes(self.bytes_per_tick, written));
        self.work_budget.tick(self.bytes_per_tick);
        self.silent_nodes.tick();
        self.sender.tick();
        self.receiver.cancel_unnecessary(|group| Some(groups.running(group)?.progress.applied));
        self.repairs.collect(|group, index| {
            groups.running(group).is_some_and(|replica| index <= replica.progress.applied)
        });
        if self.is_frame_arriving {
            self.arriving_ticks = (self.arriving_ticks + 1) % ARRIVING_TICKS;
        }
        if !self.is_frame_arriving || self.arriving_ticks == 0 {
            self.tick_requests(groups);
        }
    }

    /// Sends the requests that are due, and repeats those without an answer.
    fn tick_requests(&mut self, groups: &mut Groups) {
        let (mut out, contacts_of) = (Vec::new(), |group| groups.contacts(group));
        self.receiver.tick(contacts_of, &mut self.silent_nodes, &mut out);
        self.copies.tick(contacts_of, &mut self.silent_nodes, &mut out);
        self.repairs.tick(contacts_of, &mut out);
        out.extend(groups.all_recovering_mut().filter_map(|recovering| recovering.tick()));
        self.send(groups, out);
    }

    /// Whether a damaged entry is above the flushed state. A restart would need it, so it cannot be given up yet.
    pub(super) fn wants_flush(&self, groups: &Groups) -> bool {
        self.repairs.entries().any(|(group, index)| {
            groups.running(group).is_some_and(|replica| {
                replica.progress.flushed < index && index <= replica.progress.kept_index()
            })
        })
    }

    /// Gives up the entries that no replica can read.
    pub(super) fn give_up_entries(&mut self, groups: &Groups) -> Result<(), StoreError> {
        let flushed = |group| groups.running(group).map(|replica| replica.progress.flushed);
        self.repairs.give_up(|group| Some((flushed(group)?, groups.contacts(group))))
    }

    /// Deletes snapshots that are not needed any more, and reads the next chunk of each unfinished one.
    /// Returns the bytes of chunks written.
    pub(super) fn advance_snapshots(&mut self, groups: &Groups) -> Result<u64, StoreError> {
        self.receiver.delete_cancelled()?;
        self.sender.remove_idle()?;
        let mut written = 0;
        for group in self.sender.unfinished().collect::<Vec<_>>() {
            if self.work_budget.remains() {
                self.work_budget.spend(self.chunk_bytes);
                let replica = groups.running(group).expect("it has the state that is read");
                written += self.sender.read_chunk(group, &replica.progress)?;
            }
        }
        Ok(written)
    }

    /// Queues frames. A frame for a replica whose node is unknown is dropped.
    pub(super) fn send(&mut self, groups: &Groups, frames: impl IntoIterator<Item = PeerFrame>) {
        for bulk in frames.into_iter().filter_map(|frame| groups.address(frame)) {
            self.queue.push(bulk);
        }
    }

    /// Moves the frames that may be sent now to `into`.
    pub(super) fn drain(&mut self, into: &mut Vec<Bulk>) {
        self.queue.drain(into);
    }

    /// Drops all transfers of a group that is retired.
    pub(super) fn remove_group(&mut self, group: GroupId) {
        self.queue.remove_group(group);
        self.sender.forget(group);
        self.receiver.remove_group(group);
        self.copies.remove(group);
        self.repairs.remove_group(group);
    }
}
