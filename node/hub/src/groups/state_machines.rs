//! The replicated state machines of all groups.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_log::{
    Body, BootEpoch, CommittedEntry, Engine, GroupId, Kind, LogError, NodeId, Proposal, Proposer, Refusal,
    StateBatch,
};
use holdfast_log::{Reader, SnapshotRows};
use holdfast_node_base::fault::Fault;
use holdfast_node_base::feature::Feature;
use holdfast_node_base::message::records;
use holdfast_node_base::metrics::count_producer_fences;
use holdfast_node_base::offsets::OffsetGaps;
use holdfast_node_base::routing::{META, Partition, Routing};
use holdfast_node_state::access::OperationTime;
use holdfast_node_state::changes::Changes;
use holdfast_node_state::meta::{Meta, MetaKind, MetaOp, MetaOutcome};
use holdfast_node_state::partition::bundles::BundleUpdate;
use holdfast_node_state::partition::{Admission, Command, CommandKind, PartitionState, RetainedMemory};
use holdfast_node_state::producer::ProducerEpoch;
use holdfast_node_state::session::op::Ops;
use holdfast_node_state::session::{EntryOutcomes, KeptOutcomes, Outcome, Sessions};
use prost::Message;

/// The state machines of all groups.
#[derive(Debug)]
pub(crate) struct StateMachines {
    pub(crate) meta: Meta,
    pub(crate) sessions: Vec<Sessions>,
    /// Outcomes that each session group keeps for proposers.
    outcomes: Vec<KeptOutcomes>,
    pub(crate) partitions: Vec<PartitionState>,
    pub(crate) retained_memory: Arc<RetainedMemory>,
    /// Records that this node has admitted as leader and not applied.
    admissions: Vec<Admission>,
    /// Fenced producer epochs whose records were refused, until their nodes are informed.
    refused_producers: BTreeSet<ProducerEpoch>,
    /// Applied next offset of each partition.
    pub(crate) next_offsets: Vec<u64>,
    /// Number of sessions of each session group that have expired since the last [`StateMachines::take_expired`].
    expired: Vec<u64>,
    /// Groups that have got the rows of a snapshot whose installation is not reported yet.
    pub(crate) preloaded: BTreeSet<GroupId>,
    /// A fault that is injected to test the checkers.
    fault: Option<Fault>,
}

/// Result of applying one entry.
#[derive(Debug)]
pub(crate) enum Applied {
    /// Records of a partition.
    Records(Partition),
    /// A proposal of which no record belongs in the log.
    Settled(Partition),
    /// The log of a partition begins at this offset now.
    LogCut(Partition, u64),
    /// Session operations with their outcomes.
    Ops(Vec<(holdfast_node_state::session::op::Kind, Outcome)>),
    /// An operation of the meta group.
    Meta(MetaOutcome),
    /// Boots of a node are closed in this group.
    BootClosed(NodeId, BootEpoch),
    /// Nothing that needs an action.
    Nothing,
}

/// An entry or a row that this version cannot have written.
#[derive(Debug, thiserror::Error)]
pub enum StateMachineError {
    /// An entry is damaged or was written by a later version.
    #[error("{group} holds an entry that this version does not know; upgrade this node")]
    Unknown {
        /// The group.
        group: GroupId,
    },
    /// A row of derived state is damaged.
    #[error("the derived state of {group} is damaged at key {key:?}")]
    Row {
        /// The group.
        group: GroupId,
        /// The key.
        key: Vec<u8>,
    },
}

impl StateMachines {
    pub(crate) fn new(route: Routing, node: NodeId, retained_cache_bytes: u64, fault: Option<Fault>) -> Self {
        let retained_memory = Arc::new(RetainedMemory::new(retained_cache_bytes));
        let partition = |_| PartitionState::within(Arc::clone(&retained_memory), route.partitions().into());
        Self {
            meta: Meta::default(),
            sessions: route.all_session_groups().map(|group| Sessions::new(group.get())).collect(),
            outcomes: route.all_session_groups().map(|_| KeptOutcomes::default()).collect(),
            partitions: route.all_partitions().map(partition).collect(),
            retained_memory,
            admissions: route.all_partitions().map(|_| Admission::default()).collect(),
            refused_producers: BTreeSet::new(),
            preloaded: BTreeSet::new(),
            next_offsets: vec![0; usize::from(route.partitions())],
            expired: vec![0; usize::from(route.session_groups())],
            fault: fault.filter(|fault| *fault != Fault::SkipApply || node.get() == 2),
        }
    }

    /// Index of a session group in `sessions`.
    pub(crate) fn session_index(group: GroupId) -> usize {
        group.get() as usize - 1
    }

