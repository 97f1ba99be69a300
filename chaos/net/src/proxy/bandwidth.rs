//! Bandwidth of a node: one uplink and one downlink, which all its peers share. Each has a drop-tail queue.

use std::num::NonZeroU64;
use std::time::{Duration, Instant};

/// Rate and queue of each direction of a node's link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bandwidth {
    /// Bits per second, with the headers of IP and UDP.
    pub bits_per_second: NonZeroU64,
    /// Size of the queue, as the time that it takes to send. A datagram that would wait longer is dropped.
    pub queue: Duration,
}

impl Bandwidth {
    /// Default size of the queue.
    pub const QUEUE: Duration = Duration::from_millis(100);

    /// This many Mbit/s with the default queue; `None` for 0.
    pub fn from_mbit(mbit_per_second: u32) -> Option<Bandwidth> {
        let bits_per_second = NonZeroU64::new(u64::from(mbit_per_second) * 1_000_000)?;
        Some(Bandwidth { bits_per_second, queue: Bandwidth::QUEUE })
    }
}

/// One direction of a node's link. It holds no datagrams: the time at which it is free says how full it is.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DropTailQueue {
    /// `None`: no limit.
    bandwidth: Option<Bandwidth>,
    /// Time at which the last admitted packet has left.
    free_at: Option<Instant>,
}

impl DropTailQueue {
    pub(super) fn new(bandwidth: Option<Bandwidth>) -> DropTailQueue {
        DropTailQueue { bandwidth, free_at: None }
    }

    /// Takes a packet that arrives at this time. Returns when it has left, or `None` if the queue is full.
    pub(super) fn admit(&mut self, arrival: Instant, packet_bytes: u64) -> Option<Instant> {
        let Some(bandwidth) = self.bandwidth else { return Some(arrival) };
        let start = self.free_at.map_or(arrival, |free_at| free_at.max(arrival));
        if start - arrival > bandwidth.queue {
            return None;
        }
        let nanos = packet_bytes * 8 * 1_000_000_000 / bandwidth.bits_per_second;
        self.free_at = Some(start + Duration::from_nanos(nanos));
        self.free_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_fills_the_queue_and_the_rest_is_dropped() {
        let mut queue = DropTailQueue::new(Bandwidth::from_mbit(12));
        let now = Instant::now();
        let waits: Vec<_> = (0..200).filter_map(|_| queue.admit(now, 1500)).map(|at| at - now).collect();
        assert_eq!(waits[0], Duration::from_millis(1));
        assert_eq!(waits.len(), 101, "100 packets wait, and one is being sent");
        assert!(queue.admit(now + Duration::from_millis(1), 1500).is_some());
    }

    #[test]
    fn twice_the_rate_is_offered_and_the_rate_passes() {
        let mut queue = DropTailQueue::new(Bandwidth::from_mbit(100));
        let start = Instant::now();
        let arrivals = (0..20_000).map(|packet| start + Duration::from_micros(50) * packet);
        let departures = arrivals.filter_map(|at| queue.admit(at, 1250));
        assert_eq!(departures.filter(|at| *at <= start + Duration::from_secs(1)).count(), 10_000);
    }

    #[test]
    fn an_idle_link_saves_up_nothing() {
        let mut queue = DropTailQueue::new(Bandwidth::from_mbit(12));
        let start = Instant::now();
        queue.admit(start, 1500);
        let later = start + Duration::from_secs(1);
        assert_eq!(queue.admit(later, 1500), Some(later + Duration::from_millis(1)));
    }
}
