//! Selects the records of an entry for the nodes that are fed. Each record is matched once.

use holdfast_log::{Entry, NodeId};
use holdfast_node_base::message::{Awaits, EntryFlags, records};
use holdfast_node_base::routing::Partition;

use crate::interest::RemoteInterest;
use crate::run::Run;

/// Runs of one node for which the memory is kept between entries.
const KEPT_RUNS_MAX: usize = 1_024;

/// The records of the present entry that each node wants.
#[derive(Debug, Default)]
pub(crate) struct Selection {
    /// The nodes, sorted. The list at the same index has their runs.
    fed: Vec<NodeId>,
    runs: Vec<Vec<Run>>,
}

impl Selection {
    /// Selects the records of an entry for the `fed` nodes, which are sorted.
    pub(crate) fn select(
        &mut self,
        partition: Partition,
        entry: &Entry,
        interest: &mut RemoteInterest,
        fed: impl Iterator<Item = NodeId>,
    ) {
        for runs in self.runs.iter_mut().take(self.fed.len()).filter(|runs| !runs.is_empty()) {
            runs.clear();
            runs.shrink_to(KEPT_RUNS_MAX);
        }
        self.fed.clear();
        self.fed.extend(fed);
        if self.runs.len() < self.fed.len() {
            self.runs.resize_with(self.fed.len(), Vec::new);
        }
        let mut walk = records(&entry.payload);
        let records_end = size_of::<EntryFlags>() + walk.rest().len();
        for number in 0.. {
            let start = records_end - walk.rest().len();
            let Some(record) = walk.next() else { return };
            let run = Run {
                numbers: number..number + 1,
                bytes: start..records_end - walk.rest().len(),
                needs_dependencies: record.order.awaits() != Awaits::Nothing,
            };
            for node in interest.interested_nodes(partition, record.topic) {
                if let Ok(at) = self.fed.binary_search(node) {
                    append(&mut self.runs[at], &run);
                }
            }
        }
    }

    /// The runs of each fed node, in the order of the nodes.
    pub(crate) fn runs(&self) -> &[Vec<Run>] {
        &self.runs[..self.fed.len()]
    }
}

/// Adds a run, as a part of the last one if it follows that.
fn append(runs: &mut Vec<Run>, next: &Run) {
    match runs.last_mut() {
        Some(last) if last.numbers.end == next.numbers.start => {
            last.numbers.end = next.numbers.end;
            last.bytes.end = next.bytes.end;
            last.needs_dependencies |= next.needs_dependencies;
        }
        _ => runs.push(next.clone()),
    }
}
