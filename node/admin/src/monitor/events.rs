//! Events of the cluster. Several nodes observe the same event, and their observations are merged.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_node_api::answer::NodeState;
use holdfast_node_base::cluster_time::{ClockJump, DAY_MS};
use holdfast_node_channel::query::status::{LeaderChange, NodeSample};
use serde::{Deserialize, Serialize};

use super::connections::ConnectionCounts;
use super::majority::LostMajority;
use super::removed_messages::RemovedMessages;

/// Events that are kept.
pub(crate) const EVENTS_MAX: usize = 1_000;
/// Observations of a state that are at most so far apart belong to one event. Unit: ms.
const GAP_MAX: u64 = 3_000;
/// Time in ms that a lost majority must last to be an event: two samples, or longer while a starting node finds the others.
const OUTAGE_MIN: u64 = 500;
const OUTAGE_AT_START_MIN: u64 = 10_000;

/// Kind and subject of an event. Numbers without a name are those of nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Subject {
    NodeStarted {
        node: u64,
        time: u64,
        version: String,
    },
    NodeDown(u64),
    NodeJoining(u64),
    NodeDraining(u64),
    NodeRemoved(u64),
    DiskFull(u64),
    SlowConsumer(String),
    LeaderChanged {
        partition: u16,
        term: u64,
        leader: u64,
    },
    /// Most clients have lost their connections.
    MassDisconnect,
    /// The median of the clocks has jumped.
    ClockJumped {
        stamp: u64,
        ahead_ms: i64,
    },
    MessagesRemoved(RemovedMessages),
    HandOver(u64),
    NodeStopped(u64),
    Backup {
        time: u64,
        /// `None`: it has failed.
        bytes: Option<u64>,
    },
    /// A node sees a group without a majority, because these nodes do not answer it.
    NoMajority {
        node: u64,
        silent: BTreeSet<u64>,
    },
}

/// One event. Times are ms since 1970.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ClusterEvent {
    /// Time at which it was observed last.
    pub(crate) to: u64,
    pub(crate) from: u64,
    pub(crate) subject: Subject,
    /// The leader before a change.
    pub(crate) previous: Option<u64>,
}

/// The newest events.
#[derive(Debug, Default)]
pub(crate) struct ClusterEvents {
    events: BTreeSet<ClusterEvent>,
    /// The states of the last sample, and its time.
    current: BTreeSet<Subject>,
    sampled: Option<u64>,
    /// The members, and the time at which each has reported last.
    heard: BTreeMap<u64, Option<u64>>,
    pub(crate) connections: ConnectionCounts,
    /// Time since which each sample has shown a lost majority.
    outage_since: Option<u64>,
}

impl ClusterEvents {
    /// Notes the events that a sample shows.
    pub(crate) fn sample(&mut self, sample: &NodeSample) {
        let (now, cluster) = (sample.time, &sample.cluster);
        for LeaderChange { partition, term, previous, leader, from, to } in
            sample.leader_changes.iter().copied()
        {
            let subject = Subject::LeaderChanged { partition, term, leader };
            self.add(ClusterEvent { to, from, subject, previous: Some(previous) });
        }
        for &ClockJump { stamp, ahead_ms } in
            sample.clock_jumps.iter().filter(|jump| now < jump.stamp + DAY_MS)
        {
            self.observe(Subject::ClockJumped { stamp, ahead_ms }, stamp, stamp);
        }
        for period in sample.losses.iter().filter(|period| now < period.to + DAY_MS) {
            self.observe(
                Subject::MessagesRemoved(RemovedMessages::new(
                    cluster.node_id,
                    cluster.nodes.len() > 1,
                    period,
                )),
                period.from,
                period.to,
            );
        }
        let before = std::mem::replace(&mut self.current, states(sample));
        self.sample_majority(sample);
        // A node without a lease may see the past, so it records nothing else.
        if !sample.is_serving {
            self.heard.clear();
            return;
        }
        if self.connections.sample(now, cluster.nodes.iter().filter_map(|node| node.load.clients).sum()) {
            self.observe(Subject::MassDisconnect, now, now);
        }
        for node in cluster.nodes.iter().filter(|node| node.placement.unreachable) {
            if before.contains(&Subject::HandOver(node.id)) {
                self.observe_stop(node.id, now);
            }
        }
        let own = cluster.nodes.iter().find(|node| node.id == cluster.node_id);
        if let Some((own, since)) = own.and_then(|own| Some((own, own.load.since?)))
            && self.sampled.is_none()
        {
            let subject = Subject::NodeStarted { node: own.id, time: since.0, version: own.version.clone() };
            self.observe(subject, since.0, now);
        }
        let (sampled, mut heard) = (self.sampled.replace(now), std::mem::take(&mut self.heard));
        for subject in self.current.clone() {
            let from = match subject {
                _ if before.contains(&subject) && !heard.is_empty() => sampled,
                Subject::NodeDown(node) => heard.get(&node).copied().flatten(),
                _ => None,
            };
            self.observe(subject, from.unwrap_or(now), now);
        }
        for node in cluster.nodes.iter().filter(|node| node.state != NodeState::Removed) {
            self.heard.insert(node.id, node.load.since.map(|_| now).or(heard.remove(&node.id).flatten()));
        }
        heard.into_keys().for_each(|node| self.observe(Subject::NodeRemoved(node), now, now));
    }