    pub(crate) fn sessions_of(&self, group: GroupId) -> &Sessions {
        &self.sessions[Self::session_index(group)]
    }

    /// Kept outcomes of the proposals up to `last`. Only session groups have any.
    pub(crate) fn kept_outcomes(&self, group: GroupId, last: Proposer) -> Vec<EntryOutcomes> {
        if group == META || Partition::of_group(group).is_some() {
            return Vec::new();
        }
        self.outcomes[Self::session_index(group)].through(last)
    }

    /// Loads the rows of a group, which `read` passes in the order of their keys.
    ///
    /// # Errors
    /// The outer error is that of `read`. The inner one is [`StateMachineError::Row`] if a row is damaged. The caller
    /// ends the process in both cases.
    pub(crate) fn load_rows(
        &mut self,
        group: GroupId,
        read: impl FnOnce(&mut dyn FnMut(&[u8], &[u8])) -> Result<(), LogError>,
    ) -> Result<Result<(), StateMachineError>, LogError> {
        let mut loaded = Ok(());
        read(&mut |key, value| {
            if loaded.is_ok() {
                loaded = self.load(group, key, value);
            }
        })?;
        if loaded.is_ok() && group != META && Partition::of_group(group).is_none() {
            self.sessions[Self::session_index(group)].finish_loading();
        }
        Ok(loaded)
    }

    /// Loads a part of a snapshot. The meta group is in use meanwhile and small, so it is loaded at the end.
    ///
    /// # Errors
    /// [`StateMachineError::Row`] if a row is damaged. The caller ends the process.
    pub(crate) fn preload(&mut self, part: &SnapshotRows) -> Result<(), StateMachineError> {
        if part.group == META {
            return Ok(());
        }
        if part.is_first {
            self.reset(part.group);
            self.index_publishers();
            self.preloaded.insert(part.group);
        }
        part.rows.iter().try_for_each(|(key, value)| self.load(part.group, key, value))
    }

    fn load(&mut self, group: GroupId, key: &[u8], value: &[u8]) -> Result<(), StateMachineError> {
        let loaded = match Partition::of_group(group) {
            Some(partition) => self.partitions[partition.index()].load(key, value),
            None if group == META => self.meta.load(key, value),
            None if KeptOutcomes::has_key(key) => self.outcomes[Self::session_index(group)].load(key, value),
            None => self.sessions[Self::session_index(group)].load(key, value).is_ok(),
        };
        if loaded { Ok(()) } else { Err(StateMachineError::Row { group, key: key.to_vec() }) }
    }

    /// Builds the missing indexes from publishers to client ids. They need the key, which exists since the founding.
    pub(crate) fn index_publishers(&mut self) {
        if self.meta.founding().is_some() {
            self.sessions.iter_mut().for_each(|group| group.index_publishers(self.meta.key()));
        }
    }

    /// Clears the derived state of a group: a snapshot replaces it, or its replica is retired.
    pub(crate) fn reset(&mut self, group: GroupId) {
        self.preloaded.remove(&group);
        match Partition::of_group(group) {
            Some(partition) => {
                self.next_offsets[partition.index()] = 0;
                let empty = PartitionState::within(Arc::clone(&self.retained_memory), self.partitions.len());
                let old = std::mem::replace(&mut self.partitions[partition.index()], empty);
                free(old.retained_len() + old.delayed.count(), old);
                self.admissions[partition.index()].clear();
            }
            None if group == META => self.meta = Meta::default(),
            None => {
                let old = std::mem::replace(
                    &mut self.sessions[Self::session_index(group)],
                    Sessions::new(group.get()),
                );
                free(old.len(), old);
                self.outcomes[Self::session_index(group)] = KeptOutcomes::default();
            }
        }
    }

