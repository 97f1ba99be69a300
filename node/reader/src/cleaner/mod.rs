//! The reading side of log cleaning. For each partition it estimates, counts a loss if there is one, and copies. The hub proposes
//! the updates. See docs/internals/log-cleaning.md.

mod copy;
mod loss;
mod plan;
mod estimate;
mod source;
mod claim_index;
mod integration_losses;
mod backlogs;

#[cfg(test)]
mod tests;

use holdfast_log::{ReadError, Reader};
use holdfast_node_channel::cleaning::{
    CleaningProgress, CleaningRequest, CleaningStep, CleaningTask, OwedEstimate,
};
use holdfast_node_state::partition::bundles::{BundleIndex, BundleUpdate};

use backlogs::{Cutoffs, DropOrder};
use claim_index::ClaimIndex;
use copy::CopyPass;
use estimate::{Estimate, Precision};
use loss::LossCount;
use plan::{Plan, room_use};
use source::Source;

/// Regions in which an estimate tells the backlogs apart, at first and at most.
const BACKLOG_REGIONS_MIN: usize = 64;
const BACKLOG_REGIONS_MAX: usize = 4_096;
/// Factor between the regions of two such estimates.
const BACKLOG_REGIONS_FACTOR: usize = 8;
/// Offline sessions may exceed their room by this part of it, so that the error of a sample deletes nothing.
const TOLERATED_SURPLUS_DIVISOR: u64 = 16;

/// The state of a round.
#[derive(Default)]
pub(crate) struct Cleaner {
    claims: ClaimIndex,
    current: Option<(CleaningTask, Stage)>,
}

/// What is left to do for a partition.
enum Stage {
    Estimating(Estimate),
    Counting(LossCount, CopyPass),
    Copying(CopyPass),
}

impl Cleaner {
    /// Carries out a request, and returns its answer if it has one.
    ///
    /// # Errors
    /// [`ReadError`] if the store has failed. The caller ends the process.
    pub(crate) fn handle(
        &mut self,
        request: CleaningRequest,
        reader: &Reader,
    ) -> Result<Option<CleaningStep>, ReadError> {
        match request {
            CleaningRequest::Claims(claims) => claims.into_iter().for_each(|claim| self.claims.add(claim)),
            CleaningRequest::Begin(task) => {
                self.claims.begin_partition(task.partition, task.expired_at);
                let stage = Stage::Estimating(Estimate::new(reader, &task, Precision::Coarse));
                self.current = Some((task, stage));
            }
            CleaningRequest::Continue => {}
            CleaningRequest::End => {
                *self = Self::default();
                return Ok(None);
            }
        }
        let mut step = CleaningStep { claim_bytes: self.claims.bytes as u64, ..CleaningStep::default() };
        if let Some((task, stage)) = self.current.take() {
            let is_copying = matches!(stage, Stage::Copying(_));
            let mut source = Source { reader, task: &task, claims: &mut self.claims, read_bytes: 0 };
            match stage.step(&mut source, &mut step) {
                Ok(Some(stage)) => self.current = Some((task, stage)),
                Ok(None) => step.progress = CleaningProgress::Done,
                Err(error @ ReadError::Store(_)) => return Err(error),
                // The read has started the repair of a damaged entry, or the replica has changed.
                Err(error) => {
                    tracing::debug!(%error, partition = %task.partition, "cannot clean a log now");
                    step.progress = CleaningProgress::Failed;
                    // The updates may cover only a part of what the step has given up, so none of it counts.
                    if self.claims.dropped_messages() > 0 {
                        step.updates.clear();
                    }
                    self.claims.take_dropped();
                    self.claims.integration_losses.take();
                }
            }
            step.dropped = self.claims.take_dropped();
            // The other stages meet records beyond a limit too, but leave them in the log.
            step.integration_losses = self.claims.integration_losses.take();
            step.integration_losses.retain(|_| is_copying);
        }
        step.next_expiry = self.claims.next_expiry;
        Ok(Some(step))
    }
}

impl Stage {
    /// Does the work of one step. Returns what is left.
    fn step(self, source: &mut Source<'_>, step: &mut CleaningStep) -> Result<Option<Self>, ReadError> {
        Ok(match self {
            Self::Estimating(mut estimate) => {
                if !estimate.step(source)? {
                    return Ok(Some(Self::Estimating(estimate)));
                }
                Self::estimated(estimate, source, step)
            }
            Self::Counting(mut count, copy) => Some(if count.step(source, step)? {
                Self::Copying(copy)
            } else {
                Self::Counting(count, copy)
            }),
            Self::Copying(mut copy) => {
                (!copy.step(source, &mut step.updates)?).then_some(Self::Copying(copy))
            }
        })
    }

