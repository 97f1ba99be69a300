//! The state of the groups of a directory that no node has written: a converted or an imported one.

use std::collections::BTreeMap;

use holdfast_cluster::{ClusterRecord, Identity};
use holdfast_node_base::clock::{Clock, SystemClock};
use holdfast_node_base::routing::Routing;
use holdfast_node_state::access::OperationTime;
use holdfast_node_state::changes::Changes;
use holdfast_node_state::meta::{ClusterKey, Founding, Meta, MetaKind};

/// The state of a group, by key.
pub(crate) type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// The meta group of a cluster that this node has just founded, after these operations.
pub(crate) fn meta_rows(record: &ClusterRecord, replicas: u32, key: ClusterKey, more: &[MetaKind]) -> Rows {
    let Identity { partitions, session_groups, .. } = record.identity;
    let founding = Founding {
        cluster_id: record.identity.cluster_id.clone(),
        partitions: partitions.into(),
        session_groups: session_groups.into(),
        replicas: if record.replicas > 0 { record.replicas.into() } else { replicas },
        founders: vec![record.own_member()],
        key: Some(key),
        routing_rules: Vec::new(),
        slot_table: Routing::new(partitions, session_groups).slot_table(),
        sealed: Vec::new(),
    };
    let (mut rows, mut meta) = (Rows::new(), Meta::default());
    for (version, op) in (0..).zip([&MetaKind::Found(founding)].into_iter().chain(more)) {
        change_rows(&mut rows, |changes| {
            meta.apply(OperationTime { version, stamp: SystemClock::new().wall() }, op, changes)
        });
    }
    rows
}

/// Lets a state machine change `rows`.
pub(crate) fn change_rows<T>(rows: &mut Rows, apply: impl FnOnce(&mut Changes) -> T) {
    let mut changes = Changes::default();
    apply(&mut changes);
    for (key, value) in changes.rows {
        match value {
            Some(value) => rows.insert(key, value),
            None => rows.remove(&key),
        };
    }
}