    /// Notes that a node has stopped in order. Its stop may fall between two samples of the others, so it notes that too.
    pub(super) fn observe_stop(&mut self, node: u64, now: u64) {
        self.observe(Subject::NodeStopped(node), now, now);
    }

    /// Notes that this node begins to hand over, which may be over before the next sample.
    pub(crate) fn observe_hand_over(&mut self, sample: &NodeSample, now: u64) {
        self.observe(Subject::HandOver(sample.cluster.node_id), now, now);
    }

    fn sample_majority(&mut self, NodeSample { time: now, cluster, .. }: &NodeSample) {
        let Some(lost) = LostMajority::find(cluster) else {
            self.outage_since = None;
            return;
        };
        let since = *self.outage_since.get_or_insert(*now);
        if *now >= since + if self.sampled.is_some() { OUTAGE_MIN } else { OUTAGE_AT_START_MIN } {
            let subject = Subject::NoMajority { node: cluster.node_id, silent: lost.silent };
            self.current.insert(subject.clone());
            self.observe(subject, since, *now);
        }
    }

    /// Notes an event that no sample shows.
    pub(crate) fn observe(&mut self, subject: Subject, from: u64, to: u64) {
        self.add(ClusterEvent { to, from, subject, previous: None });
    }

    /// Adds an observation, and merges it with the others of its event.
    pub(super) fn add(&mut self, mut new: ClusterEvent) {
        if self.events.contains(&new) {
            return;
        }
        let happens_once = matches!(new.subject, Subject::LeaderChanged { .. } | Subject::NodeRemoved(_));
        self.events.retain(|old| {
            if let (Subject::MessagesRemoved(one), Subject::MessagesRemoved(other)) =
                (&old.subject, &new.subject)
                && one.has_period_of(other)
            {
                new = old.max(&new).clone();
                return false;
            }
            let is_near = old.from <= new.to + GAP_MAX && new.from <= old.to + GAP_MAX;
            if old.subject != new.subject || !(happens_once || is_near) {
                return true;
            }
            if !happens_once {
                (new.from, new.to) = (new.from.min(old.from), new.to.max(old.to));
            } else if *old < new {
                new.clone_from(old);
            }
            false
        });
        self.events.insert(new);
        if self.events.len() > EVENTS_MAX {
            self.events.pop_first();
        }
    }

    /// Events that were observed after a time, the last one first.
    pub(crate) fn since(&self, time: u64) -> impl Iterator<Item = &ClusterEvent> {
        self.events.iter().rev().take_while(move |event| event.to > time)
    }

