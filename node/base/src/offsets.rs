//! Counts messages between offsets of a partition. A recovery lets a partition skip offsets, which were never messages.

/// A recovery skips a multiple of this many offsets and counters. The lost entries are assumed to have used fewer.
pub const RECOVERY_GAP: u64 = 1 << 32;
/// A reader is assumed to have read fewer messages that a recovery has lost.
const AHEAD_MAX: u64 = RECOVERY_GAP / 16;

/// Messages from the offset `from` up to `to`, without the gaps of recoveries. Right for up to four billion messages.
pub fn messages_between(from: u64, to: u64) -> u64 {
    Some(to.saturating_sub(from) % RECOVERY_GAP)
        .filter(|count| *count < RECOVERY_GAP - AHEAD_MAX)
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gaps_of_recoveries_are_not_counted() {
        for gap in [0, RECOVERY_GAP, 3 * RECOVERY_GAP, 1 << 40] {
            assert_eq!([17, 10, 4].map(|end| messages_between(10, gap + end)), [7, 0, 0]);
            assert_eq!(messages_between(0, gap + 4_000_000_000), 4_000_000_000);
        }
    }
}
