//! The time that a client needs for a message, if it takes them one by one.
//!
//! A client that acknowledges in batches or out of order has no such time, and a smaller window would only slow it down.

use std::num::NonZeroU16;

/// Acknowledgements that are closer than this are a batch. Unit: ms.
const GAP_MIN: u16 = 2;
/// Single acknowledgements in a row that give a pace.
const STREAK: u8 = 4;

/// The last acknowledgements of a client.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AckPace {
    /// Monotonic time of the last one, ms. It wraps.
    last_at: u32,
    /// The flight behind it, if that was sent by then. Only its acknowledgement shows the pace: the client had it waiting.
    expected: Option<NonZeroU16>,
    /// The shortest gap of the streak, ms.
    gap: u16,
    streak: u8,
}

/// What an acknowledgement says about its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pace {
    Unknown,
    /// It came together with the one before.
    Batch,
    /// The client needs at least so many ms for each message.
    OneByOne(u16),
}

impl AckPace {
    /// Notes a PUBACK or PUBREC. `following` is the Packet Identifier of the next flight.
    pub(super) fn observe(&mut self, packet_id: u16, following: Option<NonZeroU16>, now: u64) -> Pace {
        let gap = u16::try_from(self.silence(now)).unwrap_or(u16::MAX);
        let is_expected = self.expected.is_some_and(|expected| expected.get() == packet_id);
        self.last_at = now as u32;
        self.expected = following;
        if gap < GAP_MIN || !is_expected {
            self.streak = 0;
            return if gap < GAP_MIN { Pace::Batch } else { Pace::Unknown };
        }
        self.gap = if self.streak == 0 { gap } else { gap.min(self.gap) };
        self.streak = (self.streak + 1) % STREAK;
        if self.streak == 0 { Pace::OneByOne(self.gap) } else { Pace::Unknown }
    }

    /// Milliseconds since the last acknowledgement.
    pub(super) fn silence(&self, now: u64) -> u32 {
        (now as u32).wrapping_sub(self.last_at)
    }
}
