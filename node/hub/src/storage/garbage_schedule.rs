//! When the store collects its garbage: where new writes would free it only late, and before it makes the node full.
//!
//! RocksDB frees deleted entries along with new writes, at little cost. So heavy steady traffic with enough space causes no
//! collection.

use std::collections::VecDeque;
use std::time::Duration;

use holdfast_log::store::GarbageCollection;

/// Time from the cuts of a round to the look at their garbage. They are written by then, and the files are measured again.
const CHECK_DELAY: Duration = Duration::from_millis(1_500);
/// Time over which the writes to the log are compared. It exceeds the time from a last message to the last cut that follows.
const WINDOW: Duration = Duration::from_secs(60);
/// A node is quiet if it writes at most these bytes in a window.
const QUIET_BYTES: u64 = 128 * 1024;
/// It also is if it writes at most this part of what it wrote in its busiest window since the last collection.
const QUIET_DIVISOR: u64 = 32;
/// Bytes that have to be written or cut between two collections of a quiet node.
const CHANGED_BYTES_MIN: u64 = 4 << 20;
/// Traffic is light up to these bytes in a window. RocksDB then needs many minutes for a memtable, and a compaction waits for eight.
const LIGHT_BYTES: u64 = 16 << 20;
/// Under light traffic, garbage may be as large as the live entries, or as large as this.
const LIGHT_GARBAGE_BYTES: u64 = 16 << 20;
/// A log has shrunk if it has lost this part of the files, and more than it has got in the last window.
const SHRUNK_DIVISOR: u64 = 8;
/// Used part of the available space from which on space is short. It is below the default of `storage.low`.
const SHORT_PERCENT: u64 = 70;
/// Part of the available space that has to be cut between two collections while space is short.
const SHORT_CUT_DIVISOR: u64 = 16;

/// Figures of the store at one time. Unit: bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StoreSample {
    /// Monotonic time.
    pub(super) at: Duration,
    /// Written to the log since the start.
    pub(super) log_written: u64,
    /// Written to the state since the start.
    pub(super) state_written: u64,
    /// Entries that are not cut, before compression.
    pub(super) live: u64,
    /// All files.
    pub(super) used: u64,
    /// The files of the log.
    pub(super) log_files: u64,
    /// The value of `used` above which the node is full.
    pub(super) available: u64,
    pub(super) is_full: bool,
    /// Whether the last collection has left a part of its work.
    pub(super) has_garbage_left: bool,
}

impl StoreSample {
    /// The most that so many plain bytes of cut entries can take of the files, if they compress like the live ones.
    fn stored_size(&self, cut_bytes: u64) -> u64 {
        let part = cut_bytes as f64 / (cut_bytes + self.live).max(1) as f64;
        cut_bytes.min((self.used as f64 * part) as u64)
    }
}

/// Whether a store that uses so much of its available space collects each larger cut at once.
pub(super) fn is_short(used: u64, available: u64) -> bool {
    used > available / 100 * SHORT_PERCENT
}

/// The recent writes of this node.
#[derive(Debug, Default)]
pub(super) struct GarbageSchedule {
    /// The samples of the last window, and the one before it. The oldest is first.
    samples: VecDeque<StoreSample>,
    /// Bytes of the busiest window since the last collection.
    peak_bytes: u64,
    /// The highest [`StoreSample::live`] since the last collection. At the start the files stand for it.
    peak_live: u64,
    /// The sample at the last collection. `None`: the store may have garbage from before the start.
    collected: Option<StoreSample>,
    /// Time of the next look at the garbage. `None`: after the next cuts.
    check_at: Option<Duration>,
}

impl GarbageSchedule {
    /// A round of retention has begun. It does not put off a pending look, because rounds may be closer than the delay.
    pub(super) fn round_began(&mut self, now: Duration) {
        self.check_at.get_or_insert(now + CHECK_DELAY);
    }

    /// Whether it is time to add a sample.
    pub(super) fn take_due_check(&mut self, now: Duration) -> bool {
        self.check_at.take_if(|at| *at <= now).is_some()
    }

    /// Plain bytes that were cut since the last collection. The files may still have them.
    pub(super) fn uncollected_bytes(&self, sample: StoreSample) -> u64 {
        let last = self.last_collection(sample);
        (last.live + (sample.log_written - last.log_written)).saturating_sub(sample.live)
    }

