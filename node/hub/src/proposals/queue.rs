//! Proposals of one boot epoch. The requests of a turn are packed into one entry per partition and per session group.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use holdfast_cluster::{PendingProposal, Proposals, is_probe};
use holdfast_log::{Body, BootEpoch, CommittedEntry, GroupId, NodeId, Refusal, Sequence, Stamp};
use holdfast_node_base::message::{Dependencies, Dependency, PathMasks, Via, append_dependencies};
use holdfast_node_base::message::{ENTRY_BYTES_MAX, EntryFlags, Order, PackedRecords, Record};
use holdfast_node_base::routing::{META, Partition, Routing};
use holdfast_node_channel::query::publish_outcome::{PublishOutcome, PublishReply};
use holdfast_node_channel::{Event, PublishBatch, Refused};
use holdfast_node_ingress::Admitted;
use holdfast_node_state::meta::{MetaKind, MetaOp};
use holdfast_node_state::partition::{Command, CommandKind};
use holdfast_node_state::producer::{HighestEpochs, ProducerEpoch};
use holdfast_node_state::session::op::{Kind, Op, Ops, OutboxDone, ReshapeOp, ReshapeStep};
use holdfast_node_time::Now;
use prost::Message;

use super::commit_times::CommitTimes;
use super::on_commit::{OnApplied, OnCommit, RecordRun, runs};
use super::sent_paths::SentPaths;
use crate::groups::table::Groups;
use crate::peers::link::Peers;
use crate::rounds::Rounds;
use crate::worker_queues::WorkerQueues;
use holdfast_node_takeover::producer_gate::ProducerGate;

/// Operations of one entry. A replica applies an entry without a pause.
const ENTRY_OPS_MAX: usize = 64;
/// Operations that count as one, of the kinds that come in runs and do little.
const LIGHT_OPS: usize = 16;
/// Operations that a node has at the leader of one session group, which applies them in one turn. Further ones wait here.
const SENT_OPS_MAX: usize = 128;

fn operations(tag: &OnCommit) -> usize {
    if let OnCommit::Ops(tags) = tag { tags.len().min(ENTRY_OPS_MAX) } else { 0 }
}

/// Proposals of one boot epoch: those that are packed in this turn, and those that are not committed yet.
#[derive(Debug)]
pub(crate) struct ProposalQueue {
    pending: Proposals<OnCommit>,
    times: CommitTimes,
    pub(crate) paths: SentPaths,
    partitions: Vec<Vec<EntryBuilder>>,
    /// Partitions with an entry that is packed in this turn.
    touched: Vec<Partition>,
    /// By partition: batches of workers that are proposed and not settled.
    open_batches: Vec<usize>,
    /// Operations of this turn by session group.
    ops: BTreeMap<GroupId, (Vec<Op>, Vec<OnApplied>)>,
    /// Partitions whose leader is asked for the tokens of a refused batch, with the refused batches that wait behind it.
    pub(crate) deferred: BTreeMap<Partition, Vec<PublishBatch>>,
    /// Boots of other nodes whose end was proposed to all partitions.
    closed_boots: HighestEpochs,
    /// Number of the last entry that ends what has expired, by group.
    expiries: BTreeMap<GroupId, u64>,
    /// Number of the last entry of each session group that has had its round. [`SENT_OPS_MAX`] may still hold it back.
    released: BTreeMap<GroupId, u64>,
    /// Batches that an injected fault has acknowledged and not proposed.
    delayed_by_fault: Vec<PublishBatch>,
    /// See [`ProposalQueue::restrict_to_reshape`].
    is_restricted: bool,
}

/// A step of a reshape in one group.
pub(crate) enum ReshapeEntry {
    Partition(CommandKind),
    Sessions(ReshapeStep),
}

/// An entry that is packed in this turn.
#[derive(Debug)]
struct EntryBuilder {
    records: PackedRecords,
    parts: Vec<RecordRun>,
    /// The paths that the records of workers depend on.
    paths: PathMasks,
    /// The dependencies of wills, whose connections may have been on other nodes.
    dependencies: Vec<Dependency>,
}

