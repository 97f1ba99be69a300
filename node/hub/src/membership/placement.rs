//! Input of the planner, from the meta group and the statuses of the nodes. Every node counts the moves that remain.
//! Only the leader of the meta group proposes rows, zones, and the replacement of dead nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_cluster::placement::{
    GroupFacts, MemberState, MissingNodes, MoveLimits, MoveTotals, NodeFacts, NodeLiveness, PlacementRow,
    plan, remaining_moves,
};
use holdfast_log::{GroupId, NodeId, ReplicaId};
use holdfast_node_base::routing::{META, Partition};
use holdfast_node_state::meta::{NodeChange, PlacementOp};
use holdfast_node_time::Now;

use super::cluster_leases::ClusterLeases;
use crate::groups::table::Groups;
use crate::peers::link::Peers;
use crate::peers::peer_message::NodeFigures;

/// Interval between two counts of the moves.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);
/// Bytes that a session is assumed to take.
const SESSION_BYTES: u64 = 1_024;

/// Settings of a node for the placement.
#[derive(Clone, Debug)]
pub struct PlacementSettings {
    /// Zone of this node, `cluster.zone`.
    pub zone: Option<String>,
    /// Time after which the replicas of a dead node are rebuilt on others, `cluster.replace_after`.
    pub replace_after: Duration,
    /// Bytes per second that a node sends to new replicas, `cluster.move_rate`.
    pub bytes_per_second: u64,
}

/// The parts of the hub that the planner reads.
pub(crate) struct PlacementView<'a> {
    pub(crate) groups: &'a Groups,
    pub(crate) peers: &'a Peers,
    pub(crate) leases: &'a ClusterLeases,
    /// Figures of this node.
    pub(crate) own_figures: NodeFigures,
    /// Whether the disk of this node is full.
    pub(crate) is_full: bool,
    /// Requested replicas of each group.
    pub(crate) replicas: usize,
    pub(crate) now: Now,
}

/// State of the placement between two looks.
#[derive(Debug)]
pub(crate) struct PlacementPlanner {
    pub(crate) settings: PlacementSettings,
    missing: MissingNodes,
    moves: MoveTotals,
    count_at: Duration,
}

impl PlacementPlanner {
    pub(crate) fn new(settings: PlacementSettings) -> Self {
        let (missing, moves) = Default::default();
        Self { settings, missing, moves, count_at: Duration::ZERO }
    }

    /// The moves that remain, as of the last count.
    pub(crate) fn moves(&self) -> MoveTotals {
        self.moves
    }

    /// Whether too many nodes are missing for an automatic replacement.
    pub(crate) fn is_replacement_blocked(&self) -> bool {
        self.missing.is_replacement_blocked()
    }

    /// Notes which nodes are dead, and counts the moves if that is due.
    pub(crate) fn observe(&mut self, view: &PlacementView<'_>) {
        let (meta, now) = (view.groups.meta(), view.now.monotonic);
        let full = meta
            .nodes()
            .filter(|(node, row)| row.member_state() == MemberState::Full && !meta.is_replaced(*node));
        let liveness = |(node, _)| NodeLiveness {
            node: NodeId::new(node),
            zone: meta.placement().zone(node),
            is_missing: !view.leases.is_alive(node),
        };
        self.missing.observe(&full.map(liveness).collect::<Vec<_>>(), now);
        if now >= self.count_at {
            self.count_at = now + COUNT_INTERVAL;
            self.moves = remaining_moves(&view.nodes(), &view.placed_groups(), view.replicas);
        }
    }

