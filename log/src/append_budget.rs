//! Flow control of appends: the bytes that all groups together may have in flight to one node.
//!
//! The budget is what that node has acknowledged in the last half second. So it doubles with each round trip until the link or
//! the node's disk is the limit, and then an append waits about half a second in queues. Groups that find it spent take turns.
//!
//! Groups without a history have a budget of their own, so that leases and sessions never wait for partitions.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::config::Config;
use crate::id::{GroupId, NodeId};

/// Time whose acknowledged bytes are the budget. It has to exceed a round trip with its sync.
const RATE_TIME: Duration = Duration::from_millis(500);
/// The budget of a link that has been idle, in bytes: a tenth of a second at 20 Mbit/s.
const BUDGET_BYTES_MIN: u64 = 256 << 10;
/// A follower may have so many bytes in flight without a budget, so that a quiet group does not wait for busy ones.
pub(crate) const FREE_BYTES: u64 = 16 << 10;
/// Appends into which a budget is divided when groups take turns.
const TURNS: u64 = 8;

/// The followers that share a budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Destination {
    pub(crate) node: NodeId,
    /// Whether their groups have a history.
    pub(crate) history: bool,
}

/// The turn of a group to send one append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AppendTurn {
    pub(crate) group: GroupId,
    pub(crate) to: Destination,
    /// Size of the append; a larger entry goes alone.
    pub(crate) bytes_max: u64,
}

/// The budgets of all leaders of this node.
pub(crate) struct AppendBudgets {
    bytes_max: u64,
    /// [`RATE_TIME`] in ticks.
    rate_ticks: usize,
    budgets: BTreeMap<Destination, AppendBudget>,
}

#[derive(Default)]
struct AppendBudget {
    in_flight_bytes: u64,
    /// Bytes that were acknowledged in the present tick.
    acknowledged_now: u64,
    /// Those of the ticks before it, the newest first.
    acknowledged_before: VecDeque<u64>,
    /// Groups with unsent entries, each once, in the order of their turns.
    waiting: VecDeque<GroupId>,
}

impl AppendBudget {
    fn bytes(&self, bytes_max: u64) -> u64 {
        self.acknowledged_bytes().max(BUDGET_BYTES_MIN).min(bytes_max)
    }

    fn acknowledged_bytes(&self) -> u64 {
        self.acknowledged_now + self.acknowledged_before.iter().sum::<u64>()
    }

    fn has_room(&self, bytes_max: u64) -> bool {
        self.in_flight_bytes < self.bytes(bytes_max)
    }
}

impl AppendBudgets {
    pub(crate) fn new(config: &Config) -> Self {
        // A follower drops appends at twice the limit of uncommitted bytes, so it has room for four leaders.
        let bytes_max = (config.uncommitted_bytes_max / 2).max(1);
        // With a single tick, each one would begin with the smallest budget.
        let rate_ticks = (RATE_TIME.div_duration_f64(config.tick).round() as usize).max(2);
        Self { bytes_max, rate_ticks, budgets: BTreeMap::new() }
    }

    /// Whether an append may leave now, without waiting for a turn.
    pub(crate) fn is_free(&self, to: Destination) -> bool {
        self.budgets
            .get(&to)
            .is_none_or(|budget| budget.waiting.is_empty() && budget.has_room(self.bytes_max))
    }

    pub(crate) fn sent(&mut self, to: Destination, bytes: u64) {
        self.budgets.entry(to).or_default().in_flight_bytes += bytes;
    }

    pub(crate) fn acknowledged(&mut self, to: Destination, bytes: u64) {
        let budget = self.budgets.entry(to).or_default();
        // The bytes of a follower that was silent are not counted any more.
        budget.in_flight_bytes = budget.in_flight_bytes.saturating_sub(bytes);
        budget.acknowledged_now += bytes;
    }

    /// Lets a group wait for a turn, unless it does already.
    pub(crate) fn wait(&mut self, to: Destination, group: GroupId) {
        let waiting = &mut self.budgets.entry(to).or_default().waiting;
        if !waiting.contains(&group) {
            waiting.push_back(group);
        }
    }

    /// Takes the next turn for which there is room.
    pub(crate) fn next_turn(&mut self) -> Option<AppendTurn> {
        let bytes_max = self.bytes_max;
        let (to, budget) = self
            .budgets
            .iter_mut()
            .find(|(_, budget)| !budget.waiting.is_empty() && budget.has_room(bytes_max))?;
        Some(AppendTurn {
            group: budget.waiting.pop_front()?,
            to: *to,
            bytes_max: budget.bytes(bytes_max) / TURNS,
        })
    }

    /// Begins a tick with nothing in flight. The leaders then report theirs again with [`AppendBudgets::sent`], so the bytes of
    /// a follower or a leader that is gone do not stay.
    pub(crate) fn tick(&mut self) {
        self.budgets.retain(|_, budget| {
            budget.in_flight_bytes = 0;
            budget.acknowledged_before.push_front(std::mem::take(&mut budget.acknowledged_now));
            budget.acknowledged_before.truncate(self.rate_ticks - 1);
            !budget.waiting.is_empty() || budget.acknowledged_bytes() > 0
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TO: Destination = Destination { node: NodeId::new(2), history: true };

    /// Fills the budget with the appends of one group, and returns their bytes.
    fn fill(budgets: &mut AppendBudgets) -> u64 {
        let mut bytes = 0;
        budgets.wait(TO, GroupId::new(1));
        while let Some(turn) = budgets.next_turn() {
            budgets.sent(TO, turn.bytes_max);
            budgets.wait(TO, turn.group);
            bytes += turn.bytes_max;
        }
        bytes
    }

    #[test]
    fn the_budget_doubles_with_each_round_trip_up_to_its_limit_and_falls_back_when_idle() {
        let mut budgets = AppendBudgets::new(&Config::default());
        let rounds = [(); 9].map(|()| {
            let bytes = fill(&mut budgets);
            budgets.acknowledged(TO, bytes);
            bytes >> 10
        });
        assert_eq!(rounds, [256, 256, 512, 1_024, 2_048, 4_096, 8_192, 16_384, 16_384]);
        (0..budgets.rate_ticks).for_each(|_| budgets.tick());
        assert_eq!(fill(&mut budgets), BUDGET_BYTES_MIN);
    }

    #[test]
    fn the_budget_is_half_a_second_of_what_a_thin_link_carries() {
        for tick_millis in [5, 50, 250] {
            let config = Config { tick: Duration::from_millis(tick_millis), ..Config::default() };
            let mut budgets = AppendBudgets::new(&config);
            for _ in 0..200 {
                budgets.tick();
                budgets.acknowledged(TO, 2_500 * tick_millis);
            }
            assert_eq!(fill(&mut budgets), 1_250_000, "ticks of {tick_millis} ms");
        }
    }

    #[test]
    fn groups_take_turns_and_other_destinations_do_not_wait() {
        let mut budgets = AppendBudgets::new(&Config::default());
        budgets.sent(TO, BUDGET_BYTES_MIN);
        [3, 1, 3, 2].into_iter().for_each(|group| budgets.wait(TO, GroupId::new(group)));
        assert_eq!(budgets.next_turn(), None);
        assert!(budgets.is_free(Destination { history: false, ..TO }));
        assert!(budgets.is_free(Destination { node: NodeId::new(3), ..TO }));
        budgets.acknowledged(TO, 1);
        assert!(!budgets.is_free(TO), "a new append must not pass those that wait");
        let turns = std::iter::from_fn(|| Some(budgets.next_turn()?.group.get()));
        assert_eq!(Vec::from_iter(turns), [3, 1, 2]);
    }
}
