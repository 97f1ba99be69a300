//! An operator who reshapes the cluster at random moments of a storm, whatever state its nodes are in.

use holdfast_chaos_checkers::history::{EventKind, OrderEvent};
use holdfast_chaos_net::seed::Seed;
use holdfast_cluster::shape::ClusterShape;
use holdfast_node_base::fault::Fault;
use holdfast_node_channel::query::Query;
use holdfast_node_state::meta::reshape::ReshapePlan;
use tokio::sync::oneshot;

use super::Sim;
use super::host::Host;
use super::node_config::ROUTING_RULES;
use super::recorder::Recorder;

/// Added to the seed, to get another random stream.
const STREAM: u64 = 0x7368_6170;
/// Interval between two repetitions of a request, in microseconds.
const REPEAT_MICROS: u64 = 200_000;
/// The planted faults that only a reshape reveals.
const FAULTS: [Fault; 6] = [
    Fault::OpenBeforeSealed,
    Fault::WindowDropsSealed,
    Fault::StartNotAdded,
    Fault::IntentNotMarked,
    Fault::SessionKeptTwice,
    Fault::RetainedNotMoved,
];

#[derive(Clone)]
pub(super) struct Reshapes {
    seed: Seed,
    /// Reshapes that may still be requested.
    left: u64,
    /// The plan that is requested until a node has its shape.
    plan: Option<ReshapePlan>,
    repeat_at: u64,
    /// Reshapes with new partitions that are in the history.
    recorded: usize,
}

impl Reshapes {
    /// Half of the seeds have reshapes. Other planted faults are found faster without.
    pub(super) fn draw(sim: &Sim) -> Self {
        let mut seed = Seed::new(sim.seed ^ STREAM);
        let is_on = sim.fault.map_or(seed.below(2) == 0, |fault| FAULTS.contains(&fault));
        let left = if is_on { 1 + seed.below(2) } else { 0 };
        Self { seed, left, plan: None, repeat_at: 0, recorded: 0 }
    }

    /// A node has got a new shape. The first one to have new partitions tells the checkers.
    pub(super) fn record_new_shape(&mut self, host: &Host, recorder: &mut Recorder) {
        let generations = host.shape().sealed.len();
        if generations <= self.recorded {
            return;
        }
        self.recorded = generations;
        recorder.record(EventKind::Sealed { since: recorder.at() });
        if host.config.settings.share_dispatchers > 1 {
            recorder.order(OrderEvent::DispatchersReshaped);
        }
    }

    /// Called once in each of the `steps` of a storm.
    pub(super) fn inject(&mut self, now: u64, steps: u64, hosts: &[Host], recorder: &mut Recorder) {
        if self.plan.is_none() && self.left > 0 && self.seed.below(steps) < 3 {
            self.left -= 1;
            let plan = self.draw_plan(newest_shape(hosts));
            recorder.record(EventKind::Struck(format!("a reshape is requested: {plan:?}")));
            self.plan = Some(plan);
        }
        if now < self.repeat_at {
            return;
        }
        self.plan.take_if(|plan| plan.from != newest_shape(hosts));
        let Some(plan) = self.plan.clone() else { return };
        self.repeat_at = now + REPEAT_MICROS;
        let host = &hosts[self.seed.below(hosts.len() as u64) as usize];
        if let Some(node) = host.node.as_ref().filter(|_| host.is_serving()) {
            node.ask(Query::Reshape { plan, reply: oneshot::channel().0 });
        }
    }

    fn draw_plan(&mut self, from: ClusterShape) -> ReshapePlan {
        let open = from.partitions - from.sealed.iter().map(|one| one.ends.len() as u32).sum::<u32>();
        let kind = self.seed.below(4);
        let rules = ROUTING_RULES[self.seed.below(ROUTING_RULES.len() as u64) as usize];
        ReshapePlan {
            partitions: (kind > 0).then(|| open + self.seed.below(3) as u32),
            session_groups: from.session_groups
                * if kind < 3 { 2 + u32::from(from.session_groups == 1) } else { 1 },
            routing_rules: rules.iter().map(ToString::to_string).collect(),
            from,
        }
    }
}

/// The newest shape that any node has.
pub(super) fn newest_shape(hosts: &[Host]) -> ClusterShape {
    hosts.iter().map(Host::shape).max_by_key(ClusterShape::groups).expect("there is a node")
}
