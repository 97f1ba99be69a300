//! The hosts of the members, as far as one data directory knows them.

use std::collections::BTreeMap;

use holdfast_cluster::ClusterRecord;
use holdfast_cluster::placement::MemberState;
use holdfast_log::{Kind, Recovery};
use holdfast_node_api::node_names::NodeNames;
use holdfast_node_base::routing::META;
use holdfast_node_state::meta::{Meta, MetaKind, MetaOp};
use prost::Message as _;

/// The record has the addresses of the founding, and the meta group what has changed since.
pub(super) fn member_names(record: &ClusterRecord, recovery: &Recovery) -> NodeNames {
    let mut flushed = Meta::default();
    let mut later = Vec::new();
    // The report names a group that cannot be read.
    let _ = recovery.replay(
        META,
        &mut |key, value| {
            let _is_intact = flushed.load(key, value);
        },
        &mut |entry| match MetaOp::decode(&*entry.payload).ok().and_then(|op| op.kind) {
            _ if entry.kind != Kind::Command => {}
            Some(MetaKind::Boot(boot)) => later.push((boot.node, Some(boot.address))),
            Some(MetaKind::Remove(removal)) => later.push((removal.node, None)),
            _ => {}
        },
    );
    let founded = record.members.iter().map(|member| (member.node, Some(member.address.clone())));
    let stored = flushed
        .nodes()
        .map(|(node, row)| (node, (row.member_state() != MemberState::Removed).then(|| row.address.clone())));
    let newest: BTreeMap<u64, Option<String>> = founded.chain(stored).chain(later).collect();
    newest.into_iter().filter_map(|(node, address)| Some((node, address?))).collect()
}