impl ProposalQueue {
    /// Starts without proposals, for `boot` of `node`.
    pub(crate) fn new(node: NodeId, boot: u64, route: Routing) -> Self {
        Self {
            pending: Proposals::new(node, BootEpoch::new(boot)).with_window(operations, SENT_OPS_MAX),
            partitions: route.all_partitions().map(|_| Vec::new()).collect(),
            times: CommitTimes::new(),
            paths: SentPaths::new(node, boot),
            touched: Vec::new(),
            open_batches: vec![0; usize::from(route.partitions())],
            ops: BTreeMap::new(),
            deferred: BTreeMap::new(),
            closed_boots: HighestEpochs::default(),
            expiries: BTreeMap::new(),
            released: BTreeMap::new(),
            delayed_by_fault: Vec::new(),
            is_restricted: false,
        }
    }

    /// Drops all further proposals for partitions and session groups, except ends of boots and the steps of a reshape. Whoever
    /// waits for one finds its channel closed.
    pub(crate) fn restrict_to_reshape(&mut self) {
        self.is_restricted = true;
    }

    /// Proposes an entry of its own.
    pub(crate) fn push(&mut self, group: GroupId, body: Body, on_commit: OnCommit) {
        if !self.is_restricted || group == META || matches!(body, Body::CloseBoot { .. }) {
            self.pending.push(group, body, on_commit);
        }
    }

    /// Proposes a step of a reshape. It is committed when [`ProposalQueue::completed_entries`] reaches the returned number.
    pub(crate) fn push_reshape(&mut self, group: GroupId, step: ReshapeEntry) -> u64 {
        let received = self.completed_entries(group);
        let (bytes, on_commit) = match step {
            ReshapeEntry::Partition(kind) => {
                (Command { kind: Some(kind) }.encode_to_vec(), OnCommit::Nothing)
            }
            ReshapeEntry::Sessions(step) => {
                let ops = vec![Kind::Reshape(ReshapeOp { step: Some(step) }).into()];
                (Ops { ops, received }.encode_to_vec(), OnCommit::Ops(vec![OnApplied::Nothing]))
            }
        };
        self.pending.push(group, Body::Command(bytes.into()), on_commit);
        received + self.pending(group) as u64
    }

    /// Proposes an operation for the meta group.
    pub(crate) fn push_meta(&mut self, kind: MetaKind, on_commit: OnCommit) {
        self.push(META, meta_command(kind), on_commit);
    }

    /// Proposes the end of boots to all partitions, so that their records cannot follow later proposals of this node. A
    /// session group may close a boot before the partitions do.
    pub(crate) fn push_closed_boots(&mut self, boots: impl Iterator<Item = ProducerEpoch>, groups: &Groups) {
        // The earlier boots of this node were closed by its first proposals.
        for closed in boots.filter(|closed| closed.node != groups.node.get()) {
            if self.closed_boots.raise(closed) {
                let (node, boot) = (NodeId::new(closed.node), BootEpoch::new(closed.boot));
                for partition in groups.route.open_partitions() {
                    self.push(partition.group(), Body::CloseBoot { node, boot }, OnCommit::Nothing);
                }
            }
        }
    }

    /// Proposes a command for a partition.
    pub(crate) fn push_command(&mut self, partition: Partition, kind: CommandKind, on_commit: OnCommit) {
        let body = Body::Command(Bytes::from(Command { kind: Some(kind) }.encode_to_vec()));
        self.push(partition.group(), body, on_commit);
    }

    /// Adds an operation to the next entry of a session group.
    pub(crate) fn push_op(&mut self, group: GroupId, op: Kind, on_applied: OnApplied) {
        let (ops, tags) = self.ops.entry(group).or_default();
        ops.push(op.into());
        tags.push(on_applied);
    }

