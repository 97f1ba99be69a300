//! Reads of views, from this node or another. Any replica may answer, because committed records never change.

mod replica;
mod records;
mod page;

use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::{Fetch, FetchId, FetchKind, FetchRequest, Request};
use prost::Message;
use tokio::sync::{Notify, oneshot};

use crate::context::Context;
use page::RemoteRead;

pub(crate) use page::{EXAMINED_BYTES_MAX, Extent, Page, Selection};
pub(crate) use records::marker;
pub(crate) use replica::ReplicaReader;

/// Time for which other replicas are asked.
const REMOTE_TIMEOUT: Duration = Duration::from_secs(2);
/// Offsets before the end of a log that count as recent.
const RECENT_OFFSETS: u64 = 4_096;
/// Reads of one search for a record.
const SEARCH_READS_MAX: usize = 8;

pub(crate) type Job = Box<dyn FnOnce(&mut ReplicaReader) + Send>;

/// Where reads run. Each connection, coordinator and fetch of another node has a bounded number of jobs in the queues.
pub(crate) enum Readers {
    /// Old records have threads of their own, so that they delay no consumer that keeps up.
    Threads { recent: mpsc::Sender<Job>, old: mpsc::Sender<Job> },
    /// For simulations.
    Inline(Box<RefCell<ReplicaReader>>),
}

pub(crate) struct Reads {
    context: Rc<Context>,
    readers: Readers,
    pub(crate) appended: Notify,
}

impl Reads {
    pub(crate) fn new(context: Rc<Context>, readers: Readers) -> Self {
        Self { context, readers, appended: Notify::new() }
    }

    /// Ends when a local partition gets records after this call.
    pub(crate) fn next_append(&self) -> impl Future {
        self.context.config.log.shared.kafka_waits.store(true, Ordering::SeqCst);
        self.appended.notified()
    }

    /// The offsets of the replica from which this node serves.
    pub(crate) fn local_bounds(&self, partition: Partition) -> Option<Range<u64>> {
        let log = &self.context.config.log;
        let (start, end) =
            log.reader.bounds(partition.group()).filter(|_| log.shared.is_local(partition.group()))?;
        Some(start.get()..end.get())
    }

    pub(crate) fn is_recent(&self, partition: Partition, from: u64) -> bool {
        self.local_bounds(partition).is_some_and(|bounds| bounds.end.saturating_sub(from) < RECENT_OFFSETS)
    }

    /// Lets a reader work. `None`: the node stops.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        is_recent: bool,
        work: impl FnOnce(&mut ReplicaReader) -> T + Send + 'static,
    ) -> Option<T> {
        let queue = match &self.readers {
            Readers::Inline(reader) => return Some(work(&mut reader.borrow_mut())),
            Readers::Threads { recent, .. } if is_recent => recent,
            Readers::Threads { old, .. } => old,
        };
        let (reply, answer) = oneshot::channel();
        queue
            .send(Box::new(|reader| {
                if !reply.is_closed() {
                    drop(reply.send(work(reader)));
                }
            }))
            .ok()?;
        answer.await.ok()
    }

    async fn read_local(
        &self,
        partition: Partition,
        selection: Arc<Selection>,
        extent: Extent,
    ) -> Option<Page> {
        self.run(self.is_recent(partition, extent.from), move |reader| {
            reader.read(partition, &selection, extent)
        })
        .await?
    }

    pub(crate) async fn read_remote(
        &self,
        partition: Partition,
        selection: &Selection,
        extent: Extent,
    ) -> Option<Page> {
        let question = RemoteRead { selection: selection.clone(), extent }.encode_to_vec().into();
        let (kind, timeout) = (FetchKind::Kafka, Some(REMOTE_TIMEOUT));
        let ask = |tag| {
            self.send(FetchRequest::Ask(Fetch {
                kind,
                tag,
                partition,
                below: extent.from,
                question,
                timeout,
            }))
        };
        Page::decode(self.context.ask_node(ask).await?).ok()
    }

    /// Looks for the first selected record from an offset on. The page ends there, at the end of the log, or where the search gave up.
    pub(crate) async fn search(
        &self,
        partition: Partition,
        selection: &Arc<Selection>,
        from: u64,
    ) -> Option<Page> {
        self.search_below(partition, selection, from, None).await
    }

    /// The same, but it may end at the offset `below`.
    pub(crate) async fn search_below(
        &self,
        partition: Partition,
        selection: &Arc<Selection>,
        from: u64,
        below: Option<u64>,
    ) -> Option<Page> {
        let mut found = Page { next: from, ..Page::default() };
        for _ in 0..SEARCH_READS_MAX {
            let extent = Extent { from: found.next, below, ..Extent::default() };
            let local = match self.local_bounds(partition) {
                Some(Range { start, end }) if extent.from >= end => {
                    return Some(Page { start, end, ..found });
                }
                Some(_) => self.read_local(partition, Arc::clone(selection), extent).await,
                None => None,
            };
            let page = match local {
                Some(page) => page,
                None => self.read_remote(partition, selection, extent).await?,
            };
            found = Page { skipped: found.skipped + page.skipped, ..page };
            if found.unread_stamp.is_some() || found.examined_bytes < EXAMINED_BYTES_MAX {
                break;
            }
        }
        Some(found)
    }

    /// Answers the read of another node.
    pub(crate) async fn answer_node(self: Rc<Self>, id: FetchId, partition: Partition, question: Bytes) {
        let page = match RemoteRead::decode(question) {
            Ok(RemoteRead { selection, extent }) => {
                self.read_local(partition, selection.into(), extent).await
            }
            Err(_) => None,
        };
        self.send(FetchRequest::Answer(id, page.map(|page| page.encode_to_vec().into())));
    }

    pub(crate) fn send(&self, request: FetchRequest) {
        self.context.config.log.hub.send_one(Request::Fetch(Box::new(request)));
    }
}
