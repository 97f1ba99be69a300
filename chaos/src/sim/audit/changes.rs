//! The operator's changes of a whole cluster, after which its logs have other offsets.

use std::sync::Arc;

use holdfast_log::{Continuation, NodeId, Recovery, Store};
use holdfast_node_base::routing::META;
use holdfast_node_channel::query::Query;
use holdfast_node_state::meta::reshape::ReshapePlan;
use tokio::sync::oneshot;

use super::super::host::Presence;
use super::super::node_config::ROUTING_RULES;
use super::super::reshapes::newest_shape;
use super::super::world::World;
use super::site::SimSite;

/// Offsets and numbers that a restore skips.
const GAP: u64 = 1 << 32;
/// Interval between two repetitions of a request, in microseconds.
const REPEAT_MICROS: u64 = 200_000;

/// Adds a partition, and waits until all nodes serve with it.
///
/// # Errors
/// Description of the error if they do not. The caller reports it.
pub(super) fn reshape(site: &mut SimSite<'_>) -> Result<(), String> {
    let from = newest_shape(&site.world.hosts);
    let sealed: u32 = from.sealed.iter().map(|generation| generation.ends.len() as u32).sum();
    let rules = ROUTING_RULES[site.seed.below(ROUTING_RULES.len() as u64) as usize];
    let plan = ReshapePlan {
        partitions: Some(from.partitions - sealed + 1),
        session_groups: from.session_groups,
        routing_rules: rules.iter().map(ToString::to_string).collect(),
        from,
    };
    let mut repeat_at = 0;
    site.wait("a reshape", |world| {
        let mut members = world.hosts.iter().filter(|host| host.presence == Presence::Member);
        if world.now() >= repeat_at && newest_shape(&world.hosts) == plan.from {
            repeat_at = world.now() + REPEAT_MICROS;
            let serving =
                world.hosts.iter().filter(|host| host.is_serving()).find_map(|host| host.node.as_ref());
            if let Some(node) = serving {
                node.ask(Query::Reshape { plan: plan.clone(), reply: oneshot::channel().0 });
            }
        }
        members.all(|host| host.is_serving() && host.shape() != plan.from).then_some(())
    })
}

/// Stops the only node, and changes its disk as a backup and its first start do: the cluster gets another id, and all groups but
/// the meta group continue behind a gap.
///
/// # Errors
/// Description of the error if the disk cannot be read. The caller reports it.
pub(super) fn restore(world: &mut World) -> Result<(), String> {
    world.stop();
    let host = &mut world.hosts[0];
    let identity = &mut host.config.identity;
    let cluster_id = format!("00000000-0000-4000-9000-{:012}", identity.former_cluster_ids.len());
    identity.former_cluster_ids.push(std::mem::replace(&mut identity.cluster_id, cluster_id));
    let store = Arc::clone(&host.environment.disk) as Arc<dyn Store>;
    let failed = |error| format!("the restore has failed: {error}");
    let mut recovery = Recovery::plan(store, NodeId::new(identity.node_id)).map_err(failed)?;
    for report in recovery.reports().to_vec() {
        let gap = (report.group != META).then_some(GAP);
        recovery.keep(report.group, Continuation { gap, ..Continuation::default() });
    }
    recovery.forget_peers();
    recovery.accept_data_loss().map(drop).map_err(failed)
}
