//! Commits of members, and resets by operators. A first or lower offset counts only after the leader of its partition holds the log.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use holdfast_node_base::fault::Fault;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::kafka::KafkaRequest;

use super::call::{Caller, Commits, ViewCommits};
use super::coordinator::Coordinator;
use super::offsets::Offsets;
use super::table::Group;
use crate::context::Context;
use crate::wire::{CommittedOffset, ErrorCode, MemberId};

/// Changes the coordinator's copy. The caller waits for the write.
pub(super) async fn commit(
    coordinator: &Coordinator,
    id: &str,
    caller: &Caller,
    from: &MemberId,
    commits: Commits,
) -> Result<(), ErrorCode> {
    let context = &coordinator.context;
    // The first offsets of the logs that are held. The group may change during that wait, so all is checked again.
    let mut starts = BTreeMap::new();
    let mut held = BTreeMap::new();
    loop {
        let missing = {
            let mut table = coordinator.table.borrow_mut();
            let group = table.owned(id, caller)?;
            match group.members.check_commit(from, context.timers.now()) {
                Err(ErrorCode::IllegalGeneration)
                    if Fault::CommitOfOldGeneration.is_in(context.config.fault) => {}
                checked => checked?,
            }
            let missing = offsets_to_hold(context, group, &commits)?;
            if missing
                .iter()
                .all(|(partition, offset)| held.get(partition).is_some_and(|held| held <= offset))
            {
                apply(context, group, caller, commits, &starts);
                return Ok(());
            }
            missing
        };
        let holds = missing.iter().map(|(partition, offset)| {
            context.ask_hub(|reply| KafkaRequest::Bounds(*partition, Some(*offset), reply))
        });
        for (partition, bounds) in missing.keys().zip(join_all(holds).await) {
            starts.insert(*partition, bounds.ok_or(ErrorCode::CoordinatorNotAvailable)?.start);
        }
        held = missing;
    }
}

/// The offsets from which the group needs more of the logs after these commits than before.
fn offsets_to_hold(
    context: &Context,
    group: &Group,
    commits: &Commits,
) -> Result<BTreeMap<Partition, u64>, ErrorCode> {
    let mut lowest = BTreeMap::new();
    for (view, commits) in commits {
        let known = group.offsets.get(view).filter(|offsets| offsets.row.view_created >= commits.created);
        if known.is_some_and(|offsets| offsets.row.view_created > commits.created) {
            return Err(ErrorCode::UnknownTopicOrPartition);
        }
        for partition in context.config.route.all_partitions() {
            let commit = commits.partitions.get(&partition.get());
            let needs_more = known.is_none_or(|offsets| {
                commit.is_some_and(|commit| offsets.goes_back(partition.index(), commit.offset))
            });
            if needs_more {
                // Without an offset the group reads from the start.
                let offset = commit.and_then(|commit| commit.offset).unwrap_or(0);
                let held = lowest.entry(partition).or_insert(offset);
                *held = offset.min(*held);
            }
        }
    }
    Ok(lowest)
}

fn apply(
    context: &Context,
    group: &mut Group,
    caller: &Caller,
    commits: Commits,
    starts: &BTreeMap<Partition, u64>,
) {
    let (topology, now) = (context.topology.borrow(), context.group_time());
    let start = |partition: Partition| {
        starts
            .get(&partition)
            .copied()
            .or_else(|| Some(topology.groups.get(&partition.group())?.start))
            .unwrap_or(0)
    };
    for (view, ViewCommits { created, partitions }) in commits {
        let known = group.offsets.remove(&view).filter(|offsets| offsets.row.view_created == created);
        let mut offsets =
            known.unwrap_or_else(|| Offsets::new(created, context.config.route.all_partitions().map(start)));
        for (number, commit) in partitions {
            offsets.commit(number.into(), commit, start(Partition::new(number)), now);
        }
        if caller.subject.is_some() {
            group.set_owner(caller);
        } else {
            (offsets.row.lost, offsets.row.lost_at) = (0, None);
        }
        group.offsets.insert(view.clone(), offsets);
        group.changed.insert(Some(view));
    }
}

/// Commits `offsets`, or else the ends of the partitions, in some views of a group without members.
pub(super) async fn reset(
    coordinator: &Coordinator,
    id: &str,
    views: Vec<String>,
    offsets: Option<Vec<u64>>,
) -> Result<(), ErrorCode> {
    let context = &coordinator.context;
    let offsets = match offsets {
        None => join_all(
            context
                .config
                .route
                .all_partitions()
                .map(async |partition| Some(context.bounds(partition).await?.end)),
        )
        .await
        .into_iter()
        .collect(),
        given => given,
    };
    let offsets = offsets.ok_or(ErrorCode::CoordinatorNotAvailable)?;
    let partitions = || {
        (0..)
            .zip(
                offsets
                    .iter()
                    .map(|offset| CommittedOffset { offset: Some(*offset), metadata: String::new() }),
            )
            .collect()
    };
    let commits: Commits = views
        .into_iter()
        .filter_map(|name| {
            context
                .view(&name)
                .map(|view| (name, ViewCommits { created: view.created, partitions: partitions() }))
        })
        .collect();
    if commits.is_empty() {
        return Err(ErrorCode::UnknownTopicOrPartition);
    }
    commit(
        coordinator,
        id,
        &Caller::default(),
        &MemberId { generation: -1, id: String::new(), instance: None },
        commits,
    )
    .await
}
