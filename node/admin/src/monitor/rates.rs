//! The counts of each node in the last hour, in steps of ten seconds.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_node_api::answer::NodeState;
use holdfast_node_base::metrics::Activity;
use holdfast_node_channel::query::status::NodeSample;
use serde::{Deserialize, Serialize};

/// Length of a step of group time. Unit: ms.
pub(crate) const STEP: u64 = holdfast_node_channel::topic_rates::INTERVAL;
/// Time for which steps are kept. Unit: ms.
pub(super) const KEPT: u64 = 3_600_000;

/// One step of one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeStep {
    /// End of the step, ms since 1970.
    pub(super) time: u64,
    pub(super) node: u64,
    activity: Activity,
    /// Clients of the node at the end of the step.
    clients: u64,
    /// Sessions and members of the cluster at that time.
    sessions: u64,
    members: Vec<u64>,
    series: Series,
}

/// One step of all nodes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ClusterStep {
    /// End of the step, ms since 1970.
    pub(crate) time: u64,
    pub(crate) activity: Activity,
    pub(crate) clients: u64,
    pub(crate) sessions: u64,
    /// Members whose counts are not known.
    pub(crate) missing: BTreeSet<u64>,
    /// Steps of ten seconds that it sums up.
    pub(crate) steps: u32,
    pub(crate) series: Series,
}

/// Figures of nodes, integrations and shared subscriptions, by names such as `node/1/cpu`.
pub(crate) type Series = BTreeMap<String, f64>;

/// Sums up steps that are in the order of time into longer ones. Clients and series are means.
pub(super) fn coarsen(steps: impl IntoIterator<Item = ClusterStep>, length: u64) -> Vec<ClusterStep> {
    let mut sums: Vec<ClusterStep> = Vec::new();
    for step in steps {
        let time = step.time.div_ceil(length) * length;
        let Some(sum) = sums.last_mut().filter(|sum| sum.time == time) else {
            sums.push(ClusterStep { time, ..step });
            continue;
        };
        sum.steps += step.steps;
        let weight = f64::from(step.steps) / f64::from(sum.steps.max(1));
        let mean = |old: f64, new: f64| ((old + (new - old) * weight) * 1e3).round() / 1e3;
        sum.activity.add(&step.activity);
        (sum.clients, sum.sessions) =
            (mean(sum.clients as f64, step.clients as f64).round() as u64, step.sessions);
        sum.missing.extend(step.missing);
        for (name, value) in step.series {
            sum.series.entry(name).and_modify(|old| *old = mean(*old, value)).or_insert(value);
        }
    }
    sums
}

/// Of the steps with one time the most complete one, in the order of time.
pub(crate) fn most_complete(mut steps: Vec<ClusterStep>) -> Vec<ClusterStep> {
    steps.sort_by_key(|step| (step.time, std::cmp::Reverse(step.steps), step.missing.len()));
    steps.dedup_by_key(|step| step.time);
    steps
}

/// The steps of all nodes.
#[derive(Debug, Default)]
pub(crate) struct ClusterRates {
    /// By time and node.
    steps: BTreeMap<(u64, u64), NodeStep>,
    /// Start of the current step.
    began: Option<u64>,
    /// Counts of this process at that time.
    before: Activity,
    /// Steps up to this time are shown: the other nodes were asked for them.
    pub(crate) complete: u64,
    /// The figures for the next step of this node.
    pub(crate) series: Series,
}

impl ClusterRates {
    /// Notes a sample of this node. Returns whether a step has ended.
    pub(crate) fn sample(&mut self, sample: &NodeSample) -> bool {
        let (time, cluster) = (sample.time / STEP * STEP, &sample.cluster);
        let Some(began) = self.began.replace(time).filter(|began| *began < time) else { return false };
        let mut activity = sample.activity.clone();
        activity.subtract(&std::mem::replace(&mut self.before, sample.activity.clone()));
        // After a longer pause the counts belong to no step.
        if time == began + STEP {
            let own = cluster.nodes.iter().find(|node| node.id == cluster.node_id);
            let members = cluster.nodes.iter().filter(|node| node.state != NodeState::Removed);
            self.add(NodeStep {
                time,
                node: cluster.node_id,
                activity,
                clients: own.and_then(|node| node.load.clients).unwrap_or(0),
                sessions: cluster.sessions.connected + cluster.sessions.disconnected,
                members: members.map(|node| node.id).collect(),
                series: self.series.clone(),
            });
        }
        self.steps = self.steps.split_off(&(time.saturating_sub(KEPT), 0));
        true
    }

    pub(super) fn add(&mut self, step: NodeStep) {
        self.steps.entry((step.time, step.node)).or_insert(step);
    }

    /// The steps of single nodes that have ended after a time.
    pub(super) fn of_nodes(&self, since: u64) -> impl Iterator<Item = &NodeStep> {
        self.steps.range((since.saturating_add(1), 0)..).map(|(_, step)| step)
    }

    /// The complete steps that have ended after a time.
    pub(crate) fn since(&self, since: u64) -> Vec<ClusterStep> {
        let steps: Vec<&NodeStep> =
            self.of_nodes(since).take_while(|step| step.time <= self.complete).collect();
        let sum = |nodes: &[&NodeStep]| {
            let mut sum = ClusterStep { time: nodes[0].time, steps: 1, ..ClusterStep::default() };
            for step in nodes {
                sum.activity.add(&step.activity);
                sum.clients += step.clients;
                sum.series.extend(step.series.clone());
                sum.sessions = sum.sessions.max(step.sessions);
                sum.missing.extend(&step.members);
            }
            sum.missing.retain(|member| nodes.iter().all(|step| step.node != *member));
            sum
        };
        steps.chunk_by(|one, other| one.time == other.time).map(sum).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_have_what_happened_in_them_and_a_gap_stays_a_gap() {
        let mut rates = ClusterRates { complete: u64::MAX, ..ClusterRates::default() };
        let sample = |time, count| {
            let activity = Activity { counts: [(0, count)].into(), ..Activity::default() };
            NodeSample { time, activity, ..NodeSample::default() }
        };
        for (time, count) in
            [(5_000, 10), (10_500, 30), (12_000, 40), (20_000, 130), (45_000, 900), (50_000, 910)]
        {
            rates.sample(&sample(time, count));
        }
        let steps: Vec<_> = rates.since(0).iter().map(|step| (step.time, step.activity.counts[&0])).collect();
        assert_eq!(steps, [(10_000, 30), (20_000, 100), (50_000, 10)]);
        (6..1_000).for_each(|number| assert!(rates.sample(&sample(number * STEP, 910))));
        assert_eq!(rates.since(0).len(), 361);
    }
}
