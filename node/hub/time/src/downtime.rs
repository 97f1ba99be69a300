//! The time for which all nodes were stopped, as their clocks show it.

use holdfast_cluster::time::{DateOffsets, JUMP_MS_MIN};

use crate::wall_clocks::{Median, WallClocks};

/// 2020-01-01. An earlier stamp is of an unset clock, which releases before feature level 13 followed.
const STAMP_MIN: u64 = 1_577_836_800_000;

/// Group time after the downtime.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Estimate {
    /// Its base. `None`: the clocks tell nothing, so no downtime counts.
    pub(crate) base: Option<u64>,
    /// Whether no missing node can know better. Otherwise such a node may still serve with a later time.
    pub(crate) is_final: bool,
}

/// Estimates the downtime of a cluster of `nodes` nodes. `logged` is the base that the stamps of the log show.
///
/// `offsets` must have all that was committed before the start. With older ones a jump would count as downtime.
pub(crate) fn estimate(
    logged: Option<u64>,
    walls: &mut WallClocks,
    nodes: usize,
    offsets: &DateOffsets,
    now: u64,
) -> Estimate {
    let has_all_clocks = walls.len() >= nodes;
    // One clock alone may be days ahead.
    let has_second_opinion = has_all_clocks || walls.len() > 1;
    let knows_last_date = logged.is_none_or(|logged| {
        offsets.unset_since.is_none() && logged.saturating_add_signed(offsets.current_ms()) >= STAMP_MIN
    });
    let Some(Median { low, high }) = walls.median(now).filter(|_| has_second_opinion && knows_last_date)
    else {
        return Estimate { base: None, is_final: has_all_clocks };
    };
    let [one, other] = [low, high].map(|clock| base_by(clock, logged, offsets, now));
    let majority_agrees = walls.has_majority(nodes) && one.abs_diff(other) < JUMP_MS_MIN;
    // Of two clocks the one that is behind counts: waiting is safer than deleting early.
    Estimate { base: Some(one.min(other)), is_final: has_all_clocks || majority_agrees }
}

/// The base of group time if the clock with the base `clock` is right.
fn base_by(clock: u64, logged: Option<u64>, offsets: &DateOffsets, now: u64) -> u64 {
    let base = clock.saturating_add_signed(offsets.current_ms().saturating_neg());
    let Some(logged) = logged else { return base };
    // An operator may stop the nodes to correct clocks that have fallen back.
    let correction = offsets.correction_ms(logged + now, base.saturating_sub(logged));
    base.saturating_sub(correction).max(logged)
}
