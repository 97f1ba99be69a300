//! Notices when most clients lose their connections at once.

use std::collections::VecDeque;

/// Time in which more than half of the clients must go. Unit: ms.
const WINDOW: u64 = 60_000;
/// After this time fewer clients are the normal state. Unit: ms.
const SHOWN_MAX: u64 = 30 * 60_000;
const LOST_MIN: u64 = 20;

/// Clients that have gone, and are not back.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientLoss {
    pub(crate) before: u64,
    pub(crate) left: u64,
    at: u64,
}

#[derive(Debug, Default)]
pub(crate) struct ConnectionCounts {
    /// Times and numbers of clients.
    recent: VecDeque<(u64, u64)>,
    pub(crate) loss: Option<ClientLoss>,
}

impl ConnectionCounts {
    /// Returns whether a loss begins.
    pub(super) fn sample(&mut self, now: u64, clients: u64) -> bool {
        self.recent.retain(|(time, _)| time + WINDOW >= now);
        self.recent.push_back((now, clients));
        let (old, peak) = (self.loss, self.recent.iter().map(|(_, count)| *count).max().unwrap_or(0));
        let loss =
            ClientLoss { left: clients, ..old.unwrap_or(ClientLoss { before: peak, left: 0, at: now }) };
        self.loss =
            (loss.before >= clients + LOST_MIN && loss.before > 2 * clients && now < loss.at + SHOWN_MAX)
                .then_some(loss);
        old.is_none() && self.loss.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sudden_loss_of_most_clients_lasts_until_half_are_back_or_for_half_an_hour() {
        let mut counts = ConnectionCounts::default();
        for (second, clients, is_lost) in [
            (0, 19, false),
            (1, 0, false),
            (2, 100, false),
            (3, 50, false),
            (99, 45, false),
            (100, 0, true),
            (900, 22, true),
            (901, 23, false),
            (902, 0, true),
            (2_702, 0, false),
        ] {
            counts.sample(second * 1_000, clients);
            assert_eq!(counts.loss.is_some(), is_lost, "{second}");
        }
    }
}
