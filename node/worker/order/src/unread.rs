//! What a reader has still to get of one partition.

use std::ops::Range;

/// All offsets from `next` on, except those of `ahead`.
#[derive(Debug, PartialEq, Eq)]
pub struct Unread {
    /// The first offset that the reader lacks.
    pub next: u64,
    /// Rising, and above `next` or at it.
    pub ahead: Vec<Range<u64>>,
}

impl Unread {
    /// The offsets `waiting`, and all from `end` on.
    pub fn new(mut waiting: Vec<u64>, end: u64) -> Self {
        waiting.retain(|offset| *offset < end);
        waiting.sort_unstable();
        let between = waiting
            .iter()
            .zip(waiting.iter().skip(1).chain([&end]))
            .map(|(offset, later)| offset + 1..*later);
        Self {
            next: waiting.first().copied().unwrap_or(end),
            ahead: between.filter(|range| !range.is_empty()).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cursor_stays_at_the_lowest_waiting_record() {
        assert_eq!(Unread::new(vec![7, 3, 4, 4, 12], 10), Unread { next: 3, ahead: vec![5..7, 8..10] });
        assert_eq!(Unread::new(Vec::new(), 10), Unread { next: 10, ahead: Vec::new() });
    }
}