    /// The operation that the leader of the meta group proposes now. Changes of nodes come first, because rows depend on
    /// them. `first_targets` returns the nodes of a group that has no row yet.
    pub(crate) fn next_operation(
        &self,
        view: &PlacementView<'_>,
        first_targets: impl Fn(GroupId) -> Vec<NodeId>,
    ) -> Option<PlacementOp> {
        let table = view.groups.meta().placement();
        let nodes = self.node_changes(view);
        if !nodes.is_empty() {
            return Some(PlacementOp { nodes, ..PlacementOp::default() });
        }
        let unplaced =
            view.groups.route.all_groups().filter(|group| *group != META && table.row(*group).is_none());
        let mut rows: Vec<_> =
            unplaced.map(|group| PlacementRow::first(group, &first_targets(group))).collect();
        if rows.is_empty() {
            let limits = if table.is_paused() { MoveLimits::Paused } else { MoveLimits::Usual };
            rows = plan(&view.nodes(), &view.placed_groups(), view.replicas, limits);
        }
        (!rows.is_empty()).then(|| PlacementOp { rows, ..PlacementOp::default() })
    }

    /// Zones that differ from those in the meta group, and dead nodes that are due for replacement.
    fn node_changes(&self, view: &PlacementView<'_>) -> Vec<NodeChange> {
        let (meta, table) = (view.groups.meta(), view.groups.meta().placement());
        let change = |(node, row): (u64, &holdfast_node_state::meta::Node)| {
            let zone = view
                .figures(node)
                .map(|figures| figures.zone.as_deref())
                .filter(|zone| *zone != table.zone(node));
            let is_due =
                self.missing.is_due(NodeId::new(node), view.now.monotonic, self.settings.replace_after)
                    && table.maintenance_until(node, view.now.group).is_none();
            (zone.is_some() || is_due).then(|| NodeChange {
                node,
                zone: zone.map(|zone| zone.unwrap_or_default().to_owned()),
                maintenance: None,
                replaced_boot: is_due.then_some(row.boot),
            })
        };
        meta.nodes().filter_map(change).collect()
    }
}

impl PlacementView<'_> {
    /// The figures of a node, unless it is silent.
    fn figures(&self, node: u64) -> Option<&NodeFigures> {
        if node == self.groups.node.get() {
            Some(&self.own_figures)
        } else {
            self.peers.node_figures(NodeId::new(node))
        }
    }

    fn nodes(&self) -> BTreeMap<NodeId, NodeFacts> {
        let meta = self.groups.meta();
        let members = meta.nodes().filter(|(_, row)| row.member_state() != MemberState::Removed);
        let facts = |(number, row): (u64, &holdfast_node_state::meta::Node)| {
            let (node, figures) = (NodeId::new(number), self.figures(number));
            let is_draining = row.member_state() == MemberState::Draining;
            let facts = NodeFacts {
                zone: meta.placement().zone(number).map(str::to_owned),
                is_leaving: is_draining || meta.is_replaced(number),
                // A drained node has no lease.
                is_available: (self.leases.is_alive(number) || is_draining && figures.is_some())
                    && meta.placement().maintenance_until(number, self.now.group).is_none(),
                is_full: if node == self.groups.node { self.is_full } else { self.peers.is_full(node) },
                stored_bytes: figures.map_or(0, |figures| figures.stored_bytes),
                low_bytes: figures.and_then(|figures| figures.low_bytes).unwrap_or(0),
            };
            (node, facts)
        };
        members.map(facts).collect()
    }

    /// The groups that have a row. Their members are those that leaders have reported: a replica here may lag.
    fn placed_groups(&self) -> Vec<GroupFacts> {
        let groups = self.groups;
        let facts = |group: GroupId| {
            let (row, report) = (groups.meta().placement().row(group)?.clone(), groups.reports.get(group));
            let bytes = report.map_or(0, |report| match Partition::of_group(group) {
                Some(_) => report.log_bytes,
                None => (report.stored.connected + report.stored.disconnected) * SESSION_BYTES,
            });
            Some(GroupFacts {
                row,
                is_partition: Partition::of_group(group).is_some(),
                bytes,
                members: report.into_iter().flat_map(|report| report.members()).collect(),
                highest: ReplicaId::new(report.and_then(|report| report.highest_replica).unwrap_or(0)),
                has_leader: groups.leaders.leader(group).is_some(),
            })
        };
        groups.route.all_groups().filter_map(facts).collect()
    }
}
