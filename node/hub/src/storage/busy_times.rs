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
    pub(crate) writer: Duration,
    /// The total of the link when the period began.
    link_before: Duration,
    began_at: Option<Duration>,
}

impl BusyTimes {
    /// Sets the gauges if a period has ended. `link` is the total of that thread, if there is one.
    pub(crate) fn publish(&mut self, now: Duration, link: Option<Duration>) {
        let period = self.began_at.map_or(PERIOD, |began_at| now - began_at);
        if period < PERIOD {
            return;
        }
        let link = link.unwrap_or_default();
        for (thread, busy) in [("hub", self.hub), ("writer", self.writer), ("link", link - self.link_before)]
        {
            set_busy_ratio(thread, busy.div_duration_f64(period).min(1.0));
        }
        *self = Self { link_before: link, began_at: Some(now), ..Self::default() };
    }
}
