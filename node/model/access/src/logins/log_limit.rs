//! The rate limit of log lines about refused clients.

use std::collections::HashSet;
use std::net::IpAddr;

/// Unit: ms.
const INTERVAL: u64 = 60_000;
/// Lines of one interval: in all, and about one address.
const LINES_MAX: usize = 60;
const ADDRESS_LINES_MAX: usize = 20;

/// In each interval a reason is logged once for each address.
#[derive(Debug, Default)]
pub(super) struct LogLimit {
    began_at: u64,
    logged: HashSet<(IpAddr, String)>,
    skipped: u64,
}

impl LogLimit {
    /// If a line may be written: the number of refusals without one since the last line.
    pub(super) fn admit(&mut self, address: IpAddr, reason: &str, now: u64) -> Option<u64> {
        if now.abs_diff(self.began_at) >= INTERVAL {
            self.began_at = now;
            self.logged.clear();
        }
        let of_address = self.logged.iter().filter(|(logged, _)| *logged == address).count();
        if self.logged.len() < LINES_MAX
            && of_address < ADDRESS_LINES_MAX
            && self.logged.insert((address, reason.to_owned()))
        {
            return Some(std::mem::take(&mut self.skipped));
        }
        self.skipped += 1;
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_leaves_few_lines_and_the_next_line_counts_the_rest() {
        let (mut limit, address) = (LogLimit::default(), |last| IpAddr::from([192, 0, 2, last]));
        assert_eq!((0..100).filter_map(|now| limit.admit(address(0), "a", now)).count(), 1);
        assert_eq!(limit.admit(address(0), "b", 100), Some(99));
        assert_eq!((1..=100).filter_map(|last| limit.admit(address(last), "a", 100)).count(), 58);
        assert_eq!(limit.admit(address(0), "a", INTERVAL), Some(42));
    }
}