    /// The same with the losses of the whole cluster. Each leader records those of its own partitions, and they are added up where
    /// at most `gap_max` ms lie between them.
    pub(crate) fn summed_since(&self, time: u64, gap_max: u64) -> Vec<ClusterEvent> {
        let mut summed: Vec<ClusterEvent> = Vec::new();
        for event in self.since(time) {
            let Subject::MessagesRemoved(loss) = &event.subject else {
                summed.push(event.clone());
                continue;
            };
            let later = summed.iter_mut().find_map(|later| match &mut later.subject {
                Subject::MessagesRemoved(sum)
                    if sum.is_like(loss) && later.from <= event.to.saturating_add(gap_max) =>
                {
                    Some((sum, &mut later.from))
                }
                _ => None,
            });
            match later {
                Some((sum, from)) => {
                    sum.add(loss);
                    *from = event.from.min(*from);
                }
                None => summed.push(event.clone()),
            }
        }
        summed
    }

    /// The event with this subject, if it has not ended.
    pub(crate) fn ongoing(&self, subject: &Subject) -> Option<&ClusterEvent> {
        self.current.get(subject).and_then(|_| self.since(0).find(|event| event.subject == *subject))
    }
}

/// The lasting states that a sample shows.
fn states(sample: &NodeSample) -> BTreeSet<Subject> {
    let mut states: BTreeSet<_> =
        sample.slow.iter().map(|one| Subject::SlowConsumer(one.client_id.clone())).collect();
    for node in &sample.cluster.nodes {
        states.extend(node.disk_full.then_some(Subject::DiskFull(node.id)));
        let is_handing_over = node.placement.stopping && !node.placement.unreachable;
        if is_handing_over {
            states.insert(Subject::HandOver(node.id));
        }
        states.extend(match node.state {
            NodeState::Dead => Some(Subject::NodeDown(node.id)),
            NodeState::Joining => Some(Subject::NodeJoining(node.id)),
            NodeState::Draining => Some(Subject::NodeDraining(node.id)),
            NodeState::Alive | NodeState::Removed => None,
        });
    }
    states
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn the_order_of_observations_does_not_matter(
            seen in proptest::collection::vec((0..3_u64, 1..60_u64, 0..9_u64), 0..20),
        ) {
            let merged = |seen: &mut dyn Iterator<Item = &(u64, u64, u64)>| {
                let mut events = ClusterEvents::default();
                for (node, from, length) in seen {
                    let subject = if *node == 0 { Subject::NodeRemoved(0) } else { Subject::NodeDown(*node) };
                    events.observe(subject, from * 1_000, (from + length) * 1_000);
                }
                events.events
            };
            proptest::prop_assert_eq!(merged(&mut seen.iter()), merged(&mut seen.iter().rev().chain(&seen)));
        }
    }

    #[test]
    fn the_losses_of_all_leaders_are_added_up() {
        use holdfast_node_channel::cleaning::{Holder, Loss, LossCause, LossPeriod};

        let mut events = ClusterEvents::default();
        for (node, from, messages, name) in
            [(1, 900, 715, "a"), (2, 950, 3_000, "b"), (3, 880, 74, "a"), (1, 1, 5, "a")]
        {
            let holders = vec![Holder { name: name.to_owned(), ..Holder::default() }];
            let total = Loss { cause: LossCause::DropOldest, messages, holders };
            let period = LossPeriod { from, to: from + 10, total };
            events.observe(
                Subject::MessagesRemoved(RemovedMessages::new(node, false, &period)),
                period.from,
                period.to,
            );
        }
        let sentences = |gap_max| {
            let summed = events.summed_since(0, gap_max).into_iter();
            Vec::from_iter(summed.map(|event| match event.subject {
                Subject::MessagesRemoved(loss) => loss.sentence().split(" were").next().unwrap().to_owned(),
                other => panic!("{other:?}"),
            }))
        };
        assert_eq!(
            sentences(100),
            ["3,789 undelivered messages for b and a", "5 undelivered messages for a"]
        );
        assert_eq!(sentences(u64::MAX), ["3,794 undelivered messages for b and a"]);
    }

    #[test]
    fn the_oldest_events_give_way() {
        let mut events = ClusterEvents::default();
        (1..=1_100).for_each(|node| events.observe(Subject::NodeRemoved(node), node, node));
        assert_eq!(events.since(0).last().map(|event| event.from), Some(101));
    }
}
