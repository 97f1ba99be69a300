//! Three nodes that exchange quotas, on virtual time: their clients never get more than the total, and soon almost all of it.

use super::quota::{NodeQuota, Quota, QuotaGrant, QuotaLeader, QuotaReport, ServingNodes};
use super::rate::Rates;
use super::total::NodeTotal;

const TOTAL: usize = 1_000;
/// Interval in which nodes and workers act, ms.
const TICK: u64 = 50;
const LATENCY: u64 = 20;

#[derive(Default)]
struct Node {
    quota: NodeQuota,
    total: NodeTotal,
    /// Messages that its clients want to send in a second.
    load: u64,
    reported_at: Option<u64>,
    cut_off: bool,
}

enum Sent {
    Report(u64, QuotaReport),
    Grant(u64, QuotaGrant),
}

struct Cluster {
    nodes: Vec<Node>,
    leader: QuotaLeader,
    now: u64,
    sent: Vec<(u64, Sent)>,
    /// Time of each message.
    passed: Vec<u64>,
}

impl Cluster {
    fn new() -> Self {
        let rates = Rates::parse(["1000/s"]).expect("a rate");
        let node = || {
            let mut node = Node::default();
            node.total.follow(&rates);
            node
        };
        let nodes = (0..3).map(|_| node()).collect();
        Self { nodes, leader: QuotaLeader::new(1, 0), now: 0, sent: Vec::new(), passed: Vec::new() }
    }

    fn send(&mut self, message: Sent) {
        let (Sent::Report(node, _) | Sent::Grant(node, _)) = &message;
        if !self.nodes[*node as usize].cut_off {
            self.sent.push((self.now + LATENCY, message));
        }
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds * 1_000 / TICK {
            self.now += TICK;
            let now = self.now;
            let arrived: Vec<_> = self.sent.extract_if(.., |(at, _)| *at <= now).collect();
            for (_, message) in arrived {
                match message {
                    Sent::Report(from, report) => {
                        let nodes = ServingNodes { numbers: &[0, 1, 2], count: 3 };
                        for (node, grant) in self.leader.receive(from, &report, nodes, now) {
                            self.send(Sent::Grant(node, grant));
                        }
                    }
                    Sent::Grant(node, grant) => {
                        let node = &mut self.nodes[node as usize];
                        if node.quota.receive(&grant, now) {
                            node.reported_at = None;
                        }
                    }
                }
            }
            for number in 0..3 {
                self.turn(number);
            }
        }
    }

    fn turn(&mut self, number: usize) {
        let (now, node) = (self.now, &mut self.nodes[number]);
        if node.reported_at.is_none_or(|at| now >= at + 1_000) {
            let wanted = Quota { messages_in: node.total.wanted(now), messages_out: 0 };
            let report = node.quota.report(wanted, 3, now);
            node.reported_at = Some(now);
            self.send(Sent::Report(number as u64, report));
        }
        let node = &mut self.nodes[number];
        let even = Quota::even(3).messages_in;
        node.total.set_quota(node.quota.quota().messages_in, even, node.quota.valid_until());
        // Like a worker, it takes tokens until it has enough or there are none.
        let mut wanted = node.load * TICK / 1_000;
        while wanted > 0 {
            let tokens = node.total.take(1, now);
            let used = tokens.min(wanted);
            node.total.give_back(tokens - used);
            self.passed.extend((0..used).map(|_| now));
            wanted = if used == 0 { 0 } else { wanted - used };
        }
    }

    /// The most messages in any second.
    fn most(&self) -> usize {
        let ends = self
            .passed
            .iter()
            .enumerate()
            .map(|(end, time)| end + 1 - self.passed.partition_point(|other| *other + 1_000 <= *time));
        ends.max().unwrap_or(0)
    }

    /// Messages of the last second.
    fn last_second(&self) -> usize {
        self.passed.iter().filter(|time| **time + 1_000 > self.now).count()
    }
}

#[test]
fn the_total_follows_the_load_and_is_never_exceeded() {
    let mut cluster = Cluster::new();
    cluster.nodes.iter_mut().for_each(|node| node.load = 5_000);
    cluster.run(3);
    assert!(cluster.last_second() >= TOTAL * 9 / 10, "{}", cluster.last_second());
    for loaded in [2, 0, 1] {
        for (number, node) in cluster.nodes.iter_mut().enumerate() {
            node.load = if number == loaded { 5_000 } else { 0 };
        }
        cluster.run(3);
        assert!(cluster.last_second() >= TOTAL * 9 / 10, "{}", cluster.last_second());
        cluster.run(2);
    }
    cluster.nodes.iter_mut().for_each(|node| node.load = 250);
    cluster.run(5);
    assert!(cluster.last_second() >= 700, "all of them get what they want: {}", cluster.last_second());
    assert!(cluster.most() <= TOTAL, "{}", cluster.most());
}

#[test]
fn neither_a_cut_nor_a_new_leader_raises_the_total() {
    let mut cluster = Cluster::new();
    cluster.nodes[0].load = 5_000;
    cluster.run(5);
    // The node that has almost all goes on by itself, while others want it.
    cluster.nodes[0].cut_off = true;
    cluster.nodes[1].load = 5_000;
    cluster.run(8);
    assert!(cluster.last_second() > TOTAL / 2, "{}", cluster.last_second());
    cluster.leader = QuotaLeader::new(2, cluster.now);
    cluster.run(1);
    cluster.nodes[0].cut_off = false;
    cluster.nodes[2].load = 5_000;
    cluster.run(8);
    assert!(cluster.last_second() >= TOTAL * 9 / 10, "{}", cluster.last_second());
    assert!(cluster.most() <= TOTAL, "{}", cluster.most());
}
