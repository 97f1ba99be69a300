//! The time that a client needs for a message, if it takes them one by one.
//!
//! A client that acknowledges in batches or out of order has no such time, and a smaller window would only slow it down.

use std::num::NonZeroU16;

/// Acknowledgements that are closer than this are a group. Unit: ms.
const GAP_MIN: u32 = 2;
/// A larger group is a batch. Smaller ones come from libraries and networks: paho's thread writes PUBACKs in pairs.
const GROUP_MAX: u16 = 4;
/// Groups in a row that give a pace.
const STREAK: u16 = 4;
/// A gap that is so many times longer than the one before it is a pause.
const PAUSE_FACTOR: u32 = 4;

/// The last acknowledgements of a client.
#[derive(Debug, Default)]
pub(super) struct AckPace {
    /// Monotonic time of the last one, ms.
    last_at: u64,
    /// The flight behind it, if that was sent by then. Only its acknowledgement shows the pace: the client had it waiting.
    expected: Option<NonZeroU16>,
    /// Acknowledgements in the last group.
    group: u16,
    /// The last time between two groups for which the client had messages waiting, ms.
    gap: Option<u32>,
    streak: Streak,
}

/// Small groups that came in a row and in order.
#[derive(Debug, Default)]
struct Streak {
    groups: u16,
    messages: u16,
    time_ms: u32,
}

/// What an acknowledgement says about its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pace {
    Unknown,
    /// It is part of a batch.
    Batch,
    /// The client needs this time for each message, and acknowledges about `group` of them together.
    OneByOne {
        message_ms: u32,
        group: u16,
    },
    /// It came after so many ms, and far later than the pace suggests.
    Pause(u32),
}

impl AckPace {
    pub(super) fn since(now: u64) -> Self {
        Self { last_at: now, ..Self::default() }
    }

    /// Notes a PUBACK or PUBREC. `following` is the Packet Identifier of the next flight.
    pub(super) fn observe(&mut self, packet_id: u16, following: Option<NonZeroU16>, now: u64) -> Pace {
        let gap = self.silence(now);
        let is_expected = self.expected.is_some_and(|expected| expected.get() == packet_id);
        self.last_at = now;
        self.expected = following;
        if gap < GAP_MIN {
            self.group = self.group.saturating_add(1);
            return if self.is_in_batch() { Pace::Batch } else { Pace::Unknown };
        }
        let group = std::mem::replace(&mut self.group, 1);
        let mut streak = std::mem::take(&mut self.streak);
        if !is_expected || group > GROUP_MAX {
            return Pace::Unknown;
        }
        if self.gap.replace(gap).is_some_and(|before| gap / PAUSE_FACTOR > before) {
            return Pace::Pause(gap);
        }
        streak.groups += 1;
        streak.messages += group;
        streak.time_ms = streak.time_ms.saturating_add(gap);
        if streak.groups < STREAK {
            self.streak = streak;
            return Pace::Unknown;
        }
        Pace::OneByOne {
            message_ms: streak.time_ms.div_ceil(streak.messages.into()),
            group: streak.messages.div_ceil(STREAK),
        }
    }

    /// Whether the last group is a batch, so that its further acknowledgements say nothing new.
    pub(super) fn is_in_batch(&self) -> bool {
        self.group > GROUP_MAX
    }

    /// Milliseconds since the last acknowledgement.
    pub(super) fn silence(&self, now: u64) -> u32 {
        u32::try_from(now.saturating_sub(self.last_at)).unwrap_or(u32::MAX)
    }
}
