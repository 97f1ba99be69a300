//! The bounds of the logs as their leaders know them, and holds: a position is lowered only after the leader of its
//! partition has confirmed that it keeps the log from there.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use holdfast_log::Stamp;
use holdfast_node_base::logged_message::HistoryPosition;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::kept_history::{Keeper, KeeperKind};
use holdfast_node_state::session::op::Subscribe;
use holdfast_node_state::session::record::{Position, position};

use crate::Hub;
use crate::peers::leader_queries::{LeaderQuery, QueryOrigin, ask_all};
use crate::proposals::on_commit::NewReplays;

/// Time that the leaders have to answer.
const ANSWER_MAX: Duration = Duration::from_secs(3);

/// Asks a partition for the bounds of its log.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct ReadBounds {
    /// The leader holds the log from this offset.
    #[prost(uint64, optional, tag = "1")]
    pub(crate) hold_offset: Option<u64>,
    /// The leader holds the log from this group time, ms.
    #[prost(uint64, optional, tag = "2")]
    pub(crate) hold_time: Option<u64>,
    /// For whom it holds the log.
    #[prost(message, required, tag = "3")]
    pub(crate) keeper: Keeper,
}

impl ReadBounds {
    /// The query that holds the log from an offset, if there is one.
    pub(crate) fn holding(hold_offset: Option<u64>) -> Self {
        Self { hold_offset, hold_time: None, keeper: Keeper::of(KeeperKind::Hold) }
    }
}

/// Answer to [`ReadBounds`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct LogBounds {
    /// First offset that is neither removed nor about to be.
    #[prost(uint64, tag = "1")]
    pub(crate) first: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) next: u64,
    /// The last record that a consumer group has lost, by the version at which its view was created.
    #[prost(btree_map = "uint64, uint64", tag = "3")]
    pub(crate) view_removals: BTreeMap<u64, u64>,
}

impl LeaderQuery for ReadBounds {
    const KIND: u32 = 91;
    type Answer = LogBounds;

    fn answer(self, QueryOrigin { group, .. }: QueryOrigin, hub: &mut Hub) -> LogBounds {
        let (groups, retention) = (&hub.groups, &mut hub.maintenance.retention);
        let (Some(partition), Some(first), Some((_, next))) =
            (Partition::of_group(group), groups.reader.log_start(group), groups.reader.bounds(group))
        else {
            return LogBounds::default();
        };
        let offset_at =
            |time| groups.engine.log_start_for(group, Stamp::new(time), u64::MAX).unwrap_or(first).get();
        if let Some(offset) = self.hold_offset.or(self.hold_time.map(offset_at)) {
            retention.hold(partition, offset, &self.keeper);
        }
        LogBounds {
            first: first.get().max(retention.proposed_start(partition, groups)),
            next: next.get(),
            view_removals: groups.machines.partitions[partition.index()].view_removals.last_offsets.clone(),
        }
    }
}

/// Holds the logs from the positions of `hold`. `then` gets the offsets that each partition has; it is dropped if a leader
/// is missing.
pub(crate) fn read(
    hub: &mut Hub,
    hold: &[Position],
    then: impl FnOnce(&mut Hub, Vec<Range<u64>>) + Send + 'static,
) {
    let query = |partition: Partition| {
        (partition.group(), ReadBounds::holding(position(hold, partition.get().into())))
    };
    let queries = hub.groups.route.all_partitions().map(query).collect();
    ask_all::<ReadBounds>(hub, queries, ANSWER_MAX, |hub, answers| {
        if let Some(answers) = answers {
            then(hub, answers.iter().map(|bounds| bounds.first..bounds.next).collect());
        }
    });
}

pub(crate) fn replays_of(op: &Subscribe) -> NewReplays {
    let of_log = op.owed.iter().filter(|replay| !replay.log.is_empty());
    let starts = of_log
        .filter_map(|replay| Some((replay.filter.clone(), replay.log.parse::<HistoryPosition>().ok()?.time)));
    NewReplays { keeper: Keeper::named(KeeperKind::Replay, &op.client_id), starts: starts.collect() }
}

/// Holds the logs for committed replays. `then` also runs if a leader is missing: its successor asks for new floors.
pub(crate) fn hold_replays(
    hub: &mut Hub,
    replays: &NewReplays,
    then: impl FnOnce(&mut Hub) + Send + 'static,
) {
    let route = &hub.groups.route;
    let query = |partition: Partition| {
        let covering =
            replays.starts.iter().filter(|(filter, _)| route.stored_cover(filter).contains(partition));
        let hold_time = Some(covering.map(|(_, time)| *time).min()?);
        Some((partition.group(), ReadBounds { hold_offset: None, hold_time, keeper: replays.keeper.clone() }))
    };
    let queries = route.all_partitions().filter_map(query).collect();
    ask_all::<ReadBounds>(hub, queries, ANSWER_MAX, |hub, _| then(hub));
}
