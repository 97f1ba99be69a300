//! How many blob files a compaction may rewrite. It deletes the old files only at its end, so the new ones have to fit beside them.

/// Part of the files, from the oldest on, whose garbage an automatic compaction collects at most.
const AUTOMATIC_CUTOFF_MAX: f64 = 0.5;
/// Bytes that may be rewritten to free one byte.
pub(super) const REWRITE_FACTOR: u64 = 3;
/// The same for garbage that RocksDB has not counted. Even a file without a live entry stays until all older ones are gone.
const UNCOUNTED_REWRITE_FACTOR: u64 = 16;

/// One blob file.
#[derive(Clone, Copy, Debug)]
pub(super) struct BlobFile {
    pub(super) number: u64,
    pub(super) live_bytes: u64,
    pub(super) garbage_bytes: u64,
    /// The part of `garbage_bytes` that RocksDB takes for live.
    pub(super) uncounted_bytes: u64,
}

impl BlobFile {
    /// Reads a line of the property `rocksdb.sstables` (RocksDB, `blob_file_meta.cc`). `None`: it describes no blob file.
    pub(super) fn parse(line: &str) -> Option<Self> {
        let field = |name: &str| line.split_once(name)?.1.split(' ').next()?.parse::<u64>().ok();
        let garbage_bytes = field("garbage_blob_bytes: ")?;
        let live_bytes = field("total_blob_bytes: ")?.saturating_sub(garbage_bytes);
        Some(Self { number: field("blob_file_number: ")?, live_bytes, garbage_bytes, uncounted_bytes: 0 })
    }

    /// Bytes of all its blobs.
    pub(super) fn bytes(&self) -> u64 {
        self.live_bytes + self.garbage_bytes
    }

    /// The figures of RocksDB, corrected by the bytes of deleted entries that were found in the file.
    pub(super) fn with_deleted(self, deleted_bytes: u64) -> Self {
        let uncounted_bytes = deleted_bytes.saturating_sub(self.garbage_bytes).min(self.live_bytes);
        Self {
            number: self.number,
            live_bytes: self.live_bytes - uncounted_bytes,
            garbage_bytes: self.garbage_bytes + uncounted_bytes,
            uncounted_bytes,
        }
    }
}

/// Reads a line of the property `rocksdb.sstables` (RocksDB, `Version::DebugString`). Returns the name of its table, as the list of
/// live files has it, if that table refers to a blob file.
pub(super) fn table_with_blobs(line: &str) -> Option<String> {
    let (table, _) = line.split_once(" blob_file:")?;
    let number: u64 = table.trim_start().split_once(':')?.0.parse().ok()?;
    Some(format!("/{number:06}.sst"))
}

/// The first files, as many as free most for their writes. None, if they have less garbage than `garbage_bytes_min`.
pub(super) fn worth_rewriting(files: &[BlobFile], garbage_bytes_min: u64) -> &[BlobFile] {
    let mut garbage_bytes = 0;
    let mut live_bytes = 0;
    let mut worth_bytes = 0;
    let mut best_gain = 0;
    let mut count = 0;
    for (at, file) in files.iter().enumerate() {
        garbage_bytes += file.garbage_bytes;
        live_bytes += file.live_bytes;
        worth_bytes += (file.garbage_bytes - file.uncounted_bytes) * REWRITE_FACTOR;
        worth_bytes += file.uncounted_bytes * UNCOUNTED_REWRITE_FACTOR;
        let gain = worth_bytes.saturating_sub(live_bytes);
        if gain > best_gain && garbage_bytes >= garbage_bytes_min {
            best_gain = gain;
            count = at + 1;
        }
    }
    &files[..count]
}

/// The first files, as many as have at most `room` live bytes together.
pub(super) fn fitting(files: &[BlobFile], room: u64) -> &[BlobFile] {
    let rooms = files.iter().scan(room, |left, file| {
        *left = left.checked_sub(file.live_bytes)?;
        Some(*left)
    });
    &files[..rooms.count()]
}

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
    fn rewritable(self, room: u64) -> u64 {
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

    #[test]
    fn files_with_little_garbage_are_rewritten_only_to_reach_those_with_much() {
        let files = [90, 0, 80, 20, 0].map(|garbage_bytes| BlobFile {
            number: 1,
            live_bytes: 100 - garbage_bytes,
            garbage_bytes,
            uncounted_bytes: 0,
        });
        assert_eq!([0, 200].map(|least| worth_rewriting(&files, least).len()), [3, 0]);
        assert!(worth_rewriting(&files[3..], 0).is_empty());
        assert_eq!([9, 10, 129, 999].map(|room| fitting(&files, room).len()), [0, 1, 2, 5]);
    }
}
