//! Notices when the committed offsets no longer turn stamps into the date of the clocks.

use holdfast_cluster::time::{ClockJump, DateOffsets, JUMP_MS_MIN};

/// Time that a jump must last among several nodes. Each of them reports its clock and its group time meanwhile.
const CONFIRMATION_MS: u64 = 1_500;

/// The committed offsets, and how long they have not fitted.
#[derive(Debug)]
pub(crate) struct DateJumps {
    offsets: DateOffsets,
    /// The first stamp whose date the clocks have not confirmed.
    unconfirmed_from: u64,
    /// Monotonic time in ms since which the offsets do not fit the clocks.
    outdated_since: Option<u64>,
}

impl DateJumps {
    pub(crate) fn new(offsets: DateOffsets, last_stamp: u64) -> Self {
        Self { offsets, unconfirmed_from: last_stamp + 1, outdated_since: None }
    }

    pub(crate) fn offsets(&self) -> &DateOffsets {
        &self.offsets
    }

    /// Takes newly committed offsets.
    pub(crate) fn load(&mut self, offsets: DateOffsets) {
        self.offsets = offsets;
        self.restart_confirmation();
    }

    /// Forgets for how long a jump has lasted.
    pub(crate) fn restart_confirmation(&mut self) {
        self.outdated_since = None;
    }

    /// Compares the bases of group time and of the date, which is `None` while no clock is set. Returns the offsets that
    /// should be committed. `now` is the monotonic clock in ms.
    pub(crate) fn compare(
        &mut self,
        base: u64,
        date: Option<u64>,
        nodes: usize,
        now: u64,
    ) -> Option<DateOffsets> {
        let Some(offsets) = self.offsets_for(base, date, now) else {
            self.restart_confirmation();
            return None;
        };
        let since = *self.outdated_since.get_or_insert(now);
        (nodes == 1 || now >= since + CONFIRMATION_MS).then_some(offsets)
    }

    /// The offsets that fit the base of the date, unless the committed ones do.
    fn offsets_for(&mut self, base: u64, date: Option<u64>, now: u64) -> Option<DateOffsets> {
        let stamp = base + now;
        let first_stamp = self.offsets.unset_since.unwrap_or(self.unconfirmed_from);
        let unset_since = date.is_none().then_some(first_stamp);
        let dated_base = base.saturating_add_signed(self.offsets.current_ms());
        let ahead_ms = date.map_or(0, |date| date.wrapping_sub(dated_base).cast_signed());
        let has_jumped = ahead_ms.unsigned_abs() >= JUMP_MS_MIN;
        if date.is_some() && !has_jumped {
            self.unconfirmed_from = stamp + 1;
        }
        if !has_jumped && unset_since == self.offsets.unset_since {
            return None;
        }
        let mut offsets = self.offsets.clone();
        offsets.unset_since = unset_since;
        if has_jumped {
            offsets.add(ClockJump { stamp, ahead_ms }, first_stamp.min(stamp));
        }
        Some(offsets)
    }
}
