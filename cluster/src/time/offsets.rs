//! The offsets that turn stamps into dates. The meta group keeps them.
//!
//! Invariant: a later stamp never has an earlier date, so a search by date is a search by stamp. A jump ahead leaves a gap
//! between the dates, as the sleep of a machine must. A jump back takes the earlier dates with it where they would overlap.

/// One day.
pub const DAY_MS: u64 = 86_400_000;
/// Difference between the clocks and the date of the stamps from which on it is a jump. Unit: ms.
pub const JUMP_MS_MIN: u64 = 2_000;
/// Periods that are kept. Stamps before them get the offset of the oldest.
const PERIODS_MAX: usize = 64;
/// Jumps that are kept. The oldest give way.
const JUMPS_MAX: usize = 16;

/// An operation of the meta group, and its row.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DateOffsets {
    /// The oldest first, which begins at 0. Empty: stamps are dates.
    #[prost(message, repeated, tag = "1")]
    periods: Vec<Period>,
    /// The last jumps, the oldest first.
    #[prost(message, repeated, tag = "2")]
    pub jumps: Vec<ClockJump>,
    /// Stamp from which on no node had a clock that was set. The dates since then are only a lower bound.
    #[prost(uint64, optional, tag = "3")]
    pub unset_since: Option<u64>,
}

/// The stamps from one jump to the next.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
struct Period {
    #[prost(uint64, tag = "1")]
    first_stamp: u64,
    /// Date minus stamp.
    #[prost(sint64, tag = "2")]
    offset_ms: i64,
}

/// A jump of the median of the clocks.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ClockJump {
    /// Group time at which it was recorded.
    #[prost(uint64, tag = "1")]
    pub stamp: u64,
    /// Its size; negative for a jump back.
    #[prost(sint64, tag = "2")]
    pub ahead_ms: i64,
}

impl DateOffsets {
    /// Date minus stamp for new stamps.
    pub fn current_ms(&self) -> i64 {
        self.periods.last().map_or(0, |period| period.offset_ms)
    }

    /// The date of a stamp, ms since 1970.
    pub fn date_of(&self, stamp: u64) -> u64 {
        let period = self.newest_first().find(|period| period.first_stamp <= stamp);
        stamp.saturating_add_signed(period.map_or(0, |period| period.offset_ms))
    }

    /// The first stamp whose date is not before `date`.
    pub(crate) fn stamp_of(&self, date: u64) -> u64 {
        let mut next_period = None;
        for period in self.newest_first() {
            let stamp = date.saturating_add_signed(period.offset_ms.saturating_neg());
            if stamp >= period.first_stamp {
                return next_period.map_or(stamp, |first| stamp.min(first));
            }
            next_period = Some(period.first_stamp);
        }
        date
    }

    /// The periods, each with the lowest offset from it on.
    fn newest_first(&self) -> impl Iterator<Item = Period> {
        self.periods.iter().rev().scan(i64::MAX, |lowest, period| {
            *lowest = period.offset_ms.min(*lowest);
            Some(Period { offset_ms: *lowest, ..*period })
        })
    }

    /// Records a jump that concerns the stamps from `first_stamp` on.
    pub fn add(&mut self, jump: ClockJump, mut first_stamp: u64) {
        let offset_ms = self.current_ms().saturating_add(jump.ahead_ms);
        if self.periods.is_empty() {
            self.periods.push(Period::default());
        }
        // Clocks that make up for a jump back were wrong in between. That period must not hold earlier dates back.
        if let [.., before, last] = self.periods[..]
            && let Ok(ahead_ms) = u64::try_from(jump.ahead_ms)
        {
            let is_return = before.offset_ms.abs_diff(offset_ms) < ahead_ms / 10;
            if is_return || self.correction_ms(jump.stamp, ahead_ms) > 0 {
                first_stamp = last.first_stamp;
                self.periods.pop();
            }
        }
        // An earlier offset is taken exactly, so that its dates do not move by the error of the measurement.
        let earlier =
            self.periods.iter().rfind(|period| period.offset_ms.abs_diff(offset_ms) < JUMP_MS_MIN / 2);
        let offset_ms = earlier.map_or(offset_ms, |period| period.offset_ms);
        if offset_ms != self.current_ms() {
            self.periods.push(Period { first_stamp, offset_ms });
        }
        if self.periods.len() > PERIODS_MAX {
            self.periods.remove(0);
            self.periods[0].first_stamp = 0;
        }
        self.jumps.push(jump);
        if self.jumps.len() > JUMPS_MAX {
            self.jumps.remove(0);
        }
    }

