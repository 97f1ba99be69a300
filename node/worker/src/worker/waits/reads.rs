//! The reads of the log that sessions wait for, and the sessions that have returned and cannot read yet.

use std::collections::HashMap;

use foldhash::fast::RandomState;
use holdfast_node_base::routing::Partition;
use holdfast_node_channel::{ConnectionKey, ReadAnswer, ReplayPage};
use holdfast_node_context::environment::Environment;

use crate::worker::connection::connections::Connections;
use crate::worker::delivery::Delivery;

/// What a request and its answer have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct ReadId {
    /// `None`: a shared subscription reads.
    connection: Option<ConnectionKey>,
    tag: u64,
    /// `None`: a replay, which merges the partitions.
    partition: Option<Partition>,
}

/// The open reads of one worker. Times are monotonic ms.
#[derive(Debug, Default)]
pub(crate) struct ReadWaits {
    open: HashMap<ReadId, u64, RandomState>,
    /// Durable sessions that may still wait for the ends of their partitions, the oldest first.
    returned: Vec<(ConnectionKey, u64)>,
}

impl ReadWaits {
    /// Notes the reads that leave with this turn.
    #[inline]
    pub(crate) fn note_requests(&mut self, env: &Environment) {
        for read in &env.out.reads {
            let id = ReadId { connection: read.connection, tag: read.tag, partition: Some(read.partition) };
            self.open.entry(id).or_insert(env.now.monotonic);
        }
        for replay in &env.out.replays {
            let id =
                ReadId { connection: Some(replay.from.connection), tag: replay.from.tag, partition: None };
            self.open.entry(id).or_insert(env.now.monotonic);
        }
    }

    pub(crate) fn note_answer(&mut self, answer: &ReadAnswer) {
        self.open.remove(&ReadId {
            connection: answer.connection,
            tag: answer.tag,
            partition: Some(answer.partition),
        });
    }

    pub(crate) fn note_page(&mut self, page: &ReplayPage) {
        self.open.remove(&ReadId { connection: Some(page.connection), tag: page.tag, partition: None });
    }

    /// Notes that a connection has got a durable session.
    pub(crate) fn note_return(&mut self, key: ConnectionKey, now: u64) {
        self.returned.push((key, now));
    }

    /// The time of the oldest wait of a client that is still connected.
    pub(super) fn oldest(&mut self, conns: &mut Connections, delivery: &Delivery) -> Option<u64> {
        self.returned.retain(|(key, _)| {
            let Some(session) = conns.session(*key) else { return false };
            session.requests.restoring.is_some() || !delivery.unconfirmed.of(key.slot).is_empty()
        });
        self.open.retain(|id, _| id.connection.is_none_or(|key| conns.get(key).is_some()));
        // The memory of a returning fleet is released.
        self.returned.shrink_to(2 * self.returned.len());
        self.open.shrink_to(2 * self.open.len());
        self.open.values().chain(self.returned.first().map(|(_, since)| since)).min().copied()
    }
}
