//! Polls the state of the partitions from every node. Each node has a thread, because a frozen one does not answer.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use holdfast_chaos_checkers::history::{Event, EventKind, View};
use holdfast_chaos_load::process;

use super::context::StormContext;
use crate::cluster;
use crate::workload::recorder::Signals;

/// Time between two requests.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Views and peak memory of one node.
#[derive(Default)]
pub(super) struct NodeObservation {
    pub(super) events: Vec<Event>,
    /// Last error of a node that has an HTTP address and never returned a valid view.
    pub(super) view_error: Option<String>,
    pub(super) rss_bytes_max: u64,
}

/// Polls a node until the storm is over.
pub(super) fn watch(context: &StormContext<'_>, index: usize) -> NodeObservation {
    let mut observed = NodeObservation::default();
    let mut last: HashMap<u16, View> = HashMap::new();
    let node = context.node(index);
    // A node restarts itself when a reshape gives it more groups, and only its view shows that.
    let mut group_count = None;
    let mut own_restarts = 0;
    while !Signals::on(&context.signals.stop) {
        let (start, asked, began) = (node.starts(), context.now(), Instant::now());
        // The first offset of an incomplete replica decreases when older entries arrive.
        let joining = node.is_joining();
        let view = node.view();
        // `replace` may kill a node between its join and its first poll.
        let was_killed = node.binary().is_some() && node.pid().is_none();
        let must_answer = node.api().is_some() && start > 0 && !joining && !was_killed;
        if let (Err(error), true, true) = (&view, last.is_empty(), must_answer) {
            observed.view_error = Some(error.to_string());
        }
        if let Ok(view) = view {
            observed.view_error = None;
            let at = context.now();
            if !joining {
                context.note_partitions(view.partitions.len());
            }
            let count = view.partitions.len() + view.session_groups.len();
            own_restarts += u32::from(group_count.replace(count).is_some_and(|before| before != count));
            // The view is dropped if the node was restarted meanwhile.
            for partition in view.partitions.iter().filter(|_| !joining && node.starts() == start) {
                let view = seen(context, index as u16, start + own_restarts, (asked, partition));
                let before = last.insert(view.partition, view);
                if before.is_none_or(|before| View { asked, ..before } != view) {
                    observed.events.push(Event { at, kind: EventKind::View(view) });
                }
            }
        }
        if let Some(usage) = node.pid().and_then(|pid| process::usage(&[pid]).ok()) {
            observed.rss_bytes_max = observed.rss_bytes_max.max(usage.rss_bytes);
        }
        std::thread::sleep(POLL_INTERVAL.saturating_sub(began.elapsed()));
    }
    observed
}

fn seen(
    context: &StormContext<'_>,
    node: u16,
    start: u32,
    (asked, partition): (Duration, &cluster::Partition),
) -> View {
    let index = |id| context.cluster.index_of(id).map(|index| index as u16);
    let mine = partition.replicas.iter().find(|replica| index(replica.node) == Some(node));
    View {
        node,
        start,
        partition: partition.id,
        asked,
        term: partition.term,
        leader: partition.leader.and_then(index),
        first: partition.first_offset,
        next: partition.next_offset,
        committed: partition.committed,
        committed_term: partition.committed_term.unwrap_or(partition.term),
        last: mine.and_then(|replica| replica.r#match).unwrap_or(u64::MAX),
    }
}
