//! Gets the records of retained messages that a scan has found. The log reader reads those on disk, so the hub does not wait.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_node_base::fault::Fault;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::{FetchEvent, IndexHit, Mailbox, RecordLocation, RetainedHit};
use holdfast_node_state::partition::{Match, RetainedRow};

use crate::Hub;
use crate::groups::table::Groups;
use crate::peers::leader_queries::QueryKind;

type Continuation = Box<dyn FnOnce(&mut Hub, Option<Vec<RetainedHit>>) + Send>;

/// A query to a leader whose answer has retained messages.
pub(crate) trait RetainedQuery: QueryKind {
    /// Scans the index of this node. Also returns the position at which the scan continues.
    fn scan(
        &self,
        partition: Partition,
        groups: &Groups,
        now: u64,
        led_partitions: usize,
    ) -> (Vec<IndexHit>, Option<String>);

    fn reply(hits: Vec<RetainedHit>, next: Option<String>) -> Self::Reply;
}

/// Reads that the log reader has not answered.
#[derive(Default)]
pub(crate) struct RetainedReads {
    reader: Option<Arc<Mailbox<FetchEvent>>>,
    /// Reads from before the start of the reader.
    unsent: Vec<FetchEvent>,
    open: BTreeMap<u64, Continuation>,
    last: u64,
}

impl RetainedReads {
    /// What has waited for an answer of the log reader.
    pub(super) fn finish(&mut self, number: u64) -> Option<Continuation> {
        self.open.remove(&number)
    }

    pub(super) fn reader_started(&mut self, reader: Arc<Mailbox<FetchEvent>>) {
        self.reader.insert(reader).send(&mut self.unsent);
    }
}

/// The message that the topic of a match has or had at `offset`.
pub(crate) fn locate(partition: Partition, found: &Match<'_>, offset: u64, fault: Option<Fault>) -> IndexHit {
    let (is_current, is_checked) =
        (found.retained.offset == offset, !Fault::RetainedRowUnchecked.is_in(fault));
    let cached = found.retained.cached().filter(|_| is_current);
    let location = match cached {
        Some(_) => RecordLocation::Cache,
        None if is_current || !is_checked => {
            RecordLocation::Row { key: RetainedRow::key(found.topic), is_checked }
        }
        None => RecordLocation::Log,
    };
    let record = cached.map(Bytes::copy_from_slice).unwrap_or_default();
    IndexHit { hit: RetainedHit { partition, offset, stamp: found.retained.stamp, record }, location }
}

/// `then` runs at once if all records are cached. It gets `None` if the scan has to be repeated.
pub(crate) fn read(
    hub: &mut Hub,
    found: Vec<IndexHit>,
    then: impl FnOnce(&mut Hub, Option<Vec<RetainedHit>>) + Send + 'static,
) {
    if found.iter().all(|found| found.location == RecordLocation::Cache) {
        return then(hub, Some(found.into_iter().map(|found| found.hit).collect()));
    }
    let reads = &mut hub.retained_reads;
    reads.last += 1;
    reads.open.insert(reads.last, Box::new(then));
    reads.unsent.push(FetchEvent::ReadRetained(reads.last, found));
    if let Some(reader) = &reads.reader {
        reader.send(&mut reads.unsent);
    }
}
