//! The records of one batch on their way to the log.
//!
//! Invariant: a partition gets an entry only when the one before is committed. A later token would settle those of a refused entry.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_node_base::message::{PackedRecords, Record};
use holdfast_node_base::routing::{Partition, Routing};
use holdfast_node_channel::Request;
use holdfast_node_channel::query::Query;
use holdfast_node_channel::query::integration::IntegrationQuery;
use holdfast_node_channel::query::publish_outcome::PublishOutcome;
use holdfast_node_integration::failure::Failure;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::run::{PUBLISH_RETRY, Run};

/// Time without a commit after which the status says so.
const SLOW_COMMIT: Duration = Duration::from_secs(5);

/// Entries by partition.
#[derive(Default)]
pub(super) struct Entries {
    partitions: BTreeMap<Partition, Vec<PackedRecords>>,
    /// Size of their topics, properties and payloads.
    pub(super) bytes: usize,
}

impl Entries {
    pub(super) fn push(&mut self, route: Routing, record: Record<'_>) {
        let record = Record { slot: route.topic_slot(record.topic), ..record };
        let partition = route.partition_of_slot(record.slot);
        let entries =
            self.partitions.entry(partition).or_insert_with(|| vec![PackedRecords::with_capacity(0)]);
        let last = entries.last_mut().expect("a partition begins with an entry");
        let next = last.push(record.entry_flags(), |out| record.encode(out));
        entries.extend(next);
        self.bytes += record.topic.len() + record.properties.len() + record.payload.len();
    }

    pub(super) fn into_records(self) -> Vec<PackedRecords> {
        self.partitions.into_values().flatten().collect()
    }

    /// Returns when a majority has all records.
    pub(super) async fn store(&self, run: &Run) {
        let partitions = self.partitions.iter().map(|(partition, entries)| async move {
            for records in entries {
                store_entry(run, *partition, records).await;
            }
        });
        join_all(partitions).await;
        run.clear_waiting();
    }
}

async fn store_entry(run: &Run, partition: Partition, records: &PackedRecords) {
    for failures in 1.. {
        let began = run.now();
        let failure = propose(run, partition, records.clone()).await.err();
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

async fn propose(run: &Run, partition: Partition, records: PackedRecords) -> Result<(), Failure> {
    let (reply, mut answer) = oneshot::channel();
    let query = IntegrationQuery::PublishBatch { partition, records, reply };
    run.context.hub.send_one(Request::Query(Query::Integration(query)));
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
