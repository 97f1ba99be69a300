//! Quotas: the parts of the cluster's totals that the nodes may use.
//!
//! Each node reports its quota, and the quota that it wants, once a second. The leader of the meta group answers, and moves quota to
//! the nodes that want more. No message passes through the leader.
//!
//! Invariant: the quotas of all nodes that serve clients never add up to more than the whole. The leader gives only what others
//! have confirmed to have returned. A node that gets no answer keeps an even part at most, and the leader counts on that.

use std::collections::BTreeMap;

use super::total::WHOLE;

/// Time after a report without an answer from which a node keeps an even part at most, ms.
const SILENCE_MAX: u64 = 3_000;
/// Time by which the leader waits longer, because clocks run at slightly different rates, ms.
const MARGIN: u64 = 500;
/// Part of the whole that is spread evenly, so that a node with its first client does not have to wait: a fiftieth.
const SPREAD: u32 = WHOLE / 50;
/// Quota is not moved for smaller differences.
const CHANGE_MIN: u32 = WHOLE / 100;

/// Quotas in both directions, in millionths of the whole.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Quota {
    /// Of the messages from clients.
    #[prost(uint32, tag = "1")]
    pub messages_in: u32,
    /// Of the messages to clients.
    #[prost(uint32, tag = "2")]
    pub messages_out: u32,
}

/// Report of a node.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct QuotaReport {
    /// Term of the leader that gave the last grant.
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// Number of that grant.
    #[prost(uint64, tag = "2")]
    pub number: u64,
    /// Quota of the node.
    #[prost(message, required, tag = "3")]
    pub quota: Quota,
    /// Quota that its clients would use.
    #[prost(message, required, tag = "4")]
    pub wanted: Quota,
    /// Time of the report by the clock of the node, ms.
    #[prost(uint64, tag = "5")]
    pub sent_at: u64,
}

/// Answer of the leader: the quota of the node from now on.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct QuotaGrant {
    /// Term of the leader.
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// Number of the grant in this term. An answer that changes nothing repeats the last one.
    #[prost(uint64, tag = "2")]
    pub number: u64,
    /// The quota.
    #[prost(message, required, tag = "3")]
    pub quota: Quota,
    /// `sent_at` of the last report of the node.
    #[prost(uint64, tag = "4")]
    pub reported_at: u64,
}

impl Quota {
    fn of([messages_in, messages_out]: [u32; 2]) -> Self {
        Self { messages_in, messages_out }
    }

    fn with(self, other: Self, pick: impl Fn(u32, u32) -> u32) -> Self {
        Self::of([pick(self.messages_in, other.messages_in), pick(self.messages_out, other.messages_out)])
    }

    /// An even part for each of `nodes`.
    pub fn even(nodes: usize) -> Self {
        let part = WHOLE / u32::try_from(nodes.max(1)).unwrap_or(WHOLE);
        Self::of([part; 2])
    }

    /// The smaller value in each direction.
    #[must_use]
    pub fn min(self, other: Self) -> Self {
        self.with(other, u32::min)
    }
}

/// The quota of this node.
#[derive(Debug, Default)]
pub struct NodeQuota {
    quota: Quota,
    term: u64,
    number: u64,
    /// Time of the last report that was answered, ms.
    answered_at: u64,
}

impl NodeQuota {
    /// The quota in force.
    pub fn quota(&self) -> Quota {
        self.quota
    }

    /// Time until which the quota is valid without another answer, ms. Then it is an even part at most.
    pub fn valid_until(&self) -> u64 {
        self.answered_at + SILENCE_MAX
    }

    /// The report for the leader. `nodes`: number of nodes of the cluster.
    pub fn report(&mut self, wanted: Quota, nodes: usize, now: u64) -> QuotaReport {
        if now > self.valid_until() {
            self.quota = self.quota.min(Quota::even(nodes));
        }
        QuotaReport { term: self.term, number: self.number, quota: self.quota, wanted, sent_at: now }
    }

