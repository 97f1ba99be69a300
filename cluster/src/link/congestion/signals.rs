//! Tells congestion from random loss, by the round trips and the losses of one connection.
//!
//! | sign | meaning |
//! | --- | --- |
//! | even the shortest round trip of an interval is long | a queue stands on the path, as CoDel judges it (RFC 8289) |
//! | a loss while round trips are longer than usual | a short queue has overflowed |
//! | more than a tenth is lost | a path without a queue, such as a policer, is overrun |
//! | any other loss | random; QUIC repeats the packet, and the rate stays |

use std::time::{Duration, Instant};

/// Shortest interval that is judged. It lasts at least one round trip.
const INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Delay in a standing queue from which the sender slows down. It is a tenth of the shortest election timeout.
const QUEUE_DELAY_MAX: Duration = Duration::from_millis(50);
/// A smaller rise of the round trip is noise of the machines. On a long path the noise is a quarter of the round trip.
const DELAY_NOISE_MIN: Duration = Duration::from_millis(3);
/// The shortest round trip is remembered for one to two of these periods, so that it follows a new route.
const BASE_PERIOD: Duration = Duration::from_secs(5);
/// Bytes a second below which delay does not slow a connection down: the queue is then somebody else's, or the route is new.
const DELAY_RATE_MIN: f64 = 250_000.0;
/// Bytes of about ten packets. So few losses say nothing about their share.
const LOST_BYTES_MIN: u64 = 14_000;
/// Acknowledged bytes after which the counts of recent bytes are halved.
const RECENT_BYTES_MAX: u64 = 512 << 10;

/// The result of an interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Clear,
    StandingQueue,
    /// The window is far too large for the path, which holds `path_bytes`. Cubic's steps would take many round trips.
    Overrun {
        path_bytes: u64,
    },
}

impl Verdict {
    /// The path carries `rate`, in bytes a second, and should have this round trip.
    fn overrun(rate: f64, rtt: Duration) -> Self {
        Self::Overrun { path_bytes: (rate * rtt.as_secs_f64()) as u64 }
    }
}

/// Acknowledged and lost bytes.
#[derive(Clone, Copy, Debug, Default)]
struct Delivery {
    acknowledged: u64,
    lost: u64,
}

impl Delivery {
    /// Whether clearly more than one of `parts` is lost.
    fn loses_more_than_one_in(self, parts: u64) -> bool {
        self.lost > LOST_BYTES_MIN + (self.acknowledged + self.lost) / parts
    }
}

/// What one connection has seen of its path.
#[derive(Clone, Copy, Debug)]
pub(super) struct CongestionSignals {
    interval_began_at: Instant,
    interval: Delivery,
    interval_rtt_min: Duration,
    /// The last few hundred packets.
    recent: Delivery,
    smoothed_rtt: Duration,
    period_began_at: Instant,
    /// The shortest round trips of the last period and of this one.
    period_rtt_min: [Duration; 2],
}