    fn last_collection(&self, sample: StoreSample) -> StoreSample {
        // The files are compressed by an unknown factor, so at the start any part of them may be garbage.
        self.collected.unwrap_or(StoreSample { live: sample.live + sample.used, ..sample })
    }

    /// Adds a sample. Returns the collection that is due.
    pub(super) fn add_sample(&mut self, sample: StoreSample) -> Option<GarbageCollection> {
        if self.samples.is_empty() {
            self.peak_live = sample.log_files;
        }
        self.peak_live = self.peak_live.max(sample.live);
        self.samples.push_back(sample);
        while self.samples.get(1).is_some_and(|second| second.at + WINDOW <= sample.at) {
            self.samples.pop_front();
        }
        let oldest = self.samples[0];
        let recent_bytes = sample.log_written - oldest.log_written;
        self.peak_bytes = self.peak_bytes.max(recent_bytes);
        let has_window = oldest.at + WINDOW <= sample.at;
        let is_quiet = has_window && recent_bytes <= QUIET_BYTES.max(self.peak_bytes / QUIET_DIVISOR);
        let is_light = has_window && recent_bytes <= LIGHT_BYTES;
        let lost_bytes = sample.stored_size(self.peak_live - sample.live);
        let has_shrunk =
            has_window && lost_bytes >= CHANGED_BYTES_MIN.max(sample.used / SHRUNK_DIVISOR).max(recent_bytes);

        let last = self.last_collection(sample);
        let log_bytes = sample.log_written - last.log_written;
        let state_bytes = sample.state_written - last.state_written;
        let plain_cut_bytes = self.uncollected_bytes(sample);
        // What was cut may compress worse than the rest. A full node cannot afford to underrate it.
        let cut_bytes = if sample.is_full { plain_cut_bytes } else { sample.stored_size(plain_cut_bytes) };
        let has_changed = (log_bytes + state_bytes + cut_bytes).min(sample.used) >= CHANGED_BYTES_MIN;
        let has_cut_much = cut_bytes > sample.available / SHORT_CUT_DIVISOR;
        // What the last collection has left is no reason for another one.
        let garbage_bytes = sample.log_files.saturating_sub(sample.live).min(plain_cut_bytes);
        let has_much_garbage = garbage_bytes >= sample.live.max(LIGHT_GARBAGE_BYTES);
        // A few small deletions of retained messages may free much.
        let may_have_deleted_state = state_bytes > 0 && last.at + WINDOW <= sample.at;
        // Log cleaning on a full node has room for its next copies only when its last cuts are freed.
        let awaits_room = sample.is_full && cut_bytes >= CHANGED_BYTES_MIN;
        let is_urgent = is_short(sample.used, sample.available) && has_cut_much || awaits_room;
        let is_due = is_urgent
            || (is_quiet && has_changed)
            || (is_light && has_much_garbage)
            || has_shrunk
            || (sample.is_full && may_have_deleted_state)
            || sample.has_garbage_left;
        if !is_due {
            return None;
        }
        self.collected = Some(sample);
        self.peak_bytes = recent_bytes;
        self.peak_live = sample.live;
        // The collection must not make the node refuse messages.
        let growth_bytes_max =
            if sample.is_full { u64::MAX } else { sample.available.saturating_sub(sample.used) };
        Some(GarbageCollection {
            live_bytes: sample.live,
            growth_bytes_max,
            is_urgent,
            is_full: sample.is_full,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// The seconds within ten minutes at which a store with 128 MiB of history is collected. Nothing else frees its garbage.
    fn collections(available: u64, garbage: u64, rate_at: impl Fn(u64) -> u64) -> Vec<u64> {
        let mut schedule = GarbageSchedule::default();
        let live = 128 * MIB;
        let mut sample = StoreSample { live, used: live + garbage, available, ..StoreSample::default() };
        let mut seconds = Vec::new();
        for second in (10..=600).step_by(10) {
            sample.at = Duration::from_secs(second);
            sample.log_written += 10 * rate_at(second);
            sample.used += 10 * rate_at(second);
            sample.log_files = sample.used;
            assert!(sample.used < available / 10 * 8, "the disk is low after {second} s");
            if schedule.add_sample(sample).is_some() {
                // Some garbage is not worth a rewrite.
                sample.used = live + 8 * MIB;
                seconds.push(second);
            }
        }
        seconds
    }

    #[test]
    fn a_node_collects_once_after_its_traffic_has_stopped_or_nearly_so() {
        for rest in [0, 20_000] {
            assert_eq!(collections(u64::MAX, 0, |second| if second <= 100 { 5 * MIB } else { rest }), [160]);
        }
    }

    #[test]
    fn garbage_from_before_the_start_is_collected() {
        assert_eq!(collections(u64::MAX, 500 * MIB, |_| 0), [70]);
    }

    #[test]
    fn garbage_from_before_the_start_is_collected_under_steady_traffic() {
        assert_eq!(collections(u64::MAX, 100 * MIB, |_| MIB)[0], 70);
    }

    #[test]
    fn light_traffic_keeps_the_files_of_a_short_log_small() {
        let mut schedule = GarbageSchedule::default();
        let live = 5 * MIB;
        let mut sample = StoreSample { live, used: live, available: u64::MAX, ..StoreSample::default() };
        let mut collections = 0;
        for second in (10..=3_600).step_by(10) {
            sample.at = Duration::from_secs(second);
            sample.log_written += 700_000;
            sample.used += 700_000;
            sample.log_files = sample.used;
            assert!(sample.used <= live + LIGHT_GARBAGE_BYTES + MIB, "{sample:?}");
            if schedule.add_sample(sample).is_some() {
                sample.used = live;
                collections += 1;
            }
        }
        assert_eq!(collections, 15);
    }

    #[test]
    fn a_deleted_backlog_is_collected_once_although_traffic_goes_on_and_space_is_plenty() {
        let mut schedule = GarbageSchedule::default();
        let due = (10..=600).step_by(10).filter(|second| {
            let sample = StoreSample {
                at: Duration::from_secs(*second),
                log_written: second * MIB,
                live: if *second < 200 { 2_000 * MIB } else { 1_500 * MIB },
                used: 2_000 * MIB,
                log_files: 2_000 * MIB,
                available: u64::MAX,
                ..StoreSample::default()
            };
            schedule.add_sample(sample).is_some()
        });
        assert_eq!(due.collect::<Vec<_>>(), [200]);
    }

    #[test]
    fn a_full_node_collects_images_that_were_cut_beside_much_compressed_text() {
        let mut schedule = GarbageSchedule::default();
        let full =
            StoreSample { used: 128 * MIB, available: 128 * MIB, is_full: true, ..StoreSample::default() };
        schedule.add_sample(StoreSample { live: 748 * MIB, ..full });
        let after_cut = StoreSample { at: Duration::from_secs(1), live: 708 * MIB, ..full };
        assert!(schedule.add_sample(after_cut).is_some_and(|collection| collection.is_urgent));
    }

    #[test]
    fn cuts_are_collected_although_the_compressed_files_are_smaller_than_the_live_entries() {
        let mut schedule = GarbageSchedule::default();
        let mut is_collected = |second, live| {
            let at = Duration::from_secs(second);
            let sample =
                StoreSample { at, live, used: 90 * MIB, available: 100 * MIB, ..StoreSample::default() };
            schedule.add_sample(sample).is_some_and(|collection| collection.is_urgent)
        };
        assert!(is_collected(0, 900 * MIB), "there may be garbage from before the start");
        assert!(!is_collected(1, 890 * MIB), "these entries take a megabyte");
        assert!(is_collected(2, 500 * MIB));
    }

    #[test]
    fn steady_traffic_causes_collections_only_where_space_is_short() {
        for rate in [10_000, MIB, 100 * MIB] {
            assert!(collections(u64::MAX, 0, |_| rate).is_empty());
        }
        assert_eq!(collections(256 * MIB, 0, |_| MIB)[..3], [60, 110, 160]);
    }

    #[test]
    fn rounds_in_quick_succession_do_not_put_off_the_look_at_the_garbage() {
        let mut schedule = GarbageSchedule::default();
        let looks = (0..30).map(Duration::from_secs).filter(|now| {
            schedule.round_began(*now);
            schedule.take_due_check(*now)
        });
        assert_eq!(looks.count(), 10);
    }
}
