//! How long a publisher has been without any acknowledgement while it has a publish open.

/// Times have the unit of the caller.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AckWait {
    /// `None`: no publish is open.
    since: Option<u64>,
}

impl AckWait {
    pub(crate) fn on_publish(&mut self, now: u64) {
        self.since.get_or_insert(now);
    }

    /// Returns the length of the wait that ends. `has_open`: another one begins.
    pub(crate) fn on_ack(&mut self, now: u64, has_open: bool) -> u64 {
        let length = self.length(now);
        self.since = has_open.then_some(now);
        length
    }

    pub(crate) fn length(self, now: u64) -> u64 {
        self.since.map_or(0, |since| now.saturating_sub(since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_begins_at_the_first_open_publish_or_at_the_last_acknowledgement() {
        let mut wait = AckWait::default();
        wait.on_publish(10);
        wait.on_publish(15);
        assert_eq!([wait.on_ack(30, true), wait.length(37), wait.on_ack(40, false)], [20, 7, 10]);
        assert_eq!(wait.length(1_000), 0);
    }
}
