//! Messages of QoS 1 and 2 that a client may have without having acknowledged them.
//!
//! A client that states a Receive Maximum gets that. For the others, one size would be too small for a fast reader or too large
//! for a small device. So their window begins small, and follows the time from one acknowledgement to that of the message sent
//! after it: it doubles while that time hardly grows, and halves when the client falls behind. It shrinks below its start only
//! for a client that would not read its PINGRESP in time.

use std::num::NonZeroU32;

use holdfast_node_integration::settings::WINDOW_BYTES_MAX;

use super::ack_pace::Pace;

/// Groups of acknowledgements that the window of a very slow client holds. The second one hides the round trip, and shows the pace.
const GROUPS_MIN: u16 = 2;
/// A slow client gets the messages that it reads in one of so many parts of its Keep Alive.
const KEEP_ALIVE_PARTS: u32 = 4;
/// Size with which a window begins. Unit: messages.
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
    sizing: Sizing,
    /// Whether messages have waited for the window in this round trip.
    was_full: bool,
    /// Number of the flight whose end is that of the round trip. It wraps.
    until: u32,
    /// Monotonic time at which it began, ms plus 1, wrapping; `None`: the client has acknowledged nothing yet.
    since: Option<NonZeroU32>,
    /// The shortest one, ms.
    shortest: u16,
}

