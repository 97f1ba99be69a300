//! `holdfast rebalance` and `drain --rate`: once a second, they ask nodes to disconnect some clients.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use holdfast_node_api::answer::{Cluster, NodeState};
use holdfast_node_api::format::{counted, number};
use serde_json::json;

use super::node_names::names;
use crate::client::{ApiClient, CallError};

/// Clients per second, at most. It is the limit of one request.
pub(crate) const RATE_MAX: u64 = 10_000;
const ROUND: Duration = Duration::from_secs(1);
/// Rounds over which the effect is judged. A node reports its clients once a second, and clients wait before they connect again.
const JUDGED_ROUNDS: usize = 8;
/// No more clients are disconnected while those of so many rounds are not back.
const AWAY_ROUNDS_MAX: u64 = 10;
/// Rounds without a disconnect and without a client that returns, after which it gives up.
const IDLE_ROUNDS_MAX: u32 = 30;

/// The clients of each node.
type Counts = BTreeMap<u64, u64>;

/// A rebalance that has ended before the nodes were even. The command prints it and ends.
#[derive(Debug, thiserror::Error)]
pub enum RebalanceError {
    /// A request was refused, or the node does not answer.
    #[error(transparent)]
    Call(#[from] CallError),
    /// Disconnects have no effect.
    #[error(
        "stopped, because the clients come back to the same nodes ({0}). Check that the load balancer knows all nodes, and \
         does not choose them by the address of the client"
    )]
    SentBack(String),
    /// Nothing more can be done.
    #[error("stopped, because clients do not connect again, or all that could move have moved once ({0})")]
    Stuck(String),
}

#[derive(Debug, PartialEq, Eq)]
enum Decision {
    Even,
    SentBack,
    Stuck,
    /// So many clients of each node. It may be empty.
    Disconnect(Counts),
}

/// The course of one rebalance.
struct Rebalance {
    rate: u64,
    /// The clients at the beginning. Those that are on their way count as well.
    total: u64,
    /// Of the last rounds: the clients above the mean, and the disconnects before.
    rounds: VecDeque<(u64, u64)>,
    disconnected: u64,
    /// The disconnects and connected clients at the last change of either, and the rounds since.
    idle: ((u64, u64), u32),
}

impl Rebalance {
    fn new(rate: u64, counts: &Counts) -> Self {
        Self {
            rate,
            total: counts.values().sum(),
            rounds: VecDeque::new(),
            disconnected: 0,
            idle: Default::default(),
        }
    }

    fn decide(&mut self, counts: &Counts) -> Decision {
        let (nodes, connected) = (counts.len().max(1) as u64, counts.values().sum::<u64>());
        let mean = self.total.max(connected).div_ceil(nodes);
        let spread = counts.values().max().unwrap_or(&0) - counts.values().min().unwrap_or(&0);
        if spread <= (mean / 10).max(2) {
            return Decision::Even;
        }
        let mut surpluses = surpluses_above(mean, counts);
        // The mean is rounded up, so it may be that no node exceeds it although one lacks several clients.
        if surpluses.is_empty() && connected >= self.total {
            surpluses = surpluses_above(mean - 1, counts);
        }
        let surplus = surpluses.values().sum();
        if self.has_no_effect(surplus, nodes) {
            return Decision::SentBack;
        }
        let progress = (self.disconnected, connected.min(self.total));
        let has_progress = progress.0 > self.idle.0.0 || progress.1 > self.idle.0.1;
        self.idle = if has_progress { (progress, 0) } else { (self.idle.0, self.idle.1 + 1) };
        if self.idle.1 >= IDLE_ROUNDS_MAX {
            return Decision::Stuck;
        }
        if self.total.saturating_sub(connected) > AWAY_ROUNDS_MAX * self.rate {
            return Decision::Disconnect(Counts::new());
        }
        Decision::Disconnect(self.shares(surpluses, surplus))
    }