    /// Appends a proposal at this node's leader, without the records that must not be in the log.
    ///
    /// # Errors
    /// The [`Refusal`] of the engine. The caller returns it to the proposer.
    pub(crate) fn admit(
        &mut self,
        proposal: Proposal,
        producer: ProducerEpoch,
        engine: &mut Engine,
        reader: &Reader,
    ) -> Result<(), Refusal> {
        let Some(partition) = Partition::of_group(proposal.group) else { return engine.propose(proposal) };
        // Records that are not appended now must not count as pending, and another node may name an unknown group.
        engine.check(&proposal)?;
        let machine = &self.partitions[partition.index()];
        let admission = &mut self.admissions[partition.index()];
        let (count, bytes) = match &proposal.body {
            Body::Records { .. } if admission.is_fenced(machine, producer) => {
                self.refused_producers.insert(producer);
                return Err(Refusal::NotReady);
            }
            Body::Records { count, bytes } => (*count, bytes.clone()),
            Body::Command(bytes) => {
                if let Ok(Command { kind: Some(CommandKind::Fence(fenced)) }) = Command::decode(&**bytes) {
                    let is_new = admission.admit_fence(machine, fenced);
                    // Each partition gets each fence, so the first one counts for the cluster.
                    count_producer_fences(u64::from(is_new && !fenced.is_last() && partition.get() == 0));
                }
                return engine.propose(proposal);
            }
            Body::CloseBoot { .. } | Body::LogStart(_) => return engine.propose(proposal),
        };
        if Fault::ForgetTokens.is_in(self.fault) {
            return engine.propose(proposal);
        }
        let admitted = admission.admit(machine, count, bytes);
        // If the store fails, the will is published as if it were in time.
        let read_row = |key: &[u8]| reader.state_get(proposal.group, &[key]).ok()?.pop()?;
        let names_authors =
            self.meta.presumes(Feature::AuthorOfRepeat) && !Fault::RepeatIgnoresNoLocal.is_in(self.fault);
        let admitted =
            admission.judge_wills(machine, proposal.stamp.get(), admitted, names_authors, read_row);
        engine.propose(Proposal { body: admitted.into_body(), ..proposal })
    }

    /// Fenced producer epochs whose records were refused since the last call.
    pub(crate) fn take_refused_producers(&mut self) -> BTreeSet<ProducerEpoch> {
        std::mem::take(&mut self.refused_producers)
    }

    /// Forgets the pending records of a group: its leadership has changed.
    pub(crate) fn forget_pending(&mut self, group: GroupId) {
        if let Some(partition) = Partition::of_group(group) {
            self.admissions[partition.index()].clear();
        }
    }

    /// Applies one committed entry. The result depends only on the log, apart from where a partition begins its list of gaps.
    ///
    /// # Errors
    /// [`StateMachineError::Unknown`] if the entry is damaged or of a later version. The caller ends the process.
    pub(crate) fn apply(
        &mut self,
        committed: &CommittedEntry,
    ) -> Result<(Applied, StateBatch), StateMachineError> {
        let mut changes = Changes::default();
        let group = committed.entry().group;
        let applied = match Partition::of_group(group) {
            Some(partition) => self.apply_partition(partition, committed, &mut changes)?,
            None if group == META => self.apply_meta(committed, &mut changes)?,
            None => {
                let applied = self.apply_session(committed, &mut changes)?;
                self.expired[Self::session_index(group)] += changes.expired;
                applied
            }
        };
        Ok((applied, batch(changes)))
    }

    fn apply_partition(
        &mut self,
        partition: Partition,
        committed: &CommittedEntry,
        changes: &mut Changes,
    ) -> Result<Applied, StateMachineError> {
        let entry = committed.entry();
        let machine = &mut self.partitions[partition.index()];
        self.next_offsets[partition.index()] = entry.end().get();
        match entry.kind {
            Kind::Records => {
                let skip = Fault::KeepRetained.is_in(self.fault) && entry.base.get() % 4 == 1
                    || Fault::SkipApply.is_in(self.fault) && entry.base.get() % 8 == 1;
                if !skip || records(&entry.payload).any(|record| record.token.is_some()) {
                    machine.apply(entry.base.get(), entry.stamp.get(), &entry.payload, changes);
                }
                if let Some(bundle) = BundleUpdate::of_entry(entry) {
                    machine.bundles.apply(bundle, entry, changes);
                }
                if OffsetGaps::is_needed_at(entry.base.get()) && self.meta.presumes(Feature::OffsetGaps) {
                    machine.begin_gaps(entry.base.get(), changes);
                }
                self.admissions[partition.index()].applied(&entry.payload);
                Ok(Applied::Records(partition))
            }
            Kind::Command => {
                let command = Command::decode(&*entry.payload).ok().and_then(|command| command.kind);
                let command = command.ok_or_else(|| unknown(entry.group))?;
                let settles = matches!(command, CommandKind::Settle(_));
                match command {
                    CommandKind::Clean(update) => machine.bundles.apply(update, entry, changes),
                    command => machine.command(entry.stamp.get(), command, changes),
                }
                Ok(if settles { Applied::Settled(partition) } else { Applied::Nothing })
            }
            Kind::CloseBoot { node, boot } => Ok(Applied::BootClosed(node, boot)),
            Kind::LogStart { offset } => {
                machine.bundles.log_cut(offset.get(), changes);
                machine.dead_letters.log_cut(offset.get(), &machine.bundles, changes);
                Ok(Applied::LogCut(partition, offset.get()))
            }
            Kind::Recovered { gap } => {
                let start = entry.base.get().saturating_sub(gap);
                if self.meta.presumes(Feature::OffsetGaps) {
                    machine.begin_gaps(start, changes);
                }
                machine.add_gap(start, entry.base.get(), changes);
                Ok(Applied::Nothing)
            }
        }
    }