    /// Handles an answer of the leader. Returns whether it was a new grant, which the next report confirms.
    pub fn receive(&mut self, grant: &QuotaGrant, now: u64) -> bool {
        // A late answer may be of a leader that has been replaced since.
        if grant.term < self.term || now > grant.reported_at + SILENCE_MAX {
            return false;
        }
        self.answered_at = self.answered_at.max(grant.reported_at);
        let is_new = (grant.term, grant.number) > (self.term, self.number);
        if is_new {
            (self.term, self.number, self.quota) = (grant.term, grant.number, grant.quota);
        }
        is_new
    }
}

/// A node as the leader knows it.
#[derive(Clone, Copy, Debug)]
struct Holder {
    granted: QuotaGrant,
    /// Most that the node may have.
    most: Quota,
    /// Whether the node has confirmed its last grant.
    confirmed: bool,
    wanted: Quota,
    heard_at: u64,
}

/// The quotas of all nodes, at the leader of the meta group.
#[derive(Debug)]
pub struct QuotaLeader {
    term: u64,
    began_at: u64,
    last_number: u64,
    holders: BTreeMap<u64, Holder>,
}

/// Nodes among which the totals are divided, as the leader sees them.
#[derive(Clone, Copy, Debug)]
pub struct ServingNodes<'a> {
    /// Nodes that may serve clients. The others use nothing.
    pub numbers: &'a [u64],
    /// Number of all nodes.
    pub count: usize,
}

impl QuotaLeader {
    /// Begins without knowledge of the quotas.
    pub fn new(term: u64, now: u64) -> Self {
        Self { term, began_at: now, last_number: 0, holders: BTreeMap::new() }
    }

    /// Term in which it leads.
    pub fn term(&self) -> u64 {
        self.term
    }

    /// Handles the report of a node. Returns the answer to it, and new grants for other nodes.
    pub fn receive(
        &mut self,
        from: u64,
        report: &QuotaReport,
        nodes: ServingNodes<'_>,
        now: u64,
    ) -> Vec<(u64, QuotaGrant)> {
        self.holders.retain(|node, _| nodes.numbers.contains(node));
        self.note(from, report, now);
        let mut grants = self.move_quota(nodes, now);
        if !grants.iter().any(|(node, _)| *node == from) {
            grants.extend(self.holders.get(&from).map(|holder| (from, holder.granted)));
        }
        grants
    }

    fn note(&mut self, from: u64, report: &QuotaReport, now: u64) {
        let (term, number) = (self.term, self.last_number + 1);
        let holder = self.holders.entry(from).or_insert_with(|| {
            self.last_number = number;
            // It keeps what it has. An earlier leader may have sent it more, until it confirms this grant.
            let granted = QuotaGrant { term, number, quota: report.quota, reported_at: report.sent_at };
            let most = Quota::of([WHOLE; 2]);
            Holder { granted, most, confirmed: false, wanted: report.wanted, heard_at: now }
        });
        (holder.wanted, holder.heard_at, holder.granted.reported_at) = (report.wanted, now, report.sent_at);
        if (report.term, report.number) == (term, holder.granted.number) {
            (holder.confirmed, holder.most) = (true, report.quota);
        }
    }

    /// Most that the nodes may have together.
    fn held(&self, nodes: ServingNodes<'_>, now: u64) -> [u64; 2] {
        let even = Quota::even(nodes.count);
        let is_silent = |since: u64| now > since + SILENCE_MAX + MARGIN;
        let most = nodes.numbers.iter().map(|node| match self.holders.get(node) {
            Some(holder) if is_silent(holder.heard_at) => holder.most.min(even),
            Some(holder) => holder.most,
            None if is_silent(self.began_at) => even,
            None => Quota::of([WHOLE; 2]),
        });
        most.fold([0; 2], |[a, b], quota| {
            [a + u64::from(quota.messages_in), b + u64::from(quota.messages_out)]
        })
    }

