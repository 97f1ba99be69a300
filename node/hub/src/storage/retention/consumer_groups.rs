//! The floors of Kafka consumer groups, each within the limits of its view.

use std::collections::BTreeMap;

use holdfast_node_channel::kept_history::{Keeper, KeeperKind};
use holdfast_node_channel::view::Views;
use holdfast_node_state::session::consumer_groups::ConsumerGroups;

use crate::integrations::LimitedFloor;

/// The lowest floor of each partition, view and limit. `now` is group time, ms.
pub(super) fn limited_floors(stored: &ConsumerGroups, views: &Views, now: u64) -> Vec<LimitedFloor> {
    let mut lowest = BTreeMap::new();
    let read_views =
        stored.groups.iter().flat_map(|(id, group)| group.offsets.iter().map(move |view| (id, view)));
    for (id, (name, offsets)) in read_views {
        // An unknown view may not have reached this node yet. If it is removed, the coordinator removes its offsets.
        let view = views.get(name).filter(|view| view.created == offsets.view_created);
        let (older_than, bytes_max) =
            view.map_or((0, u64::MAX), |view| (now.saturating_sub(view.backlog_ms), view.backlog_bytes));
        for (partition, position) in (0..).zip(&offsets.partitions) {
            let floor = lowest
                .entry((partition, offsets.view_created, older_than, position.bytes_max.unwrap_or(bytes_max)))
                .or_insert((position.needed, id));
            *floor = (position.needed, id).min(*floor);
        }
    }
    let floors = lowest.into_iter().map(|((partition, view, older_than, bytes_max), (floor, id))| {
        let keeper = Keeper::named(KeeperKind::ConsumerGroup, id);
        LimitedFloor {
            partition,
            floor,
            older_than,
            bytes_max,
            view: Some(view),
            keeper,
            is_forgotten: false,
        }
    });
    floors.collect()
}