    fn apply_meta(
        &mut self,
        committed: &CommittedEntry,
        changes: &mut Changes,
    ) -> Result<Applied, StateMachineError> {
        let entry = committed.entry();
        if let Kind::Recovered { gap } = entry.kind {
            self.meta.skip_lost_numbers(gap, changes);
        }
        if entry.kind != Kind::Command {
            return Ok(Applied::Nothing);
        }
        let op = MetaOp::decode(&*entry.payload).ok().and_then(|op| op.kind);
        if let Some(MetaKind::ExpireBoot(expired)) = &op
            && expired.term.is_some_and(|term| term != entry.term.get())
        {
            return Ok(Applied::Nothing);
        }
        let at = OperationTime { version: self.meta.version_at(entry.index), stamp: entry.stamp.get() };
        let outcome = self.meta.apply(at, &op.ok_or_else(|| unknown(entry.group))?, changes);
        Ok(Applied::Meta(outcome))
    }

    fn apply_session(
        &mut self,
        committed: &CommittedEntry,
        changes: &mut Changes,
    ) -> Result<Applied, StateMachineError> {
        let entry = committed.entry();
        let machine = &mut self.sessions[Self::session_index(entry.group)];
        match entry.kind {
            Kind::Command => {
                let ops = Ops::decode(&*entry.payload).map_err(|_| unknown(entry.group))?;
                let mut outcomes = Vec::with_capacity(ops.ops.len());
                for op in ops.ops {
                    let kind = op.kind.ok_or_else(|| unknown(entry.group))?;
                    let outcome = if kind.counts_in(entry.term.get()) && !machine.is_obsolete(&kind) {
                        machine.apply(entry.stamp.get(), &kind, changes)
                    } else {
                        Outcome::Stale
                    };
                    outcomes.push((kind, outcome));
                }
                let kept = &mut self.outcomes[Self::session_index(entry.group)];
                kept.remove_received(entry.proposer, ops.received, changes);
                // Nobody waits for the outcome of a `Detach`, which is stale after each takeover.
                let done = Outcome::Done;
                let awaited = outcomes.iter().map(|(kind, outcome)| match kind {
                    holdfast_node_state::session::op::Kind::Detach(_) => &done,
                    _ => outcome,
                });
                kept.keep(entry.proposer, awaited, changes);
                Ok(Applied::Ops(outcomes))
            }
            Kind::CloseBoot { node, boot } => {
                machine.close_boot(entry.stamp.get(), node.get(), boot.get(), changes);
                Ok(Applied::BootClosed(node, boot))
            }
            Kind::Recovered { gap } => {
                machine.skip_lost_numbers(gap, changes);
                Ok(Applied::Nothing)
            }
            Kind::Records | Kind::LogStart { .. } => Err(unknown(entry.group)),
        }
    }

    /// Number of sessions of a session group that have expired since the last call.
    pub(crate) fn take_expired(&mut self, group: GroupId) -> u64 {
        std::mem::take(&mut self.expired[Self::session_index(group)])
    }

    /// Resets the numbers of expired sessions.
    pub(crate) fn forget_expired(&mut self) {
        self.expired.fill(0);
    }
}

fn unknown(group: GroupId) -> StateMachineError {
    StateMachineError::Unknown { group }
}

/// Drops the state of a group with so many sessions or topics. A large one gets a thread, if one can be started.
fn free(items: usize, state: impl Send + 'static) {
    const ITEMS_MAX: usize = 4_096;
    if items > ITEMS_MAX {
        drop(std::thread::Builder::new().name("free".to_owned()).spawn(move || drop(state)));
    }
}

/// Converts changes to a batch. Of several changes of a key the last one counts.
fn batch(changes: Changes) -> StateBatch {
    let mut rows = changes.rows;
    // The sort is stable, and `dedup_by` keeps the first of equal keys.
    rows.reverse();
    rows.sort_by(|(one, _), (other, _)| one.cmp(other));
    rows.dedup_by(|(one, _), (other, _)| one == other);
    let mut batch = StateBatch::default();
    for (key, value) in rows {
        match value {
            Some(value) => batch.puts.push((key, value)),
            None => batch.deletes.push(key),
        }
    }
    batch
}
