//! Measures `holdfast_thread_busy_ratio`.

use std::time::Duration;

use holdfast_node_base::metrics::set_busy_ratio;

/// Time over which a share is measured.
const PERIOD: Duration = Duration::from_secs(5);

/// Busy times of the threads on the path of a commit, in the current period.
#[derive(Debug, Default)]
pub(crate) struct BusyTimes {
    pub(crate) hub: Duration,
    /// With its waits for the disk.
    writer: Duration,
    /// Start of the write in flight.
    pub(crate) writing_since: Option<Duration>,
    /// The part of that write which earlier periods have counted.
    write_counted: Duration,
    /// The total of the link when the period began.
    link_before: Duration,
    began_at: Option<Duration>,
}

impl BusyTimes {
    /// The write in flight has ended after `time`.
    pub(crate) fn write_ended(&mut self, time: Duration) {
        self.writer += time.saturating_sub(std::mem::take(&mut self.write_counted));
        self.writing_since = None;
    }

    /// The time of the writer since the last call. A write that hangs counts while it lasts.
    fn take_writer(&mut self, now: Duration) -> Duration {
        let so_far = self.writing_since.map_or(Duration::ZERO, |since| now.saturating_sub(since));
        std::mem::take(&mut self.writer)
            + so_far.saturating_sub(std::mem::replace(&mut self.write_counted, so_far))
    }

    /// Sets the gauges if a period has ended. `link` is the total of that thread, if there is one.
    pub(crate) fn publish(&mut self, now: Duration, link: Option<Duration>) {
        let period = self.began_at.map_or(PERIOD, |began_at| now - began_at);
        if period < PERIOD {
            return;
        }
        let (writer, link) = (self.take_writer(now), link.unwrap_or_default());
        for (thread, busy) in [("hub", self.hub), ("writer", writer), ("link", link - self.link_before)] {
            set_busy_ratio(thread, busy.div_duration_f64(period).min(1.0));
        }
        (self.hub, self.link_before, self.began_at) = (Duration::ZERO, link, Some(now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_write_counts_once_in_the_periods_that_it_covers() {
        let seconds = Duration::from_secs;
        let mut times = BusyTimes { writing_since: Some(seconds(3)), ..BusyTimes::default() };
        assert_eq!([5, 10].map(|now| times.take_writer(seconds(now))), [2, 5].map(seconds));
        times.write_ended(seconds(8));
        assert_eq!([15, 20].map(|now| times.take_writer(seconds(now))), [1, 0].map(seconds));
    }
}
