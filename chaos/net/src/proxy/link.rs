//! Links between nodes, one per direction: their rules, and the random decision about each datagram.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::bandwidth::{Bandwidth, DropTailQueue};
use super::rule::{Rule, RuleId};
use crate::seed::Seed;

/// Delay of a datagram that is to be reordered.
const REORDER_DELAY: Duration = Duration::from_millis(10);
/// Queue of a link with a rate, as the time that it takes to send. Datagrams beyond it are dropped.
const QUEUE_TIME_MAX: Duration = Duration::from_millis(500);
/// Size of the headers of IPv4 and UDP.
const HEADER_BYTES: u64 = 28;
/// Largest IP packet of Ethernet.
const ETHERNET_MTU_BYTES: u64 = 1500;

/// What one node has sent to another. Bytes include the headers of IP and UDP.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Bytes of all datagrams, also of those that were dropped.
    pub sent_bytes: u64,
    /// Bytes that the receiver's downlink has taken.
    pub delivered_bytes: u64,
    /// Bytes that were dropped because the sender's uplink or the receiver's downlink was full.
    pub overflow_bytes: u64,
}

/// One direction between two nodes.
struct State {
    rules: Vec<(u64, Rule)>,
    /// Sum of all rules.
    rule: Rule,
    seed: Seed,
    /// Time at which a link with a rate has sent its queue.
    free_at: Option<Instant>,
    /// Datagrams that were forwarded, or are on their way.
    passed: u64,
    lost: u64,
    traffic: Traffic,
}

/// All links of a cluster.
pub(super) struct Links {
    nodes: usize,
    links: Vec<Mutex<State>>,
    uplinks: Vec<Mutex<DropTailQueue>>,
    downlinks: Vec<Mutex<DropTailQueue>>,
    has_ethernet_mtu: AtomicBool,
    numbers: AtomicU64,
}

/// Times at which a datagram reaches the downlink: none if it is dropped, two if it is duplicated.
pub(super) type SendTimes = [Option<Instant>; 2];

impl Links {
    pub(super) fn new(nodes: usize, seed: &mut Seed) -> Links {
        let link = |_| Mutex::new(State::new(Rule::default(), seed.branch()));
        let unlimited = || (0..nodes).map(|_| Mutex::default()).collect();
        Links {
            nodes,
            links: (0..nodes * nodes).map(link).collect(),
            uplinks: unlimited(),
            downlinks: unlimited(),
            has_ethernet_mtu: AtomicBool::new(false),
            numbers: AtomicU64::new(0),
        }
    }