/// Who decides the size of a window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sizing {
    Adaptive,
    /// Adaptive, but never below the start: the client works on many messages at once, and needs long for each.
    Pipelined,
    /// The client, or the operator for it.
    Stated,
    Integration,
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
            sizing: Sizing::Adaptive,

            was_full: false,
            until: 0,
            since: None,
            shortest: u16::MAX,
        }
    }

    /// The window of an integration: `size` messages and [`WINDOW_BYTES_MAX`], however slow its target is.
    pub fn fixed(size: u16) -> Self {
        Self { size, sizing: Sizing::Integration, ..Self::new(size) }
    }

    /// Gives the window its whole size, for good.
    pub fn fix_at_max(&mut self) {
        self.sizing = Sizing::Stated;
        self.size = self.max;
    }

    /// A window that has grown to its limit.
    #[cfg(test)]
    pub(crate) fn grown(max: u16) -> Self {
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
                || if self.sizing == Sizing::Integration {
                    bytes < WINDOW_BYTES_MAX
                } else {
                    messages < usize::from(START)
                })
    }

    /// The client has finished the flight `number`; `next` is the number of the next one. `now` is the monotonic time, ms.
    #[inline]
    pub fn finished(&mut self, number: u64, next: u64, now: u64) {
        if (number as u32).wrapping_sub(self.until).cast_signed() >= 0 {
            if let Some(since) = self.since {
                self.end_round((now as u32).wrapping_sub(since.get() - 1).into());
            }
            self.until = next as u32;
            self.since = NonZeroU32::new((now as u32).wrapping_add(1));
        }
    }

    /// The size, or that of the start while it is smaller for a slow client.
    pub fn unshrunk_size(&self) -> u16 {
        self.size.max(START.min(self.max))
    }

    /// Whether a slow reader has made it smaller.
    pub fn is_shrunk(&self) -> bool {
        self.size < self.unshrunk_size()
    }

    /// Follows the pace of a client with this Keep Alive, in seconds.
    pub(super) fn follow_pace(&mut self, pace: Pace, keep_alive: u32, in_flight: usize) {
        if self.sizing != Sizing::Adaptive || keep_alive == 0 {
            return;
        }
        let target_ms = keep_alive * 1_000 / KEEP_ALIVE_PARTS;
        match pace {
            // A client that works one by one never runs dry. This one has, so the small window holds it back.
            Pace::Pause(ms) if ms > target_ms && self.is_shrunk() => {
                self.sizing = Sizing::Pipelined;
                self.unshrink();
            }
            Pace::Unknown | Pace::Pause(_) => {}
            // Step by step, because the network may have joined some single acknowledgements.
            Pace::Batch => self.size += u16::from(self.is_shrunk()),
            Pace::OneByOne { message_ms, group } => {
                let readable = target_ms / message_ms;
                let readable = u16::try_from(readable).unwrap_or(u16::MAX).max(GROUPS_MIN * group);
                // A client that is only near the limit keeps its window.
                if self.is_shrunk() || usize::from(readable) < in_flight / 2 {
                    self.shrink_to(readable);
                }
            }
        }
    }

    pub(super) fn shrink_to(&mut self, size: u16) {
        self.size = size.min(self.unshrunk_size());
    }

    pub(super) fn unshrink(&mut self) {
        self.size = self.unshrunk_size();
    }

    /// Adapts the size after a round trip that took `time`, ms.
    fn end_round(&mut self, time: u64) {
        self.shortest = self.shortest.min(time.try_into().unwrap_or(u16::MAX));
        let adapts = matches!(self.sizing, Sizing::Adaptive | Sizing::Pipelined);
        if !std::mem::take(&mut self.was_full) || !adapts || self.is_shrunk() {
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
    use std::num::NonZeroU16;

    use super::*;
    use crate::ack_pace::AckPace;

    /// A client that handles so many messages a second, with a network of so many ms, and always more to get. The size after
    /// so many round trips.
    fn size_after(window: &mut DeliveryWindow, rate: u64, network: u64, rounds: u64) -> u16 {
        let (mut number, mut now) =
            (u64::from(window.until), window.since.map_or(0, |since| u64::from(since.get()) - 1));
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

    /// The size after 200 messages of a backlog, which the client acknowledges in batches at an interval of ms.
    fn size_after_acks(window: &mut DeliveryWindow, keep_alive: u32, batch: u16, interval: u64) -> u16 {
        let mut pace = AckPace::default();
        for id in 1..=200 {
            window.follow_pace(
                pace.observe(id, NonZeroU16::new(id + 1), u64::from(id / batch) * interval),
                keep_alive,
                window.size().into(),
            );
        }
        window.size()
    }

    #[test]
    fn a_slow_reader_gets_what_it_reads_in_a_quarter_of_its_keep_alive() {
        for (keep_alive, interval, size) in
            [(60, 1_000, 15), (60, 200, 100), (5, 200, 6), (5, 4_000, 2), (0, 1_000, 100)]
        {
            assert_eq!(size_after_acks(&mut DeliveryWindow::default(), keep_alive, 1, interval), size);
        }
    }

    #[test]
    fn acknowledgements_in_pairs_count_as_single_ones_and_keep_room_for_two_pairs() {
        for (interval, size) in [(400, 6), (4_000, 4)] {
            assert_eq!(size_after_acks(&mut DeliveryWindow::default(), 5, 2, interval), size);
        }
    }

    #[test]
    fn it_does_not_shrink_for_batches_parallel_work_or_rare_messages() {
        for batch in [5, 10, 100] {
            assert_eq!(size_after_acks(&mut DeliveryWindow::default(), 5, batch, 4_000), START);
        }
        let mut parallel = AckPace::default();
        let mut idle = AckPace::default();
        for id in 2..200 {
            let now = u64::from(id) * 1_000;
            assert_eq!(parallel.observe(id ^ 1, NonZeroU16::new((id ^ 1) + 1), now), Pace::Unknown);
            assert_eq!(idle.observe(id, None, now), Pace::Unknown);
        }
    }

    #[test]
    fn a_shrunk_window_recovers_when_the_client_gets_faster() {
        let mut slow = DeliveryWindow::default();
        assert_eq!(size_after_acks(&mut slow, 5, 1, 1_000), 2);
        for interval in [0, 5] {
            assert_eq!(size_after_acks(&mut slow.clone(), 5, 1, interval), START);
        }
    }

    #[test]
    fn a_client_that_acknowledges_each_message_after_a_fixed_delay_keeps_up() {
        for delay in [20_000, 40_000, 80_000] {
            let mut window = DeliveryWindow::default();
            let mut pace = AckPace::default();
            let mut flights = std::collections::VecDeque::new();
            let mut sent: u16 = 0;
            // One message is published each second.
            for second in 1..=900 {
                let now = u64::from(second) * 1_000;
                while let Some((id, _)) = flights.pop_front_if(|(_, due)| *due <= now) {
                    let following = flights.front().and_then(|(id, _)| NonZeroU16::new(*id));
                    window.follow_pace(pace.observe(id, following, now), 60, flights.len() + 1);
                }
                while sent < second && window.has_room(flights.len(), 0) {
                    sent += 1;
                    flights.push_back((sent, now + delay));
                }
            }
            assert_eq!((sent, window.size()), (900, START), "{delay} ms");
        }
    }

    #[test]
    fn a_stated_size_stays_but_the_limit_of_bytes_binds() {
        let mut window = DeliveryWindow::new(1_000);
        window.fix_at_max();
        assert_eq!(size_after_acks(&mut window, 5, 1, 1_000), 1_000);
        assert_eq!([1_000_000, 10].map(|rate| size_after(&mut window, rate, 0, 9)), [1_000; 2]);
        assert!(!window.has_room(100, BYTES_MAX));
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
