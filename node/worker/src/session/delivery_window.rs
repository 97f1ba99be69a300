//! Messages of QoS 1 and 2 that a client may have without having acknowledged them.
//!
//! A fixed window would be too small for a fast reader or too large for a small device. So it begins small, and follows the
//! time from one acknowledgement to that of the message sent after it: it doubles while that time hardly grows, and halves
//! when the client falls behind.

use std::num::NonZeroU64;

use holdfast_node_integration::settings::WINDOW_BYTES_MAX;

/// Size with which a window begins, and below which it does not shrink. Unit: messages.
const START: u16 = 100;
/// Bytes in flight above which no more than [`START`] messages are.
const BYTES_MAX: usize = 4 * 1024 * 1024;
/// The window grows if a round trip takes at most so much longer than the shortest one. Unit: ms.
const QUICK: u64 = 20;
/// It shrinks if a round trip takes so much longer. Unit: ms.
const SLOW: u64 = 200;

/// The window of one client.
#[derive(Clone, Copy, Debug)]
pub struct DeliveryWindow {
    size: u16,
    /// Upper limit: Receive Maximum of the client, or the broker's own.
    max: u16,
    /// Whether it keeps its size.
    is_fixed: bool,
    /// Whether messages have waited for the window in this round trip.
    was_full: bool,
    /// Number of the flight whose end is that of the round trip.
    until: u64,
    /// Monotonic time at which it began, ms plus 1; `None`: the client has acknowledged nothing yet.
    since: Option<NonZeroU64>,
    /// The shortest one, ms.
    shortest: u16,
}

impl Default for DeliveryWindow {
    fn default() -> Self {
        Self::new(START)
    }
}

impl DeliveryWindow {
    /// A window that never exceeds `max` messages.
    pub fn new(max: u16) -> Self {
        Self {
            size: START.min(max),
            max,
            is_fixed: false,
            was_full: false,
            until: 0,
            since: None,
            shortest: u16::MAX,
        }
    }

    /// The window of an integration: `size` messages and [`WINDOW_BYTES_MAX`], however slow its target is.
    pub fn fixed(size: u16) -> Self {
        Self { size, is_fixed: true, ..Self::new(size) }
    }

    /// A window that has grown to its limit.
    #[cfg(test)]
    pub fn grown(max: u16) -> Self {
        Self { size: max, ..Self::new(max) }
    }

    /// Messages that may be in flight now.
    pub fn size(&self) -> u16 {
        self.size
    }

    /// Size to which the window may grow.
    pub fn max(&self) -> u16 {
        self.max
    }

    /// Whether one more message may be sent while so many messages with so many bytes are in flight.
    #[inline]
    pub fn has_room(&mut self, messages: usize, bytes: usize) -> bool {
        let has_room = messages < usize::from(self.size);
        self.was_full |= !has_room;
        has_room
            && (bytes < BYTES_MAX
                || if self.is_fixed { bytes < WINDOW_BYTES_MAX } else { messages < usize::from(START) })
    }

    /// The client has finished the flight `number`; `next` is the number of the next one. `now` is the monotonic time, ms.
    #[inline]
    pub fn finished(&mut self, number: u64, next: u64, now: u64) {
        if number >= self.until {
            if let Some(since) = self.since {
                self.end_round(now.saturating_sub(since.get() - 1));
            }
            (self.until, self.since) = (next, NonZeroU64::new(now + 1));
        }
    }

    /// Adapts the size after a round trip that took `time`, ms.
    fn end_round(&mut self, time: u64) {
        self.shortest = self.shortest.min(time.try_into().unwrap_or(u16::MAX));
        if !std::mem::take(&mut self.was_full) || self.is_fixed {
            return;
        }
        let longer = time - u64::from(self.shortest);
        if longer <= QUICK {
            self.size = self.size.saturating_mul(2).min(self.max);
        } else if longer > SLOW {
            self.size = (self.size / 2).max(START.min(self.max));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A client that handles so many messages a second, with a network of so many ms, and always more to get. The size after
    /// so many round trips.
    fn size_after(window: &mut DeliveryWindow, rate: u64, network: u64, rounds: u64) -> u16 {
        let (mut number, mut now) = (window.until, window.since.map_or(0, |since| since.get() - 1));
        for _ in 0..rounds {
            assert!(!window.has_room(usize::from(window.size()), 0));
            now += network + u64::from(window.size()) * 1_000 / rate;
            number += u64::from(window.size());
            window.finished(number, number + 1, now);
        }
        window.size()
    }

    #[test]
    fn it_grows_for_a_fast_client_and_stays_small_for_a_slow_one() {
        for (rate, network, from, to) in [
            (1_000_000, 0, 12_800, 40_000),
            (50_000, 1, 800, 3_200),
            (50_000, 150, 800, 3_200),
            (1_000, 5, 100, 200),
            (10, 5, 100, 200),
        ] {
            let size = size_after(&mut DeliveryWindow::new(u16::MAX), rate, network, 40);
            assert!((from..=to).contains(&size), "{rate}/s over {network} ms: {size}");
        }
    }

    #[test]
    fn it_shrinks_when_the_client_falls_behind() {
        let mut window = DeliveryWindow::new(20_000);
        assert_eq!(size_after(&mut window, 10_000_000, 0, 20), 20_000);
        assert_eq!(size_after(&mut window, 1_000, 0, 20), 156);
    }

    #[test]
    fn it_never_exceeds_its_limits() {
        let mut small = DeliveryWindow::new(7);
        assert_eq!((small.size(), size_after(&mut small, 1_000_000, 0, 9)), (7, 7));
        let mut window = DeliveryWindow::new(1_000);
        assert_eq!(size_after(&mut window, 1_000_000, 0, 9), 1_000);
        assert!(
            window.has_room(99, BYTES_MAX) && !window.has_room(100, BYTES_MAX) && window.has_room(999, 0)
        );
    }

    #[test]
    fn a_client_that_is_never_held_back_keeps_its_window() {
        let mut window = DeliveryWindow::new(u16::MAX);
        for number in 0..100 {
            assert!(window.has_room(5, 0));
            window.finished(number, number + 1, number);
        }
        assert_eq!(window.size(), START);
    }
}