    /// Proposes an operation in an entry of its own, before the other operations of this turn.
    pub(crate) fn push_op_first(&mut self, group: GroupId, op: Kind) {
        let ops = Ops { ops: vec![op.into()], received: self.completed_entries(group) };
        self.push(group, Body::Command(ops.encode_to_vec().into()), OnCommit::Ops(vec![OnApplied::Nothing]));
    }

    /// Whether the caller may now propose the end of what has expired. A deadline stays due until that is committed.
    pub(crate) fn begin_expiry(&mut self, group: GroupId) -> bool {
        let completed = self.completed_entries(group);
        let is_idle = self.expiries.get(&group).is_none_or(|last| *last <= completed);
        if is_idle {
            self.expiries.insert(group, completed + self.pending(group) as u64 + 1);
        }
        is_idle
    }

    /// The operations of this turn.
    pub(crate) fn queued_ops(&self) -> impl Iterator<Item = &Kind> {
        self.ops.values().flat_map(|(ops, _)| ops).filter_map(|op| op.kind.as_ref())
    }

    /// Number of proposals of `group` that are committed.
    pub(crate) fn completed_entries(&self, group: GroupId) -> u64 {
        self.pending.completed(group).get()
    }

    /// Adds a will or an event from the outbox of a session group to the next entry of its partition.
    pub(crate) fn push_from_outbox(
        &mut self,
        partition: Partition,
        record: Admitted<'_>,
        origin: (GroupId, u64),
    ) {
        let (group, number) = origin;
        let is_will = record.order.number() == Order::LAST;
        self.add_records(
            partition,
            [*record].into_iter().collect(),
            Some(RecordRun::Outbox { group, number, is_will }),
        );
    }

    /// Adds dependencies for the record that was last added to a partition.
    pub(crate) fn add_dependencies(&mut self, partition: Partition, dependencies: Dependencies<'_>) {
        if let Some(entry) = self.partitions[partition.index()].last_mut() {
            entry.dependencies.extend(dependencies);
        }
    }

