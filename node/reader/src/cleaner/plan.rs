//! Decides from an estimate how far a log is cleaned, and whether owed records are given up. Pure.

use holdfast_node_channel::cleaning::{CleaningLimits, LossCause};

use super::estimate::Estimate;

/// Bytes that may be copied for each freed byte when room is short. Otherwise it is one.
const COPIES_MAX: u64 = 7;
/// Bytes that a copy must free beyond that. Its own entries leave a little garbage, which must not start the next copy.
const GAIN_BYTES_MIN: u64 = 1_024;
/// Owed bytes of a partition below which a low disk would gain nothing by their loss.
const EXPENDABLE_BYTES_MIN: u64 = 1 << 20;

/// What a round does with one log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Plan {
    /// The owed records below this offset are given up.
    pub(super) loss: Option<(u64, LossCause)>,
    /// The other owed records below this offset are copied.
    pub(super) clean_below: u64,
}

/// The log from its start to the end of a region.
#[derive(Clone, Copy, Debug, Default)]
struct Prefix {
    end: u64,
    copied_bytes: u64,
    freed_bytes: u64,
}

impl Plan {
    pub(super) fn new(estimate: &Estimate, limits: &CleaningLimits) -> Self {
        let excess = estimate.log_bytes().saturating_sub(limits.hard_bytes);
        let hard_loss = hard_loss(estimate, limits, excess).map(|below| (below, LossCause::HardLimit));
        let is_mostly_owed = estimate.owed_bytes() > (estimate.log_bytes() / 2).max(EXPENDABLE_BYTES_MIN);
        let disk_loss = is_mostly_owed.then_some((limits.expendable_below, LossCause::LowDisk));
        let loss = hard_loss.max(disk_loss).filter(|(below, _)| *below > limits.session_floor);

        let mut prefixes = prefixes(estimate, loss.map_or(0, |(below, _)| below));
        prefixes.retain(|prefix| prefix.end <= limits.horizon);
        let copies_max = if limits.is_disk_low { COPIES_MAX } else { 1 };
        let pays = |prefix: &Prefix, copies_max: u64| {
            prefix.copied_bytes <= copies_max * prefix.freed_bytes.saturating_sub(GAIN_BYTES_MIN)
        };
        let wanted =
            prefixes.iter().rfind(|prefix| prefix.end <= limits.wanted_start && pays(prefix, copies_max));
        let fitting = prefixes.iter().find(|prefix| prefix.freed_bytes >= excess);
        let closest = || prefixes.iter().rfind(|prefix| pays(prefix, COPIES_MAX));
        let required = fitting.or_else(closest).filter(|_| excess > 0);
        Self {
            loss,
            clean_below: wanted.into_iter().chain(required).map(|prefix| prefix.end).max().unwrap_or(0),
        }
    }
}

/// The offset below which the hard limit takes the owed records, for a log that is `excess` bytes too large.
fn hard_loss(estimate: &Estimate, limits: &CleaningLimits, excess: u64) -> Option<u64> {
    let owed_bytes_max = limits.hard_bytes / (COPIES_MAX + 1) * COPIES_MAX;
    let mut surplus = estimate.owed_bytes().saturating_sub(owed_bytes_max).min(excess);
    let in_bundles = estimate.bundles.iter().map(|bundle| (bundle.range.to, bundle.owed_bytes));
    let in_log = estimate.regions.iter().map(|region| (region.offsets.end, region.owed_bytes));
    // The newest span always stays, so one message that is larger than the limit can still be delivered.
    let newest = estimate.regions.last()?.offsets.start;
    let mut below = None;
    for (end, owed_bytes) in in_bundles.chain(in_log) {
        if surplus == 0 || end > limits.horizon.min(newest) {
            break;
        }
        surplus = surplus.saturating_sub(owed_bytes);
        below = below.max(Some(end));
    }
    below
}

/// What a cut behind each region would copy and free, if the records below `lost_below` are given up.
fn prefixes(estimate: &Estimate, lost_below: u64) -> Vec<Prefix> {
    let mut bundles: Vec<_> = estimate.bundles.iter().collect();
    bundles.sort_by_key(|bundle| bundle.offset);
    let mut bundles = bundles.into_iter().peekable();
    let mut prefix = Prefix::default();
    let mut prefixes = Vec::new();
    for region in &estimate.regions {
        let mut add = |end: u64, bytes: u64, owed_bytes: u64| {
            let copied = if end > lost_below { owed_bytes } else { 0 };
            prefix.copied_bytes += copied;
            prefix.freed_bytes += bytes - copied;
        };
        add(region.offsets.end, region.bytes, region.owed_bytes);
        while let Some(bundle) = bundles.next_if(|bundle| bundle.offset < region.offsets.end) {
            add(bundle.range.to, bundle.range.bytes, bundle.owed_bytes);
        }
        prefixes.push(Prefix { end: region.offsets.end, ..prefix });
    }
    prefixes
}
