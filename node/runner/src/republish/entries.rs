//! The records of one batch on their way to the log.
//!
//! Invariant: a partition gets an entry only when the one before is committed. A later token would settle those of a refused entry.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_node_base::message::PackedRecords;
use holdfast_node_base::routing::{Partition, Routing};
use holdfast_node_channel::Request;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::append::{Append, Writer};
use holdfast_node_channel::query::publish_outcome::PublishOutcome;
use holdfast_node_ingress::{Admitted, AdmittedEntry};
use holdfast_node_integration::failure::Failure;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::run::{PUBLISH_RETRY, Run};

/// Time without a commit after which the status says so.
const SLOW_COMMIT: Duration = Duration::from_secs(5);

/// Entries by partition.
#[derive(Default)]
pub(super) struct Entries {
    partitions: BTreeMap<Partition, Vec<AdmittedEntry>>,
    /// Size of their topics, properties and payloads.
    pub(super) bytes: usize,
}

impl Entries {
    pub(super) fn push(&mut self, route: Routing, record: Admitted<'_>) {
        let entries = self.partitions.entry(route.partition(record.topic)).or_default();
        let next = match entries.last_mut() {
            Some(last) => last.push(route, record),
            None => Some(AdmittedEntry::new(route, record)),
        };
        entries.extend(next);
        self.bytes += record.topic.len() + record.properties.len() + record.payload.len();
    }

    pub(super) fn into_records(self) -> Vec<PackedRecords> {
        self.partitions.into_values().flatten().map(AdmittedEntry::into_records).collect()
    }

    /// Returns when a majority has all records.
    pub(super) async fn store(&self, run: &Run) {
        let partitions = self.partitions.values().map(|entries| async move {
            for entry in entries {
                store_entry(run, entry).await;
            }
        });
        join_all(partitions).await;
        run.clear_waiting();
    }
}

async fn store_entry(run: &Run, entry: &AdmittedEntry) {
    for failures in 1.. {
        let began = run.now();
        let failure = propose(run, entry.clone()).await.err();
        run.assignment.status.request(failure.as_ref().map(|failure| failure.kind), run.now() - began);
        let Some(failure) = failure else { return };
        // Full disks grant their headroom second by second, and publishers wait until this backlog is gone.
        let delay =
            run.assignment.settings.schedule.retry_delay(failures, failures.into()).min(PUBLISH_RETRY);
        run.record_failure(&failure);
        run.set_waiting(&failure, Some(run.now() + delay));
        sleep(delay).await;
    }
}

async fn propose(run: &Run, entry: AdmittedEntry) -> Result<(), Failure> {
    let (reply, mut answer) = oneshot::channel();
    let partition = entry.partition();
    run.context.hub.send_one(Request::Query(Query::Append(Append {
        entry,
        writer: Writer::Republish,
        reply,
    })));
    let outcome = loop {
        if let Ok(outcome) = timeout(SLOW_COMMIT, &mut answer).await {
            break outcome;
        }
        // The hub keeps the proposal until the partition has a leader again.
        let reason = format!("outputs are waiting for a commit in partition {}", partition.get());
        run.set_waiting(&Failure::unavailable(reason), None);
    };
    match outcome {
        Ok(PublishOutcome::Stored) => Ok(()),
        Ok(PublishOutcome::Full) => {
            run.record_no_room();
            Err(Failure::unavailable(
                "a disk is full, or there is no room for a retained output (memory_max, storage.retained_index_bytes)",
            ))
        }
        Ok(PublishOutcome::NotServing) | Err(_) => Err(Failure::unavailable("this node is not serving")),
    }
}