    /// Grants each node what it should have, as far as others have returned it.
    fn move_quota(&mut self, nodes: ServingNodes<'_>, now: u64) -> Vec<(u64, QuotaGrant)> {
        let held = self.held(nodes, now);
        let mut free = held.map(|held| WHOLE - u32::try_from(held).unwrap_or(WHOLE).min(WHOLE));
        let wanted = |pick: fn(Quota) -> u32| -> Vec<u32> {
            self.holders.values().map(|holder| pick(holder.wanted)).collect()
        };
        let [ins, outs] =
            [wanted(|quota| quota.messages_in), wanted(|quota| quota.messages_out)].map(|all| divide(&all));
        let mut grants = Vec::new();
        for ((node, holder), goal) in self.holders.iter_mut().zip(ins.into_iter().zip(outs)) {
            // A node that does not answer gets nothing new: it would not be known when that ends.
            if !holder.confirmed || now > holder.heard_at + SILENCE_MAX / 2 {
                continue;
            }
            let old = holder.most;
            let [free_in, free_out] = &mut free;
            let new = Quota {
                messages_in: approach(old.messages_in, goal.0, free_in),
                messages_out: approach(old.messages_out, goal.1, free_out),
            };
            if new != old {
                self.last_number += 1;
                holder.granted = QuotaGrant { number: self.last_number, quota: new, ..holder.granted };
                holder.confirmed = false;
                holder.most = holder.most.with(holder.granted.quota, u32::max);
                grants.push((*node, holder.granted));
            }
        }
        grants
    }
}

/// The quota that comes closest to `goal`. What is added is taken from `free`.
fn approach(old: u32, goal: u32, free: &mut u32) -> u32 {
    let new = goal.min(old + *free);
    if new.abs_diff(old) < CHANGE_MIN {
        return old;
    }
    *free -= new.saturating_sub(old);
    new
}

/// Divides the whole among nodes that want these quotas: none gets less than another that gets less than it wants. What nobody
/// wants is spread evenly.
fn divide(wanted: &[u32]) -> Vec<u32> {
    let count = |nodes: usize| u32::try_from(nodes).expect("a cluster has few nodes");
    let mut order: Vec<usize> = (0..wanted.len()).collect();
    order.sort_by_key(|node| wanted[*node]);
    let (mut left, mut quotas) = (WHOLE, vec![0; wanted.len()]);
    for (done, node) in order.into_iter().enumerate() {
        let others = count(wanted.len() - done);
        quotas[node] = wanted[node].max(SPREAD / count(wanted.len())).min(left / others);
        left -= quotas[node];
    }
    let more = left / count(wanted.len().max(1));
    quotas.iter_mut().for_each(|quota| *quota += more);
    quotas
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_want_more_share_what_others_leave() {
        let whole = |quotas: &[u32]| quotas.iter().sum::<u32>();
        let quotas = divide(&[0, 0, 0]);
        assert!(quotas.iter().all(|quota| *quota == quotas[0]) && whole(&quotas) > WHOLE - 3);
        let quotas = divide(&[0, WHOLE, 0]);
        assert!(quotas[1] > WHOLE / 100 * 98 && quotas[0] == SPREAD / 3, "{quotas:?}");
        let quotas = divide(&[WHOLE, 200_000, WHOLE]);
        assert_eq!(quotas, [400_000, 200_000, 400_000]);
        assert_eq!(divide(&[]), [0_u32; 0]);
    }

    #[test]
    fn a_node_without_answers_keeps_an_even_part() {
        let mut node = NodeQuota::default();
        let quota = Quota::of([900_000, 100_000]);
        let grant = QuotaGrant { term: 2, number: 1, quota, reported_at: 1_000 };
        assert!(node.receive(&grant, 1_010) && !node.receive(&grant, 1_020));
        assert_eq!(node.report(Quota::default(), 4, 4_000).quota, quota);
        assert_eq!(node.report(Quota::default(), 4, 4_001).quota, Quota::of([250_000, 100_000]));
        // The same grant again confirms the connection, and returns nothing.
        node.receive(&QuotaGrant { reported_at: 4_001, ..grant }, 4_002);
        assert_eq!(node.report(Quota::default(), 4, 4_003).quota, Quota::of([250_000, 100_000]));
        let late = QuotaGrant { term: 3, reported_at: 4_003, ..grant };
        assert!(!node.receive(&late, 7_004), "it may be of a leader that was replaced");
        assert!(!node.receive(&QuotaGrant { term: 1, number: 9, ..late }, 4_010));
    }
}
