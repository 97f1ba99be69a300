//! All partitions as the history reads them. A local one answers at once; for another one the caller awaits a fetch.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use holdfast_log::ReadError;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::history::HistoryError;
use holdfast_node_channel::{Fetch, FetchEvent, FetchKind, FetchRequest};
use tokio::sync::oneshot;

use crate::fetch_channel::FetchChannel;
use crate::partition_reader::PartitionReader;
use crate::questions::{Question, answer_encoded, answer_locally, encode};

/// Time for which replicas are asked. The admin API waits a second longer.
const TIMEOUT: Duration = Duration::from_secs(4);
/// Partitions of other nodes that are read at once for one request.
pub(crate) const PARALLEL_READS: usize = 16;

/// Answers questions to partitions. All requests of the history thread share it.
pub(crate) struct Partitions {
    local: RefCell<PartitionReader>,
    channel: FetchChannel,
    /// Open fetches by their tags.
    open: RefCell<BTreeMap<u64, oneshot::Sender<Option<Bytes>>>>,
    /// Tag of the newest fetch.
    last: Cell<u64>,
}

impl Partitions {
    pub(crate) fn new(local: PartitionReader, channel: FetchChannel) -> Self {
        Self { local: RefCell::new(local), channel, open: RefCell::default(), last: Cell::new(0) }
    }

    /// Whether this node reads its own replica of the partition, up to this offset.
    pub(crate) fn is_local(&self, partition: Partition, below: u64) -> bool {
        self.channel.is_local(partition, below) && self.local.borrow().is_complete(partition)
    }

    /// Asks a partition.
    ///
    /// # Errors
    /// [`HistoryError`] if the local replica cannot be read, or no other one answers. The request fails.
    pub(crate) async fn ask<Q: Question>(
        &self,
        partition: Partition,
        question: &Q,
    ) -> Result<Q::Answer, HistoryError> {
        let below = question.required_end();
        if self.is_local(partition, below) {
            match answer_locally(question, partition, &mut self.local.borrow_mut()) {
                // A fetch is repeated until a replica answers, which may be this one.
                Err(ReadError::NotHeld { .. }) => {}
                answer => return Ok(answer?),
            }
        }
        let (tag, (reply, answer)) = (self.last.get() + 1, oneshot::channel());
        self.last.set(tag);
        self.open.borrow_mut().insert(tag, reply);
        let (kind, question, timeout) = (FetchKind::History, encode(question), Some(TIMEOUT));
        self.channel.send(FetchRequest::Ask(Fetch { kind, tag, partition, below, question, timeout }));
        let answer = answer.await.ok().flatten().and_then(|json| serde_json::from_slice(&json).ok());
        answer.ok_or(HistoryError::NoReplica(partition))
    }

    /// See [`PartitionReader::index_dead_letters`].
    pub(crate) fn index_dead_letters(&self, partition: Partition) -> bool {
        self.local.borrow_mut().index_dead_letters(partition)
    }

    /// Answers the questions of other nodes, and passes their answers on.
    pub(crate) fn handle_events(&self) {
        for event in self.channel.take_events() {
            match event {
                FetchEvent::Asked(id, partition, question) => {
                    let answer = answer_encoded(&question, partition, &mut self.local.borrow_mut());
                    self.channel.send(FetchRequest::Answer(id, answer));
                }
                FetchEvent::ReadRetained(..) | FetchEvent::Clean(_) => {
                    unreachable!("only the log reader is asked for them")
                }
                FetchEvent::Answered(tag, answer) => {
                    if let Some(reply) = self.open.borrow_mut().remove(&tag) {
                        // The request may have failed in another partition.
                        let _ = reply.send(answer);
                    }
                }
            }
        }
    }
}