    /// A balancer that takes turns sends one client in `nodes` to an empty node. Far fewer show that it sends them back.
    fn has_no_effect(&mut self, surplus: u64, nodes: u64) -> bool {
        self.rounds.push_back((surplus, self.disconnected));
        let enough = 10 * nodes;
        let is_far_enough = |(_, before): &(u64, u64)| self.disconnected - before >= enough;
        while self.rounds.len() > JUDGED_ROUNDS + 1 && is_far_enough(&self.rounds[1]) {
            self.rounds.pop_front();
        }
        let (surplus_before, disconnected_before) = self.rounds[0];
        self.rounds.len() > JUDGED_ROUNDS
            && is_far_enough(&self.rounds[0])
            && surplus_before.saturating_sub(surplus) * 5 * nodes < self.disconnected - disconnected_before
    }

    /// Divides the rate among the nodes, the fullest first. Counts may be a round old, so a node loses half its surplus at most.
    fn shares(&self, surpluses: Counts, surplus: u64) -> Counts {
        let mut fullest_first = Vec::from_iter(surpluses);
        fullest_first.sort_by_key(|(_, own)| std::cmp::Reverse(*own));
        let mut left = self.rate;
        let shares = fullest_first.into_iter().map(|(node, own)| {
            let share = (self.rate * own).div_ceil(surplus).min(own.div_ceil(2)).min(left);
            left -= share;
            (node, share)
        });
        shares.filter(|(_, share)| *share > 0).collect()
    }
}

/// The clients that each node has beyond `level`. Nodes without any are left out.
fn surpluses_above(level: u64, counts: &Counts) -> Counts {
    counts.iter().filter(|(_, count)| **count > level).map(|(node, count)| (*node, count - level)).collect()
}

/// Disconnects `rate` clients a second until the nodes are about even. `report` gets a line for each change.
///
/// # Errors
/// [`RebalanceError`] if a request fails, or the disconnects do not help.
pub fn rebalance(api: &ApiClient, rate: u64, report: &mut dyn FnMut(&str)) -> Result<String, RebalanceError> {
    let (began, mut counts, mut reported) = (Instant::now(), serving_nodes(api)?, String::new());
    let mut course = Rebalance::new(rate, &counts);
    let names = names(api);
    loop {
        let round_end = Instant::now() + ROUND;
        let clients: Vec<String> = counts
            .iter()
            .map(|(node, count)| format!("node {}: {}", names.of(*node), number(*count)))
            .collect();
        let state = format!("{} disconnected; {}", number(course.disconnected), clients.join(", "));
        let shares = match course.decide(&counts) {
            Decision::Even => return Ok(format!("the nodes are about even ({state})")),
            Decision::SentBack => return Err(RebalanceError::SentBack(state)),
            Decision::Stuck => return Err(RebalanceError::Stuck(state)),
            Decision::Disconnect(shares) => shares,
        };
        if state != reported {
            report(&state);
            reported = state;
        }
        for (node, count) in shares {
            // No client is disconnected twice.
            let body = json!({ "count": count, "age_min_ms": began.elapsed().as_millis() as u64 });
            course.disconnected += move_clients(api, node, &body)?;
        }
        std::thread::sleep(round_end.saturating_duration_since(Instant::now()));
        let before = std::mem::replace(&mut counts, serving_nodes(api)?);
        if !before.keys().eq(counts.keys()) {
            course = Rebalance { disconnected: course.disconnected, ..Rebalance::new(rate, &counts) };
        }
    }
}

/// Disconnects all clients of a node, `rate` in a second. It refuses new ones until shortly after the last request.
///
/// # Errors
/// [`CallError`] if a request fails.
pub(crate) fn empty_node(
    api: &ApiClient,
    node: u64,
    rate: u64,
    report: &mut dyn FnMut(&str),
) -> Result<(), CallError> {
    let name = names(api).of(node);
    let mut disconnected = 0;
    loop {
        let round_end = Instant::now() + ROUND;
        let moved = move_clients(api, node, &json!({ "count": rate, "refuse_new": true }))?;
        disconnected += moved;
        report(&format!("node {name} has disconnected {}", counted(disconnected, "client")));
        if moved < rate {
            return Ok(());
        }
        std::thread::sleep(round_end.saturating_duration_since(Instant::now()));
    }
}