    fn state(&self, from: usize, to: usize) -> MutexGuard<'_, State> {
        lock(&self.links[from * self.nodes + to])
    }

    pub(super) fn set_bandwidth(&self, node: usize, bandwidth: Option<Bandwidth>) {
        *lock(&self.uplinks[node]) = DropTailQueue::new(bandwidth);
        *lock(&self.downlinks[node]) = DropTailQueue::new(bandwidth);
    }

    pub(super) fn set_ethernet_mtu(&self) {
        self.has_ethernet_mtu.store(true, Ordering::Relaxed);
    }

    pub(super) fn add_rule(&self, from: usize, to: usize, rule: Rule) -> RuleId {
        let number = self.numbers.fetch_add(1, Ordering::Relaxed);
        let mut state = self.state(from, to);
        state.rules.push((number, rule));
        state.update_total();
        RuleId { from, to, number }
    }

    pub(super) fn remove_rule(&self, id: RuleId) {
        let mut state = self.state(id.from, id.to);
        state.rules.retain(|(number, _)| *number != id.number);
        state.update_total();
    }

    pub(super) fn counts(&self, from: usize, to: usize) -> (u64, u64) {
        let state = self.state(from, to);
        (state.passed, state.lost)
    }

    pub(super) fn traffic(&self, from: usize, to: usize) -> Traffic {
        self.state(from, to).traffic
    }

    /// Whether the link is not cut.
    pub(super) fn is_open(&self, from: usize, to: usize) -> bool {
        !self.state(from, to).rule.cut
    }

    /// Takes a datagram through the uplink of its sender and the rules of its link, and counts it.
    pub(super) fn schedule(&self, from: usize, to: usize, bytes: usize, now: Instant) -> SendTimes {
        let packet_bytes = bytes as u64 + HEADER_BYTES;
        let mut state = self.state(from, to);
        state.traffic.sent_bytes += packet_bytes;
        let is_too_large = packet_bytes > ETHERNET_MTU_BYTES && self.has_ethernet_mtu.load(Ordering::Relaxed);
        let times = if is_too_large {
            [None, None]
        } else if let Some(departure) = lock(&self.uplinks[from]).admit(now, packet_bytes) {
            state.schedule(departure, bytes)
        } else {
            state.traffic.overflow_bytes += packet_bytes;
            [None, None]
        };
        if times[0].is_some() {
            state.passed += 1;
        } else {
            state.lost += 1;
        }
        times
    }

    /// Takes a datagram through the downlink of its receiver. Returns when it arrives, or `None` if it is dropped.
    ///
    /// This is a step of its own, because a datagram that still waits in an uplink must not hold a place in the downlink.
    pub(super) fn admit_to_downlink(
        &self,
        from: usize,
        to: usize,
        bytes: usize,
        at: Instant,
    ) -> Option<Instant> {
        let packet_bytes = bytes as u64 + HEADER_BYTES;
        let departure = lock(&self.downlinks[to]).admit(at, packet_bytes);
        let mut state = self.state(from, to);
        if departure.is_some() {
            state.traffic.delivered_bytes += packet_bytes;
        } else {
            state.traffic.overflow_bytes += packet_bytes;
            // Both copies of a duplicate may be dropped here.
            state.passed = state.passed.saturating_sub(1);
            state.lost += 1;
        }
        departure
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl State {
    fn new(rule: Rule, seed: Seed) -> State {
        State {
            rules: Vec::new(),
            rule,
            seed,
            free_at: None,
            passed: 0,
            lost: 0,
            traffic: Traffic::default(),
        }
    }

    fn update_total(&mut self) {
        self.rule = self.rules.iter().fold(Rule::default(), |total, (_, rule)| total.and(*rule));
        self.free_at = None;
    }

    fn schedule(&mut self, now: Instant, bytes: usize) -> SendTimes {
        let rule = self.rule;
        let mut chance = |of: u32| of > 0 && self.seed.below(1000) < u64::from(of);
        if rule.cut || chance(rule.loss) {
            return [None, None];
        }
        let (duplicate, reorder) = (chance(rule.duplicate), chance(rule.reorder));
        let mut at = now;
        if let Some(nanos) = (bytes as u64 * 1_000_000_000).checked_div(rule.rate) {
            let free_at = self.free_at.filter(|at| *at > now).unwrap_or(now);
            if free_at - now > QUEUE_TIME_MAX {
                return [None, None];
            }
            at = free_at + Duration::from_nanos(nanos);
            self.free_at = Some(at);
        }
        at += rule.delay + Duration::from_nanos(self.seed.below(rule.jitter.as_nanos() as u64));
        if reorder {
            at += REORDER_DELAY;
        }
        [Some(at), duplicate.then_some(at)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schedules(rule: Rule, seed: u64) -> Vec<SendTimes> {
        let mut state = State::new(rule, Seed::new(seed));
        let now = Instant::now();
        let since = |times: SendTimes| times.map(|at| at.map(|at| now + (at - now)));
        (0..1000).map(|_| since(state.schedule(now, 100))).collect()
    }

    #[test]
    fn the_default_rule_passes_each_datagram_once() {
        assert!(schedules(Rule::default(), 1).iter().all(|times| times[0].is_some() && times[1].is_none()));
    }

    #[test]
    fn losses_and_duplicates_are_as_frequent_as_the_rule_says() {
        let lossy = schedules(Rule { loss: 300, duplicate: 100, ..Rule::default() }, 1);
        let lost = lossy.iter().filter(|times| times[0].is_none()).count();
        let duplicate = lossy.iter().filter(|times| times[1].is_some()).count();
        assert!((250..350).contains(&lost), "{lost}");
        assert!((40..100).contains(&duplicate), "{duplicate}");
        assert!(schedules(Rule::CUT, 1).iter().all(|times| *times == [None, None]));
    }

    #[test]
    fn a_link_with_a_rate_delays_datagrams_and_drops_those_beyond_its_queue() {
        let mut state = State::new(Rule { rate: 10_000, ..Rule::default() }, Seed::new(1));
        let now = Instant::now();
        let waits: Vec<_> = (0..100).filter_map(|_| state.schedule(now, 100)[0]).map(|at| at - now).collect();
        assert_eq!(waits[0], Duration::from_millis(10));
        assert_eq!(waits[1], Duration::from_millis(20));
        assert_eq!(waits.len(), 51, "the queue of half a second holds 50 datagrams, and one is being sent");
    }

    #[test]
    fn rules_on_one_link_add_up_and_are_removed_one_by_one() {
        let links = Links::new(2, &mut Seed::new(1));
        let cut = links.add_rule(0, 1, Rule::CUT);
        let slow = links.add_rule(0, 1, Rule { delay: Duration::from_millis(5), ..Rule::default() });
        assert_eq!(links.schedule(0, 1, 1, Instant::now()), [None, None]);
        links.remove_rule(cut);
        let now = Instant::now();
        assert!(links.is_open(0, 1) && links.schedule(0, 1, 1, now)[0].is_some_and(|at| at > now));
        links.remove_rule(slow);
        assert_eq!(links.state(0, 1).rule, Rule::default());
        assert!(links.is_open(1, 0));
    }

    /// Three nodes, of which the first sends and receives a full packet in a millisecond.
    fn thin_first_node() -> Links {
        let links = Links::new(3, &mut Seed::new(1));
        links.set_bandwidth(0, Bandwidth::from_mbit(12));
        links
    }

    #[test]
    fn all_peers_share_the_uplink_of_a_node_and_all_share_its_downlink() {
        let links = thin_first_node();
        let now = Instant::now();
        let after = |millis| Some(now + Duration::from_millis(millis));
        assert_eq!(links.schedule(0, 1, 1472, now)[0], after(1));
        assert_eq!(links.schedule(0, 2, 1472, now)[0], after(2));
        assert_eq!(links.admit_to_downlink(1, 0, 1472, now), after(1));
        assert_eq!(links.admit_to_downlink(2, 0, 1472, now), after(2));
        assert_eq!(links.schedule(1, 2, 1472, now)[0], after(0));
    }

    #[test]
    fn bytes_are_counted_as_delivered_or_as_overflow() {
        let links = thin_first_node();
        let now = Instant::now();
        for (from, to) in [(0, 1), (1, 0)] {
            for at in (0..200).filter_map(|_| links.schedule(from, to, 1472, now)[0]) {
                links.admit_to_downlink(from, to, 1472, at);
            }
            let expected = Traffic { sent_bytes: 300_000, delivered_bytes: 151_500, overflow_bytes: 148_500 };
            assert_eq!(links.traffic(from, to), expected);
            assert_eq!(links.counts(from, to), (101, 99));
        }
    }

    #[test]
    fn with_the_mtu_of_ethernet_larger_datagrams_are_dropped() {
        let links = Links::new(2, &mut Seed::new(1));
        let passes = |bytes| links.schedule(0, 1, bytes, Instant::now())[0].is_some();
        assert!(passes(6400));
        links.set_ethernet_mtu();
        assert!(passes(1472) && !passes(1473));
    }
}