    /// Adds records that may fill several entries. The reply follows when the last one is committed.
    pub(crate) fn push_each<'a>(
        &mut self,
        partition: Partition,
        records: impl Iterator<Item = Admitted<'a>>,
        reply: PublishReply,
    ) {
        for record in records {
            self.add_records(partition, [*record].into_iter().collect(), None);
        }
        if let Some(last) = self.partitions[partition.index()].last_mut() {
            last.parts.push(RecordRun::Published(reply));
        }
    }

    /// Adds records that fit one entry. The reply follows when it is committed.
    pub(crate) fn push_own_records(
        &mut self,
        partition: Partition,
        records: PackedRecords,
        reply: PublishReply,
    ) {
        self.add_records(partition, records, Some(RecordRun::Published(reply)));
    }

    /// Adds publishes of a worker to the next entries of their partition.
    pub(crate) fn push_publishes(
        &mut self,
        PublishBatch { worker, partition, records, paths, .. }: PublishBatch,
    ) {
        self.open_batches[partition.index()] += 1;
        let run = RecordRun::Worker { worker, count: records.count() };
        self.add_records(partition, records, Some(run)).paths.include(paths);
    }

    /// Whether publishes of the workers are on their way to the log of a partition.
    pub(crate) fn has_open_batches(&self, partition: Partition) -> bool {
        self.open_batches[partition.index()] > 0
    }

    /// Adds the silent deletion of the retained message that `refused` would have replaced.
    pub(crate) fn push_deletion(&mut self, partition: Partition, refused: &Record<'_>) {
        self.add_records(partition, [refused.silent_deletion()].into_iter().collect(), None);
    }

    fn add_records(
        &mut self,
        partition: Partition,
        records: PackedRecords,
        run: Option<RecordRun>,
    ) -> &mut EntryBuilder {
        let entries = &mut self.partitions[partition.index()];
        if entries.is_empty() {
            self.touched.push(partition);
        }
        if !entries.last_mut().is_some_and(|last| last.records.try_append(&records)) {
            entries.push(EntryBuilder {
                records,
                parts: Vec::new(),
                paths: PathMasks::default(),
                dependencies: Vec::new(),
            });
        }
        let entry = entries.last_mut().expect("pushed when empty");
        entry.parts.extend(run);
        entry
    }

    /// Refuses the new records of a batch. Records that the log already holds are settled: their client would send them
    /// again as new messages, and they would be delivered twice. `stored` has a value for each record with a token.
    pub(crate) fn refuse_publishes(
        &mut self,
        batch: &PublishBatch,
        stored: &[bool],
        workers: &mut WorkerQueues,
    ) {
        let (worker, partition) = (batch.worker, batch.partition);
        let mut stored = stored.iter();
        let stored = |record: Record<'_>| record.token.is_some() && stored.next() == Some(&true);
        let runs = if batch.records.flags().stateful() {
            runs(batch.records.records().map(stored))
        } else {
            vec![(batch.records.count(), false)]
        };
        for (count, stored) in runs {
            let refused = (!stored).then_some(Refused::Full);
            self.settle_without_entry(partition, RecordRun::WithoutEntry { worker, count, refused }, workers);
        }
    }

    /// Settles records that are in no entry, after all pending records of their partition: a worker settles the oldest
    /// records that it has outstanding.
    fn settle_without_entry(&mut self, partition: Partition, run: RecordRun, workers: &mut WorkerQueues) {
        if let Some(packed) = self.partitions[partition.index()].last_mut() {
            packed.parts.push(run);
            return;
        }
        match self.pending.last_tag(partition.group()) {
            Some(OnCommit::Publishes(runs) | OnCommit::WithSettled(_, runs)) => runs.push(run),
            Some(tag) => {
                let inner = std::mem::replace(tag, OnCommit::Nothing);
                *tag = OnCommit::WithSettled(Box::new(inner), vec![run]);
            }
            None => self.settle(partition, vec![run], workers),
        }
    }

    /// Settles the records of a committed entry.
    pub(crate) fn settle(&mut self, partition: Partition, parts: Vec<RecordRun>, workers: &mut WorkerQueues) {
        for part in parts {
            match part {
                RecordRun::Worker { worker, count } => {
                    self.open_batches[partition.index()] -= 1;
                    workers.settle(worker, partition, count, None);
                }
                RecordRun::WithoutEntry { worker, count, refused } => {
                    workers.settle(worker, partition, count, refused);
                }
                RecordRun::Published(reply) => {
                    // The receiver may have given up.
                    let _ = reply.send(PublishOutcome::Stored);
                }
                RecordRun::Outbox { group, number, is_will } => {
                    let place = self.paths.last_committed(partition).filter(|_| is_will);
                    let will_place = Dependency::encode_all(place.into_iter().collect());
                    self.push_op(
                        group,
                        Kind::OutboxDone(OutboxDone { number, will_place }),
                        OnApplied::Nothing,
                    );
                }
            }
        }
    }

    /// Injected fault: settles a batch at once. [`ProposalQueue::push_delayed`] proposes it later.
    pub(crate) fn settle_early(&mut self, batch: PublishBatch, workers: &WorkerQueues) {
        let (partition, count) = (batch.partition, batch.records.count());
        workers.send_now(batch.worker, Event::Settled { partition, count, refused: None });
        self.delayed_by_fault.push(batch);
    }

    /// Proposes the batches that an injected fault has delayed.
    pub(crate) fn push_delayed(&mut self) {
        for batch in std::mem::take(&mut self.delayed_by_fault) {
            self.add_records(batch.partition, batch.records, None);
        }
    }

    /// Gives the entries that were packed so far their sequences, and their dependencies, which include each other.
    pub(crate) fn number_entries(&mut self, now: Now) {
        if self.is_restricted {
            self.touched.drain(..).for_each(|partition| self.partitions[partition.index()].clear());
            self.ops.clear();
        }
        for partition in &self.touched {
            let open = self.pending(partition.group()) + self.partitions[partition.index()].len();
            self.paths.proposed(*partition, self.completed_entries(partition.group()) + open as u64);
        }
        for partition in self.touched.drain(..) {
            let entries = std::mem::take(&mut self.partitions[partition.index()]);
            for EntryBuilder { records, parts, paths, mut dependencies } in entries {
                if !paths.is_empty() {
                    let all = self.paths.dependencies(paths, now.monotonic);
                    dependencies.extend(all.filter(|one| one.path.via != Via::Log(partition.get())));
                }
                let (count, mut payload) = (records.count(), records.into_payload());
                if EntryFlags::of(&payload).stateful() {
                    payload[0] |= EntryFlags::OWED_LETTERS.get();
                }
                append_dependencies(&mut payload, Dependencies(&Dependency::encode_all(dependencies)));
                self.pending.push(
                    partition.group(),
                    Body::Records { count, bytes: payload.into() },
                    OnCommit::Publishes(parts),
                );
            }
            self.times.begin(partition.group(), &self.pending, now.monotonic);
        }
    }

    /// Sends the entries of this turn, and older ones that have to be sent again, to their leaders. Returns whether
    /// there were new ones.
    ///
    /// # Errors
    /// A permanent [`Refusal`]. The caller gives up this boot if it is [`Refusal::Closed`], and ends the process
    /// otherwise.
    pub(crate) fn send(
        &mut self,
        now: Now,
        gate: ProducerGate<'_>,
        rounds: &mut Rounds,
        groups: &mut Groups,
        peers: &mut Peers,
    ) -> Result<bool, Refusal> {
        let new = !self.touched.is_empty() || !self.ops.is_empty();
        self.number_entries(now);
        for (group, (ops, tags)) in std::mem::take(&mut self.ops) {
            let (mut tags, received) = (tags.into_iter(), self.pending.completed(group).get());
            for ops in chunks(ops) {
                let tags = tags.by_ref().take(ops.ops.len()).collect();
                let body = Body::Command(Bytes::from(Ops { received, ..ops }.encode_to_vec()));
                self.pending.push(group, body, OnCommit::Ops(tags));
            }
            self.times.begin(group, &self.pending, now.monotonic);
        }
        if rounds.is_open() {
            for group in groups.route.all_session_groups().filter(|group| self.pending.pending(*group) > 0) {
                self.released.insert(group, self.completed_entries(group) + self.pending(group) as u64);
            }
        }
        let stamp = Stamp::new(now.group);
        self.pending.send(stamp, now.monotonic, |proposal| {
            // The proposal has its sequence already, so to all that depends on it the wait is only a slower network.
            let was_released =
                self.released.get(&proposal.group).is_some_and(|last| proposal.seq.get() <= *last);
            if !was_released && !is_probe(proposal.seq) && !rounds.admit_proposal(proposal.group) {
                return Err(Refusal::NotReady);
            }
            peers.route(groups, gate.pass(proposal)?)
        })?;
        Ok(new)
    }

    /// Removes the proposal that an entry commits and returns its tag, and the records that are settled after it.
    /// Nothing if the entry belongs to another proposer.
    pub(crate) fn committed(
        &mut self,
        entry: &CommittedEntry,
        now: Now,
    ) -> (Option<OnCommit>, Vec<RecordRun>) {
        let tag = self.pending.committed(entry, now.monotonic);
        self.times.record(entry.entry().group, &self.pending, now.monotonic);
        if tag.is_some() {
            self.paths.committed(entry.entry().group, entry.entry().proposer.sequence.get(), now.monotonic);
        }
        match tag {
            Some(OnCommit::WithSettled(tag, runs)) => (Some(*tag), runs),
            tag => (tag, Vec::new()),
        }
    }

    /// Removes the oldest proposal of `group`, if it is among those up to `through` that a leader reports as committed.
    pub(crate) fn take_committed(
        &mut self,
        group: GroupId,
        through: Sequence,
        now: Now,
    ) -> Option<PendingProposal<OnCommit>> {
        let proposal = self.pending.take_committed(group, through, now.monotonic);
        self.times.record(group, &self.pending, now.monotonic);
        self.paths.committed(group, self.completed_entries(group), now.monotonic);
        proposal
    }

    /// Handles the refusal of a leader on another node. Returns whether this boot is closed.
    pub(crate) fn refused(&mut self, group: GroupId, sequence: Sequence, refusal: Refusal, now: Now) -> bool {
        self.pending.refused(group, sequence, refusal, now.monotonic)
    }

    /// Sends all pending proposals of `group` again, because its leader has changed or is connected again.
    pub(crate) fn resend(&mut self, group: GroupId) {
        self.pending.resend(group);
    }

    /// Whether the proposals are those of this node and boot.
    pub(crate) fn belong_to(&self, node: NodeId, boot: BootEpoch) -> bool {
        self.pending.belong_to(node, boot)
    }

    /// Number of proposals of `group` that are not committed yet.
    pub(crate) fn pending(&self, group: GroupId) -> usize {
        self.pending.pending(group)
    }

    /// Number of proposals of all groups that are not committed yet.
    pub(crate) fn pending_total(&self) -> usize {
        self.pending.pending_total()
    }

    /// How much longer than necessary most commits take now. `now` is monotonic.
    pub(crate) fn queueing_delay(&mut self, now: Duration) -> Duration {
        self.times.delay.current(now)
    }

    /// Number of proposals that were sent again since the last call.
    pub(crate) fn take_resent(&mut self) -> u64 {
        self.pending.take_resent()
    }
}