fn move_clients(api: &ApiClient, node: u64, body: &serde_json::Value) -> Result<u64, CallError> {
    let answer = api.post(&format!("/api/v1/cluster/nodes/{node}/move-clients"), body)?;
    Ok(answer["disconnected"].as_u64().unwrap_or(0))
}

fn serving_nodes(api: &ApiClient) -> Result<Counts, CallError> {
    let cluster: Cluster = api.get("/api/v1/cluster?partitions=false")?;
    let serving =
        cluster.nodes.iter().filter(|node| node.state == NodeState::Alive && !node.placement.stopping);
    Ok(serving.filter_map(|node| Some((node.id, node.load.clients?))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a rebalance. `balancer` gets the counts, the last node of a client and the number of its disconnect, and returns its
    /// next node. Returns the last decision, the counts and the disconnects.
    fn run(
        start: &[u64],
        rate: u64,
        balancer: impl Fn(&Counts, u64, u64) -> Option<u64>,
    ) -> (Decision, Counts, u64) {
        let mut counts: Counts = (0..).zip(start.iter().copied()).collect();
        let mut course = Rebalance::new(rate, &counts);
        for _ in 0..10_000 {
            let shares = match course.decide(&counts) {
                Decision::Disconnect(shares) => shares,
                last => return (last, counts, course.disconnected),
            };
            assert!(shares.values().sum::<u64>() <= rate);
            for node in shares.into_iter().flat_map(|(node, count)| std::iter::repeat_n(node, count as usize))
            {
                *counts.get_mut(&node).unwrap() -= 1;
                course.disconnected += 1;
                if let Some(next) = balancer(&counts, node, course.disconnected) {
                    *counts.get_mut(&next).unwrap() += 1;
                }
            }
        }
        panic!("it does not end");
    }

    fn emptiest(counts: &Counts, _: u64, _: u64) -> Option<u64> {
        counts.iter().min_by_key(|(_, count)| **count).map(|(node, _)| *node)
    }

    #[test]
    fn behind_least_connections_only_the_surplus_is_disconnected() {
        let (decision, counts, disconnected) = run(&[31, 30, 0], 5, emptiest);
        assert_eq!(decision, Decision::Even);
        assert!(counts[&2] >= 19 && disconnected == counts[&2], "{counts:?} after {disconnected}");
        assert_eq!(run(&[21, 20, 20], 5, emptiest).2, 0);
    }

    #[test]
    fn behind_least_connections_every_small_fleet_becomes_even() {
        assert_eq!(run(&[13, 12, 12, 0], 200, emptiest).0, Decision::Even);
        for (nodes, clients, rate) in (2..10)
            .flat_map(|nodes| (0..40).flat_map(move |clients| [1, 200].map(|rate| (nodes, clients, rate))))
        {
            let mut start = vec![clients; nodes];
            start[0] = 0;
            let (decision, counts, _) = run(&start, rate, emptiest);
            assert_eq!(decision, Decision::Even, "{start:?} became {counts:?}");
        }
    }

    #[test]
    fn behind_round_robin_one_new_node_among_many_fills_up() {
        for rate in [1, 100] {
            let start = [900, 900, 900, 900, 900, 900, 900, 900, 0];
            let (decision, counts, _) = run(&start, rate, |_, _, turn| Some(turn % 9));
            assert_eq!(decision, Decision::Even, "{counts:?}");
        }
    }

    #[test]
    fn it_ends_soon_if_clients_are_sent_back_or_stay_away() {
        let (decision, _, disconnected) = run(&[9_000, 9_000, 0], 100, |_, node, _| Some(node));
        assert_eq!((decision, disconnected), (Decision::SentBack, 800));
        let (decision, _, disconnected) = run(&[9_000, 9_000, 0], 100, |_, _, _| None);
        assert_eq!((decision, disconnected), (Decision::Stuck, 1_100));
    }
}
