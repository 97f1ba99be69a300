//! Searches the first unread record of each group. That measures its lag, and releases the log before that record.

use std::sync::Arc;

use futures_util::future::join_all;
use holdfast_node_base::fault::Fault;
use holdfast_node_base::housekeeping;
use holdfast_node_base::metrics::kafka::{GroupLag, set_group_lags};
use holdfast_node_channel::kafka::KafkaRequest;

use super::coordinator::Coordinator;
use crate::reads::{Reads, Selection};
use crate::timers::{OnDrop, unless};

/// Time between two rounds, and that time if an operator asks. Unit: ms.
const SEARCH_INTERVAL: u64 = 10_000;
const SEARCH_PAUSE: u64 = 200;

/// Runs for as long as the coordinator does.
pub(super) async fn follow(coordinator: &Coordinator, reads: &Reads) {
    let timers = &coordinator.context.timers;
    let _end = OnDrop(|| set_group_lags(coordinator.session_group.get(), Vec::new()));
    loop {
        coordinator
            .searches
            .run(async |_| {
                search_all(coordinator, reads).await;
                true
            })
            .await;
        timers.sleep(SEARCH_PAUSE).await;
        let rest = housekeeping::period_ms(SEARCH_INTERVAL - SEARCH_PAUSE);
        unless(coordinator.searches.wanted.notified(), timers.sleep(rest)).await;
    }
}

async fn search_all(coordinator: &Coordinator, reads: &Reads) {
    let Coordinator { context, table, .. } = coordinator;
    table.borrow_mut().clean_up(&context.views.borrow(), context.views_version.get(), context.group_time());
    let names: Vec<_> = table
        .borrow()
        .groups
        .iter()
        .flat_map(|(id, group)| group.offsets.keys().map(|view| (id.clone(), view.clone())))
        .collect();
    for (id, view) in names {
        search(coordinator, reads, &id, view).await;
    }
    coordinator.writes.wanted.notify_one();
    let mut lags = Vec::new();
    for (id, group) in &table.borrow().groups {
        for lag in group.lags(&context.views.borrow(), false, context.group_time()) {
            lags.push(GroupLag {
                group: id.clone(),
                view: lag.view,
                behind: lag.behind,
                age_seconds: lag.age_seconds,
                lost: lag.lost,
            });
        }
    }
    set_group_lags(coordinator.session_group.get(), lags);
}

/// `None`: group or view have ended.
async fn search(
    Coordinator { context, table, .. }: &Coordinator,
    reads: &Reads,
    id: &str,
    name: String,
) -> Option<()> {
    let (view, before) =
        (context.view(&name)?, table.borrow().groups.get(id)?.offsets.get(&name)?.row.clone());
    let selection = &Arc::new(Selection::of(&view, context.group_time()));
    let found =
        context.config.route.all_partitions().zip(&before.partitions).map(async |(partition, position)| {
            let mut page = reads.search(partition, selection, position.needed).await?;
            if Fault::NeededPassesRecord.is_in(context.config.fault) {
                page.next = page.next.max(page.end);
            }
            let bytes = if page.next < page.end {
                context.ask_hub(|reply| KafkaRequest::Measure(partition, page.next, reply)).await?
            } else {
                0
            };
            Some((partition.index(), position.needed, (page, bytes)))
        });
    let found = join_all(found).await;
    let mut table = table.borrow_mut();
    let group = table.groups.get_mut(id)?;
    let offsets = group.offsets.get_mut(&name).filter(|offsets| offsets.row.view_created == view.created)?;
    let unchanged = offsets.row.clone();
    for (partition, from, found) in found.into_iter().flatten() {
        offsets.searched(partition, from, found, context.group_time());
    }
    offsets.share_limit(view.backlog_bytes);
    group.changed.extend((offsets.row != unchanged).then_some(Some(name)));
    Some(())
}
