//! Decides from an estimate how far a log is cleaned, and whether owed records are given up. Pure.

use holdfast_node_channel::cleaning::{CleaningLimits, LossCause, RoomLimits, RoomUse};

use super::estimate::Estimate;

/// Bytes that may be copied for each freed byte when room is short. Otherwise it is one.
const COPIES_MAX: u64 = 7;
/// The same under [`RoomLimits`]. A copy takes its space before its cut frees any, and must not fill the disk.
const ROOM_COPIES_MAX: u64 = 3;
/// Bytes that a copy must free beyond that. Its own entries leave a little garbage, which must not start the next copy.
const GAIN_BYTES_MIN: u64 = 1_024;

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

impl Prefix {
    /// Whether a cut behind it copies at most so many bytes for each that it frees.
    fn pays(&self, copies_max: u64) -> bool {
        self.copied_bytes <= copies_max * self.freed_bytes.saturating_sub(GAIN_BYTES_MIN)
    }
}

impl Plan {
    pub(super) fn new(estimate: &Estimate, limits: &CleaningLimits) -> Self {
        let excess = estimate.log_bytes().saturating_sub(limits.hard_bytes);
        let lost_below = hard_loss(estimate, limits, excess).filter(|below| *below > limits.session_floor);
        let loss = lost_below.map(|below| (below, LossCause::HardLimit));
        Self { loss, clean_below: clean_below(estimate, limits, lost_below.unwrap_or(0)) }
    }

    /// A plan that gives up nothing of what the estimate counts as owed.
    pub(super) fn without_loss(estimate: &Estimate, limits: &CleaningLimits) -> Self {
        Self { loss: None, clean_below: clean_below(estimate, limits, 0) }
    }
}

/// What it takes to free the bytes of a log.
pub(super) fn room_use(estimate: &Estimate, room: RoomLimits, horizon: u64) -> RoomUse {
    let freed_bytes = best_cut(&prefixes(estimate, 0), room.cut_below).map_or(0, |best| best.freed_bytes);
    let history_bytes = freed_bytes + estimate.replaced_bytes;
    let offline_bytes = estimate.offline_bytes();
    let fixed_bytes = estimate.log_bytes().saturating_sub(history_bytes + offline_bytes);
    let recent = estimate.regions.iter().filter(|region| region.offsets.end > horizon);
    let recent_bytes = recent.map(|region| region.bytes).sum::<u64>().saturating_sub(estimate.replaced_bytes);
    RoomUse { fixed_bytes, history_bytes, offline_bytes, recent_bytes }
}

/// The offset up to which the log is cleaned, if the records below `lost_below` are given up.
fn clean_below(estimate: &Estimate, limits: &CleaningLimits, lost_below: u64) -> u64 {
    let mut prefixes = prefixes(estimate, lost_below);
    prefixes.retain(|prefix| prefix.end <= limits.horizon);
    let wanted = if let Some(room) = limits.room {
        [best_cut(&prefixes, limits.wanted_start), cut_for_room(&prefixes, room)]
    } else {
        let copies_max = if limits.is_disk_low { COPIES_MAX } else { 1 };
        [prefixes.iter().rfind(|prefix| prefix.end <= limits.wanted_start && prefix.pays(copies_max)), None]
    };
    let excess = estimate.log_bytes().saturating_sub(limits.hard_bytes);
    let fitting = prefixes.iter().find(|prefix| prefix.freed_bytes >= excess);
    let closest = || prefixes.iter().rfind(|prefix| prefix.pays(COPIES_MAX));
    let required = fitting.or_else(closest).filter(|_| excess > 0);
    wanted.into_iter().chain([required]).flatten().map(|prefix| prefix.end).max().unwrap_or(0)
}

/// The cut up to an offset that frees most for its copies. A longer one may pay too, but only with the gain of this one.
fn best_cut(prefixes: &[Prefix], below: u64) -> Option<&Prefix> {
    let paying = prefixes.iter().filter(|prefix| prefix.end <= below && prefix.pays(ROOM_COPIES_MAX));
    paying.max_by_key(|prefix| ROOM_COPIES_MAX * prefix.freed_bytes - prefix.copied_bytes)
}

/// The shortest cut after which the history fits its room.
fn cut_for_room(prefixes: &[Prefix], room: RoomLimits) -> Option<&Prefix> {
    let surplus = best_cut(prefixes, room.cut_below)?.freed_bytes.saturating_sub(room.history_bytes_max);
    let fitting =
        prefixes.iter().find(|prefix| prefix.freed_bytes >= surplus && prefix.pays(ROOM_COPIES_MAX));
    fitting.filter(|_| surplus > 0)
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
