//! How many blob files a compaction may rewrite. It deletes the old files only at its end, so the new ones have to fit beside them.

/// Part of the files, from the oldest on, whose garbage an automatic compaction collects at most.
const AUTOMATIC_CUTOFF_MAX: f64 = 0.5;

/// Figures of the blob files of the log.
#[derive(Clone, Copy, Debug)]
pub(super) struct BlobFiles {
    pub(super) count: u64,
    pub(super) bytes: u64,
    /// Bytes of deleted entries that compactions have found.
    pub(super) garbage_bytes: u64,
    /// Size at which a file ends. Its last entry may exceed it.
    pub(super) file_bytes: u64,
}

impl BlobFiles {
    /// Whether a collection is worth its writes.
    pub(super) fn has_much_garbage(self) -> bool {
        self.garbage_bytes > self.bytes / 3
    }

    /// Number of files that can be rewritten with `room` free bytes. A quarter of them is left to other writes.
    pub(super) fn rewritable(self, room: u64) -> u64 {
        let room = room / 4 * 3;
        let all_fit = self.bytes.saturating_sub(self.garbage_bytes) <= room;
        if all_fit {
            return self.count;
        }
        // Files from before a change of the settings may be larger.
        self.count.min(room / self.file_bytes.max(self.bytes / self.count))
    }

    /// The age cutoff that selects the oldest `files`. RocksDB multiplies it by the number of files, and rounds down.
    pub(super) fn cutoff(self, files: u64) -> f64 {
        ((files as f64 + 0.5) / self.count as f64).min(1.0)
    }

    /// The cutoff for automatic compactions. It is in tenths, so that it seldom changes.
    pub(super) fn automatic_cutoff(self, room: u64) -> f64 {
        let tenths = (10 * self.rewritable(room)).checked_div(self.count).unwrap_or(0);
        (tenths as f64 / 10.0).min(AUTOMATIC_CUTOFF_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compaction_rewrites_no_more_files_than_fit() {
        let blobs = BlobFiles { count: 49, bytes: 4_900, garbage_bytes: 1_900, file_bytes: 100 };
        assert_eq!([0, 400, 3_600, 4_000].map(|room| blobs.rewritable(room)), [0, 3, 27, 49]);
        assert_eq!(
            [400, 1_600, 4_000].map(|room| blobs.automatic_cutoff(room).to_string()),
            ["0", "0.2", "0.5"]
        );
        assert!((1..=49).all(|files| (blobs.cutoff(files) * 49.0) as u64 == files));
    }
}