/// The body of an entry of the meta group.
pub(crate) fn meta_command(kind: MetaKind) -> Body {
    Body::Command(Bytes::from(MetaOp { kind: Some(kind) }.encode_to_vec()))
}

/// Injected fault: reverses the records of a batch, if none has a token.
pub(crate) fn reversed(batch: PublishBatch) -> PublishBatch {
    if batch.records.flags().stateful() {
        return batch;
    }
    let records: Vec<Record<'_>> = batch.records.records().collect();
    PublishBatch { records: records.into_iter().rev().collect(), ..batch }
}

/// Divides operations into groups that fit an entry.
fn chunks(ops: Vec<Op>) -> Vec<Ops> {
    let (mut chunks, mut bytes, mut weight) = (Vec::new(), 0, 0);
    for op in ops {
        let length = op.encoded_len();
        let is_light = matches!(op.kind, Some(Kind::Release(_) | Kind::OutboxDone(_)));
        match chunks.last_mut() {
            Some(Ops { ops, .. })
                if bytes + length <= ENTRY_BYTES_MAX && weight < ENTRY_OPS_MAX * LIGHT_OPS =>
            {
                ops.push(op)
            }
            _ => {
                chunks.push(Ops { ops: vec![op], received: 0 });
                (bytes, weight) = (0, 0);
            }
        }
        bytes += length;
        weight += if is_light { 1 } else { LIGHT_OPS };
    }
    chunks
}

#[cfg(test)]
mod tests {
    use holdfast_node_state::session::op::{Forget, OutboxDone};

    use super::*;

    #[test]
    fn operations_go_in_entries_that_fit_a_frame_and_in_order() {
        let forget =
            |number: usize| Kind::Forget(Forget { client_id: "x".repeat(number % 5_000), subject: None });
        let ops: Vec<Op> = (0..2_000).map(|number| forget(number).into()).collect();
        let chunks = chunks(ops.clone());
        assert!(chunks.len() > 1 && chunks.iter().all(|ops| ops.encoded_len() < 2 * ENTRY_BYTES_MAX));
        assert_eq!(chunks.into_iter().flat_map(|ops| ops.ops).collect::<Vec<_>>(), ops);
        let one: Op = Kind::OutboxDone(OutboxDone::new(1)).into();
        assert_eq!(super::chunks(vec![one.clone()]), vec![Ops { ops: vec![one], received: 0 }]);
    }
}