    /// The part of a step ahead that only takes back a jump back of the day before the stamp `now`.
    pub fn correction_ms(&self, now: u64, ahead_ms: u64) -> u64 {
        let [older @ .., before, last] = &self.periods[..] else { return 0 };
        let back_ms = u64::try_from(before.offset_ms.saturating_sub(last.offset_ms)).unwrap_or(0);
        let was_return = older.iter().any(|period| period.offset_ms == last.offset_ms);
        let is_recent = now < last.first_stamp + DAY_MS;
        let is_taken_back = ahead_ms >= back_ms - back_ms / 10;
        if is_recent && is_taken_back && !was_return { back_ms } else { 0 }
    }

    /// A date that had been reached `elapsed_ms` before the stamp `now`, even if the jumps since then were wrong.
    pub fn date_before(&self, now: u64, elapsed_ms: u64) -> u64 {
        let recent = self.jumps.iter().filter(|jump| jump.stamp.saturating_add(elapsed_ms) > now);
        let skipped = recent.filter_map(|jump| u64::try_from(jump.ahead_ms).ok());
        skipped.fold(self.date_of(now).saturating_sub(elapsed_ms), u64::saturating_sub)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = DAY_MS;
    const START: u64 = 20_000 * DAY;

    /// Jumps of some days, at times after `START`.
    fn after(jumps: &[(u64, i64)]) -> DateOffsets {
        let mut offsets = DateOffsets::default();
        for (at, days) in jumps {
            offsets.add(ClockJump { stamp: START + at, ahead_ms: days * DAY as i64 }, START + at);
        }
        offsets
    }

    #[test]
    fn a_jump_ahead_keeps_earlier_dates_and_leaves_a_gap() {
        let offsets = after(&[(10, 1)]);
        assert_eq!([9, 10].map(|at| offsets.date_of(START + at) - START), [9, DAY + 10]);
        assert_eq!([9, 500, DAY + 11].map(|at| offsets.stamp_of(START + at) - START), [9, 10, 11]);
    }

    #[test]
    fn a_jump_that_is_taken_back_leaves_no_wrong_date() {
        for days in [1, -1, -7, 3_000, -100] {
            let offsets = after(&[(5, 7), (10, days), (20, -days)]);
            assert_eq!(
                [0, 6, 15, 25].map(|at| offsets.date_of(START + at) / DAY - 20_000),
                [0, 7, 7, 7],
                "{days}"
            );
        }
    }

    #[test]
    fn a_boot_with_an_old_clock_moves_no_earlier_date_once_that_is_set() {
        let offsets = after(&[(10, -1), (20, 9)]);
        assert_eq!([9, 10].map(|at| offsets.date_of(START + at) - START), [9, 8 * DAY + 10]);
    }

    #[test]
    fn dates_keep_the_order_of_stamps_over_any_number_of_jumps() {
        let jumps: Vec<_> =
            (1..300).map(|number| (10 * number, [5, -2, 9, -4][number as usize % 4])).collect();
        let offsets = after(&jumps);
        assert_eq!((offsets.periods.len(), offsets.jumps.len()), (PERIODS_MAX, JUMPS_MAX));
        for stamp in START..START + 3_100 {
            assert!(offsets.date_of(stamp) < offsets.date_of(stamp + 1));
            assert_eq!(offsets.stamp_of(offsets.date_of(stamp)), stamp);
        }
        assert_eq!(offsets.stamp_of(0), 0);
    }

    #[test]
    fn a_jump_ahead_counts_as_past_only_after_the_elapsed_time() {
        let offsets = after(&[(0, 365)]);
        assert_eq!(offsets.date_before(START + DAY - 1, DAY), START - 1);
        assert_eq!(offsets.date_before(START + DAY, DAY), START + 365 * DAY);
    }
}
