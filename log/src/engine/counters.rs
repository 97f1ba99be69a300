//! Counters of the engine, and the written bytes that decide when to flush and how much to read.

/// Counters of the engine since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EngineFigures {
    /// Synced writes to the log.
    pub syncs: u64,
    /// Bytes of keys and values in them.
    pub log_bytes: u64,
    /// Bytes of keys and values written to the state.
    pub state_bytes: u64,
    /// Proposals that were admitted.
    pub admitted: u64,
    /// Proposals that were refused, repeats included.
    pub refused: u64,
}

/// Counters that the engine updates.
#[derive(Default)]
pub(super) struct EngineCounters {
    figures: EngineFigures,
    /// Bytes of state written since the last flush began, chunks of snapshots included.
    unflushed_bytes: u64,
    /// `figures.log_bytes` when the last flush began.
    log_bytes_at_flush: u64,
    /// `figures.log_bytes` at the last tick.
    log_bytes_at_tick: u64,
}

impl EngineCounters {
    /// Returns the counters for the driver.
    pub(super) fn figures(&self) -> EngineFigures {
        self.figures
    }

    /// Counts a proposal.
    pub(super) fn proposed(&mut self, admitted: bool) {
        let counter = if admitted { &mut self.figures.admitted } else { &mut self.figures.refused };
        *counter += 1;
    }

    /// Sets the number of writes to the log since the start, and their bytes.
    pub(super) fn set_log_totals(&mut self, writes: u64, bytes: u64) {
        (self.figures.syncs, self.figures.log_bytes) = (writes, bytes);
    }

    /// Counts a write to the state.
    pub(super) fn state_written(&mut self, bytes: u64) {
        self.unflushed_bytes += bytes;
        self.figures.state_bytes += bytes;
    }

    /// Counts written chunks of snapshots. They are no state yet, but need a flush like it.
    pub(super) fn chunks_written(&mut self, bytes: u64) {
        self.unflushed_bytes += bytes;
    }

    /// Bytes written to the state half since the last flush began.
    pub(super) fn unflushed_bytes(&self) -> u64 {
        self.unflushed_bytes
    }

    /// Bytes written to the log since the last flush began.
    pub(super) fn log_bytes_since_flush(&self) -> u64 {
        self.figures.log_bytes - self.log_bytes_at_flush
    }

    /// Notes that a flush begins.
    pub(super) fn flush_begins(&mut self) {
        (self.unflushed_bytes, self.log_bytes_at_flush) = (0, self.figures.log_bytes);
    }

    /// Returns the bytes written to the log since the last call.
    pub(super) fn take_log_bytes(&mut self) -> u64 {
        self.figures.log_bytes - std::mem::replace(&mut self.log_bytes_at_tick, self.figures.log_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_count_for_the_next_flush_and_not_as_state() {
        let mut counters = EngineCounters::default();
        counters.state_written(10);
        counters.chunks_written(5);
        assert_eq!((counters.unflushed_bytes(), counters.figures().state_bytes), (15, 10));
        counters.flush_begins();
        assert_eq!((counters.unflushed_bytes(), counters.figures().state_bytes), (0, 10));
    }

    #[test]
    fn log_bytes_are_taken_once() {
        let mut counters = EngineCounters::default();
        counters.set_log_totals(1, 7);
        assert_eq!((counters.take_log_bytes(), counters.take_log_bytes()), (7, 0));
        assert_eq!(counters.figures().log_bytes, 7);
    }
}
