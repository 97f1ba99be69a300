//! The space of a small disk. As in RocksDB, a deletion frees nothing: its bytes stay in the files until these are rewritten.
//!
//! RocksDB can delete a whole table at once, but not the blob files of large messages. This disk is that worse case.

use holdfast_log::Usage;

/// New writes make the store rewrite its files whenever they have taken this part of the disk.
const COMPACTION_DIVISOR: u64 = 2;

pub(super) struct SmallDisk {
    total_bytes: u64,
    /// The files of the log half, with all that is deleted in them.
    log_file_bytes: u64,
    /// Written to them since they were last rewritten.
    written_bytes: u64,
    /// The state half at the last look.
    state_bytes: u64,
    /// The lowest value that a node has been told.
    pub(super) least_free_bytes: u64,
}

impl SmallDisk {
    /// `live` is what the store holds now.
    pub(super) fn new(total_bytes: u64, live: Usage) -> Self {
        Self {
            total_bytes,
            log_file_bytes: live.log_bytes,
            written_bytes: 0,
            state_bytes: live.state_bytes,
            least_free_bytes: total_bytes,
        }
    }

    /// Takes the space of a write to the log. Returns false if there is none.
    pub(super) fn allocate(&mut self, bytes: u64) -> bool {
        if bytes > self.free_bytes() {
            return false;
        }
        self.log_file_bytes += bytes;
        self.written_bytes += bytes;
        true
    }

    pub(super) fn is_compaction_due(&self) -> bool {
        self.written_bytes >= self.total_bytes / COMPACTION_DIVISOR
    }

    /// Rewrites the files, so that they have only what is `live`.
    pub(super) fn compact(&mut self, live: Usage) {
        self.log_file_bytes = live.log_bytes;
        self.written_bytes = 0;
    }

    /// What the file system reports.
    pub(super) fn usage(&mut self, live: Usage) -> Usage {
        self.state_bytes = live.state_bytes;
        self.least_free_bytes = self.least_free_bytes.min(self.free_bytes());
        Usage {
            log_bytes: self.log_file_bytes,
            state_bytes: self.state_bytes,
            free_bytes: self.free_bytes(),
            total_bytes: self.total_bytes,
        }
    }

    fn free_bytes(&self) -> u64 {
        self.total_bytes.saturating_sub(self.log_file_bytes + self.state_bytes)
    }
}
