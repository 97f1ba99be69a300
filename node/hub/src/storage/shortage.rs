//! How large the logs of a node may stay, if it is short of room and has `retention.when_full = "drop_oldest"`. Pure.
//!
//! The result is a size and no amount to delete, so a leader that gets it late or twice deletes no more.

use holdfast_node_channel::cleaning::NEARLY_FULL_PERCENT;
use holdfast_node_retention::Shortage;

use super::garbage_schedule::{StoreSample, is_short};

/// The part that is used afterwards. Where cleaning has to copy, the files soon hold half as much garbage on top of it.
const TARGET_PERCENT: u64 = 55;
/// The logs may keep this part of the available space, however large the state is.
const LOG_DIVISOR_MAX: u64 = 8;
/// The leaders together copy at most this part of the unused space in a round. Their cuts free it only a few rounds later.
const COPY_DIVISOR: u64 = 4;
/// They may copy this part of the available space even on a full node, which would otherwise stay full.
const FULL_COPY_DIVISOR: u64 = 64;

/// `uncollected`: plain bytes of cut entries that the files may still have. `messages`: the part of `live` that partitions have.
pub(super) fn shortage(sample: StoreSample, uncollected: u64, messages: u64) -> Option<Shortage> {
    let StoreSample { used, available, live, log_files, .. } = sample;
    // If even an empty store leaves less than the reserve, no deletion helps.
    if available == 0 || !is_short(used, available) {
        return None;
    }
    let state = used - log_files;
    let file_bytes_max = (available / 100 * TARGET_PERCENT).saturating_sub(state);
    let file_bytes_max = file_bytes_max.max(available / LOG_DIVISOR_MAX);
    // This covers compression, the write-ahead log, and garbage that the last collection has left.
    let plain_per_file_byte = (live + uncollected) as f64 / log_files.max(1) as f64;
    let plain_bytes_max = (file_bytes_max as f64 * plain_per_file_byte) as u64;
    Some(Shortage {
        log_bytes_max: plain_bytes_max.saturating_sub(live.saturating_sub(messages)),
        copy_bytes_max: (available.saturating_sub(used) / COPY_DIVISOR).max(available / FULL_COPY_DIVISOR),
        is_nearly_full: used > available / 100 * NEARLY_FULL_PERCENT,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A store with 1,000 bytes available, all of whose entries are messages.
    fn of(used: u64, state: u64, live: u64, uncollected: u64) -> Option<(u64, bool)> {
        let sample =
            StoreSample { used, log_files: used - state, live, available: 1_000, ..StoreSample::default() };
        shortage(sample, uncollected, live).map(|shortage| (shortage.log_bytes_max, shortage.is_nearly_full))
    }

    #[test]
    fn history_makes_room_before_offline_sessions_do() {
        let shortages = [700, 800, 810].map(|used| of(used, 0, used, 0));
        assert_eq!(shortages, [None, Some((550, false)), Some((550, true))]);
    }

    #[test]
    fn the_size_follows_compression_and_state_and_stays_while_a_cut_waits_for_its_collection() {
        assert_eq!(of(900, 0, 3_600, 0), Some((2_200, true)));
        assert_eq!(of(900, 0, 2_200, 1_400), Some((2_200, true)));
        assert_eq!(of(900, 400, 500, 0), Some((150, true)));
        assert_eq!(of(900, 700, 200, 0), Some((125, true)));
    }
}
