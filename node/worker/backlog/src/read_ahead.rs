//! Open reads of the pages that a reader will need next. A merge stands still while one partition has no page.
//!
//! Invariant: a partition has at most one, which stays until its answer has come.

use std::collections::BTreeMap;
use std::ops::Range;

use holdfast_node_channel::ReadAnswer;
use holdfast_node_context::awaited::Awaited;
use holdfast_node_session::Lag;

/// A read that begins at the end of a page.
#[derive(Debug)]
pub struct ReadAhead {
    /// Number of the request.
    pub tag: u64,
    /// Ends at the tail of the time of the request, because later subscriptions start there or behind it.
    pub offsets: Range<u64>,
}

/// What an answer of the log reader is for.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A lag waits for it.
    Awaited,
    /// It continues a page, within these offsets.
    NextPage(Range<u64>),
    /// Its read was cancelled.
    Cancelled,
}

/// By partition.
#[derive(Debug, Default)]
pub(crate) struct ReadAheads(BTreeMap<u16, OpenRead>);

#[derive(Debug)]
struct OpenRead {
    read: ReadAhead,
    purpose: Purpose,
}

impl ReadAheads {
    /// Makes a request, unless one is open in the partition.
    pub(crate) fn start(&mut self, partition: u16, request: impl FnOnce() -> Option<ReadAhead>) {
        if !self.0.contains_key(&partition)
            && let Some(read) = request()
        {
            let purpose = Purpose::NextPage(read.offsets.clone());
            self.0.insert(partition, OpenRead { read, purpose });
        }
    }

    /// Lets a lag wait for the read that begins at its offset. Returns false if there is none.
    pub(crate) fn wait(&mut self, lag: &mut Lag) -> bool {
        let open = self.0.get_mut(&lag.partition).filter(|open| open.read.offsets.start == lag.next);
        let Some(open) = open.filter(|open| open.purpose != Purpose::Cancelled) else { return false };
        open.purpose = Purpose::Awaited;
        lag.reading = true;
        lag.requested_to = open.read.offsets.end;
        true
    }

    /// Cancels the reads that no lag waits for.
    pub(crate) fn cancel(&mut self) {
        for open in self.0.values_mut().filter(|open| open.purpose != Purpose::Awaited) {
            open.purpose = Purpose::Cancelled;
        }
    }

    /// Removes the read-ahead that an answer belongs to. The answer to any other read is always awaited.
    pub(crate) fn finish(&mut self, answer: &ReadAnswer) -> Purpose {
        if !matches!(Awaited::from_tag(answer.tag), Some(Awaited::ReadAhead { .. })) {
            return Purpose::Awaited;
        }
        let open = self.0.extract_if(.., |_, open| open.read.tag == answer.tag).next();
        open.map_or(Purpose::Cancelled, |(_, open)| open.purpose)
    }
}