impl CongestionSignals {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            interval_began_at: now,
            interval: Delivery::default(),
            interval_rtt_min: Duration::MAX,
            recent: Delivery::default(),
            smoothed_rtt: Duration::ZERO,
            period_began_at: now,
            period_rtt_min: [Duration::MAX; 2],
        }
    }

    /// Notes an acknowledged packet and its round trip.
    pub(super) fn acknowledged(&mut self, bytes: u64, rtt: Duration, smoothed_rtt: Duration) {
        self.interval.acknowledged += bytes;
        self.interval_rtt_min = self.interval_rtt_min.min(rtt);
        self.period_rtt_min[1] = self.period_rtt_min[1].min(rtt);
        self.smoothed_rtt = smoothed_rtt;
        self.recent.acknowledged += bytes;
        if self.recent.acknowledged > RECENT_BYTES_MAX {
            self.recent.acknowledged /= 2;
            self.recent.lost /= 2;
        }
    }

    /// Notes lost packets, and returns whether congestion is the likely cause.
    pub(super) fn is_loss_congestion(&mut self, lost_bytes: u64) -> bool {
        self.interval.lost += lost_bytes;
        self.recent.lost += lost_bytes;
        let noise = DELAY_NOISE_MIN.max(self.base_rtt() / 4);
        let has_queue = self.smoothed_rtt.saturating_sub(self.base_rtt()) > noise;
        let is_heavy = self.recent.loses_more_than_one_in(10);
        if is_heavy {
            // The sender slows down for these losses, so they must not count against the lower rate.
            self.recent = Delivery::default();
        }
        has_queue || is_heavy
    }

    /// Judges the interval if it is over, and begins the next one.
    pub(super) fn judge(&mut self, now: Instant) -> Verdict {
        let elapsed = now.saturating_duration_since(self.interval_began_at);
        if elapsed < INTERVAL_MIN.max(self.smoothed_rtt) || self.interval.acknowledged == 0 {
            return Verdict::Clear;
        }
        let rate = self.interval.acknowledged as f64 / elapsed.as_secs_f64();
        let queue_delay = self.interval_rtt_min.saturating_sub(self.base_rtt());
        let is_standing = queue_delay > QUEUE_DELAY_MAX && rate > DELAY_RATE_MIN;
        let verdict = if self.interval.loses_more_than_one_in(3) {
            Verdict::overrun(rate, self.smoothed_rtt)
        } else if is_standing && queue_delay > 3 * QUEUE_DELAY_MAX {
            Verdict::overrun(rate, self.base_rtt() + QUEUE_DELAY_MAX)
        } else if is_standing {
            Verdict::StandingQueue
        } else {
            Verdict::Clear
        };
        self.begin_interval(now);
        verdict
    }

    fn begin_interval(&mut self, now: Instant) {
        if now >= self.period_began_at + BASE_PERIOD {
            self.period_began_at = now;
            self.period_rtt_min = [self.period_rtt_min[1], Duration::MAX];
        }
        self.interval_began_at = now;
        self.interval = Delivery::default();
        self.interval_rtt_min = Duration::MAX;
    }

    /// The round trip of the path without a queue.
    fn base_rtt(&self) -> Duration {
        self.period_rtt_min[0].min(self.period_rtt_min[1])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PACKET: u64 = 1_400;

    /// A path that acknowledges one packet each millisecond.
    struct Path {
        signals: CongestionSignals,
        now: Instant,
        congested_losses: usize,
    }

    impl Path {
        fn new(rtt_millis: u64) -> Self {
            let now = Instant::now();
            let mut path = Self { signals: CongestionSignals::new(now), now, congested_losses: 0 };
            assert_eq!(path.run(1_000, rtt_millis, |_| 0), []);
            path
        }

        /// Returns the verdicts other than `Clear`. `lost` gives the lost packets of each millisecond.
        fn run(&mut self, millis: u64, rtt_millis: u64, lost: impl Fn(u64) -> u64) -> Vec<Verdict> {
            let rtt = Duration::from_millis(rtt_millis);
            let step = |milli| {
                self.now += Duration::from_millis(1);
                self.signals.acknowledged(PACKET, rtt, rtt);
                if lost(milli) > 0 && self.signals.is_loss_congestion(lost(milli) * PACKET) {
                    self.congested_losses += 1;
                }
                Some(self.signals.judge(self.now)).filter(|verdict| *verdict != Verdict::Clear)
            };
            (0..millis).filter_map(step).collect()
        }
    }

    fn one_in(parts: u64) -> impl Fn(u64) -> u64 {
        move |milli| u64::from(milli % parts == 0)
    }

    #[test]
    fn a_loss_of_five_percent_without_a_queue_is_no_congestion() {
        let mut path = Path::new(82);
        assert_eq!(path.run(20_000, 90, one_in(19)), []);
        assert_eq!(path.congested_losses, 0);
    }

    #[test]
    fn a_loss_behind_a_short_queue_is_congestion() {
        let mut path = Path::new(1);
        assert_eq!(path.run(100, 10, one_in(100)), []);
        assert_eq!(path.congested_losses, 1);
    }

    #[test]
    fn the_losses_of_a_policer_are_congestion() {
        let mut path = Path::new(1);
        path.run(1_000, 1, one_in(4));
        assert!(path.congested_losses > 3, "{}", path.congested_losses);
    }

    #[test]
    fn a_standing_queue_is_congestion_and_a_short_one_or_a_pause_is_not() {
        let mut path = Path::new(1);
        assert_eq!(path.run(1_000, 40, |_| 0), []);
        assert_eq!(path.run(30, 900, |_| 0), []);
        assert_eq!(path.run(170, 1, |_| 0), []);
        assert_eq!(path.run(200, 80, |_| 0), [Verdict::StandingQueue; 2]);
    }

    #[test]
    fn an_overrun_path_names_the_window_that_it_carries() {
        let is_about = |verdicts: Vec<Verdict>, millis: u64| match verdicts[..] {
            [Verdict::Overrun { path_bytes }] => path_bytes.abs_diff(millis * PACKET) < PACKET,
            _ => false,
        };
        assert!(is_about(Path::new(1).run(100, 20, |_| 3), 20));
        assert!(is_about(Path::new(10).run(400, 400, |_| 0), 60));
    }

    #[test]
    fn a_longer_route_is_taken_for_a_queue_for_ten_seconds_at_most() {
        let mut path = Path::new(1);
        assert_ne!(path.run(10_000, 82, |_| 0), []);
        assert_eq!(path.run(10_000, 82, |_| 0), []);
    }
}