    /// The work that follows from an estimate: a better one, or that of its plan.
    fn estimated(mut estimate: Estimate, source: &mut Source<'_>, step: &mut CleaningStep) -> Option<Self> {
        let task = source.task;
        let owed = OwedEstimate {
            bytes: estimate.owed_bytes(),
            kept_bytes: estimate.kept_bytes(),
            holders: source.claims.take_holders(),
            room: task.limits.room.map(|room| room_use(&estimate, room, task.limits.horizon)),
        };
        let offline_bytes_max = task.limits.room.map_or(u64::MAX, |room| room.offline_bytes_max);
        let cutoffs = match choose_cutoffs(&estimate, offline_bytes_max) {
            Ok(cutoffs) => cutoffs,
            Err(precision) => {
                source.claims.sample_backlogs();
                return Some(Self::Estimating(Estimate::new(source.reader, task, precision)));
            }
        };
        let dropped_below = cutoffs.end();
        // A loss for the hard limit waits for the next round. This drop may make it needless.
        let plan = if dropped_below > 0 {
            estimate.give_up(&cutoffs);
            Plan::without_loss(&estimate, &task.limits)
        } else {
            Plan::new(&estimate, &task.limits)
        };
        source.claims.give_up(cutoffs);
        if plan.loss.is_some() && estimate.precision != Precision::Fine {
            return Some(Self::Estimating(Estimate::new(source.reader, task, Precision::Fine)));
        }
        step.estimate = Some(owed);
        Self::planned(plan, dropped_below, estimate, task, &mut step.updates)
    }

    /// The work that follows from a plan, and from cutoffs up to `dropped_below`.
    fn planned(
        Plan { loss, clean_below }: Plan,
        dropped_below: u64,
        estimate: Estimate,
        task: &CleaningTask,
        updates: &mut Vec<BundleUpdate>,
    ) -> Option<Self> {
        let first = estimate.regions.first()?.offsets.start;
        let uncleaned_from = first.max(task.index.end());
        let mut bundles = estimate.bundles;
        let lost_in_recovery =
            task.index.ranges_from(0).filter(|range| range.bundle.is_some_and(|offset| offset < first));
        updates.extend(lost_in_recovery.map(|range| BundleUpdate::gap(range.from..range.to)));
        // The ranges that all sessions have passed become one gap, or the index would grow for ever.
        let passed = task.index.range_before(task.limits.session_floor);
        if let Some(passed) = passed.filter(|last| last.from > 0 || last.bundle.is_some()) {
            updates.push(BundleUpdate::gap(0..passed.to));
            bundles.retain(|bundle| bundle.range.to > passed.to);
        }
        let given_up =
            task.index.ranges_from(0).next().filter(|range| range.from == 0 && range.bundle.is_none());
        let loss = loss.map(|(below, cause)| (border_at(&task.index, below), cause));
        let Some((below, cause)) = loss.filter(|(below, _)| *below > given_up.map_or(0, |gap| gap.to)) else {
            let copy = CopyPass::new(first..clean_below, uncleaned_from, bundles);
            return Some(Self::Copying(copy.dropping_below(dropped_below)));
        };
        let lost = bundles.extract_if(.., |bundle| bundle.range.to <= below).collect();
        let count = LossCount::new(cause, lost, uncleaned_from..below);
        Some(Self::Counting(
            count,
            CopyPass::new(first.max(below)..clean_below, uncleaned_from.max(below), bundles),
        ))
    }
}

/// The cutoffs with which the records that only offline sessions are owed fit `bytes_max`.
///
/// # Errors
/// The precision of the estimate that is needed to decide it.
fn choose_cutoffs(estimate: &Estimate, bytes_max: u64) -> Result<Cutoffs, Precision> {
    let offline_bytes = estimate.offline_bytes();
    let surplus = offline_bytes.saturating_sub(bytes_max);
    let regions = match estimate.precision {
        _ if surplus <= bytes_max / TOLERATED_SURPLUS_DIVISOR => return Ok(Cutoffs::default()),
        Precision::Coarse => return Err(Precision::Backlogs(BACKLOG_REGIONS_MIN)),
        Precision::Backlogs(regions) => regions,
        // It comes last, before another kind of loss.
        Precision::Fine => return Ok(Cutoffs::default()),
    };
    let order = DropOrder::new(&estimate.slices, estimate.is_exact);
    // A sample that meets each of many small backlogs only a few times cannot tell them from single messages.
    let is_too_sparse = order.bytes() < (2 * surplus).min(offline_bytes / 2).max(surplus);
    if is_too_sparse && !estimate.is_exact && regions < BACKLOG_REGIONS_MAX {
        return Err(Precision::Backlogs(regions * BACKLOG_REGIONS_FACTOR));
    }
    let mut cutoffs = order.cutoffs(surplus, bytes_max);
    if !estimate.is_exact {
        cutoffs.add_common(&estimate.slices, surplus.saturating_sub(order.bytes()));
    }
    Ok(cutoffs)
}

/// The highest offset up to this one that divides no range of the index.
fn border_at(index: &BundleIndex, offset: u64) -> u64 {
    index.ranges_from(offset).next().map_or(offset, |range| range.from.min(offset))
}
