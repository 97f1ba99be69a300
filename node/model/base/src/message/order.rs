//! The place of a record among those of its connection, and the dependencies of an entry or a QoS 0 batch.
//!
//! A **path** keeps the order of what one node sends: the log of a partition, or the node that routes QoS 0. A connection
//! with several paths numbers its records. Dependencies say how far each path has to be received, so that no earlier record
//! of these connections is missing.

use bytes::Bytes;
use prost::encoding::{decode_varint, encode_varint};

/// The dependencies that count for a record. Each includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Awaits {
    /// None: its connection has used no other path lately.
    Nothing,
    /// Those on routers: its connection has stored nothing lately.
    Routers,
    /// Logs as far as they were committed.
    Committed,
    /// Logs as far as they were proposed: an earlier message of its connection was not settled.
    Proposed,
}

/// A number that rises within a connection, and [`Awaits`]. The default is no number, and comes before all numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Order(pub(super) u64);

impl Order {
    /// The number of a will.
    pub const LAST: u64 = u64::MAX >> 2;

    /// `number` is from 1 to [`Order::LAST`].
    pub fn new(number: u64, awaits: Awaits) -> Self {
        Self(number << 2 | awaits as u64)
    }

    /// Whether the record has a number.
    #[inline]
    pub fn is_numbered(self) -> bool {
        self.0 != 0
    }

    /// Counts the messages of its connection.
    #[inline]
    pub fn number(self) -> u64 {
        self.0 >> 2
    }

    /// The dependencies that count for the record.
    #[inline]
    pub fn awaits(self) -> Awaits {
        [Awaits::Nothing, Awaits::Routers, Awaits::Committed, Awaits::Proposed][(self.0 & 3) as usize]
    }

    /// The order of the stored copy of a QoS 0 message. Nobody knows whether earlier copies are settled.
    #[must_use]
    pub fn of_copy(self) -> Self {
        if self.awaits() == Awaits::Nothing { self } else { Self::new(self.0 >> 2, Awaits::Proposed) }
    }
}

/// The partitions that some connections have used lately: a bit for each number modulo 64.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PathMasks {
    /// With stored messages.
    pub logs: u64,
    /// With QoS 0.
    pub routes: u64,
}

impl PathMasks {
    /// Seconds after which a path that was not used is no dependency any more.
    pub const IDLE_SECONDS: u32 = 10;

    /// The bit of a partition.
    pub fn bit(partition: u16) -> u64 {
        1 << (partition % 64)
    }

    /// Whether no bit is set.
    pub fn is_empty(self) -> bool {
        self.logs | self.routes == 0
    }

    /// Adds the bits of other masks.
    pub fn include(&mut self, other: Self) {
        self.logs |= other.logs;
        self.routes |= other.routes;
    }
}

/// What carries the messages of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Via {
    /// The log of this partition.
    Log(u16),
    /// The node with this number, which routes the QoS 0 of the partitions that it leads.
    Router(u64),
}

impl Via {
    /// The stored form.
    pub fn code(self) -> u64 {
        match self {
            Self::Log(partition) => u64::from(partition) << 1,
            Self::Router(node) => node << 1 | 1,
        }
    }

    /// The value of a [`Via::code`].
    #[inline]
    pub fn from_code(code: u64) -> Option<Self> {
        if code & 1 == 0 { (code >> 1).try_into().ok().map(Self::Log) } else { Some(Self::Router(code >> 1)) }
    }
}

/// A way on which the messages of one node keep their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Path {
    /// Number of the node that sends them.
    pub sender: u64,
    /// What carries them.
    pub via: Via,
}

/// A point on a path.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PathPoint {
    /// Boot epoch of the sender.
    pub boot: u64,
    /// Of a log the sequence of a proposal; of a router the number of the sender's round.
    pub sequence: u64,
}

/// How far a path has to be received.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Dependency {
    /// The path.
    pub path: Path,
    /// The last point that the sender knew as committed; of a router the last one that it had sent.
    pub committed: PathPoint,
    /// Further proposals that it had made.
    pub pending: u64,
}

impl Dependency {
    /// The point that a record waits for, if any.
    #[inline]
    pub fn needed(self, awaits: Awaits) -> Option<PathPoint> {
        let pending = match (awaits, self.path.via) {
            (Awaits::Nothing, _) | (Awaits::Routers, Via::Log(_)) => return None,
            (Awaits::Proposed, _) => self.pending,
            _ => 0,
        };
        let sequence = self.committed.sequence.saturating_add(pending);
        (sequence > 0).then_some(PathPoint { sequence, ..self.committed })
    }

    /// Encodes a list: five varints for each path, of which only the highest dependency is kept.
    pub fn encode_all(mut all: Vec<Self>) -> Bytes {
        all.sort_unstable_by(|one, other| other.cmp(one));
        all.dedup_by_key(|one| one.path);
        let mut out = Vec::with_capacity(8 * all.len());
        for Self { path, committed, pending } in all {
            for number in [path.sender, path.via.code(), committed.boot, committed.sequence, pending] {
                encode_varint(number, &mut out);
            }
        }
        out.into()
    }
}

/// The rest of an encoded list. It ends where it is damaged.
#[derive(Clone, Copy, Debug, Default)]
pub struct Dependencies<'a>(pub &'a [u8]);

impl Dependencies<'_> {
    /// Whether a path is a router.
    #[inline]
    pub fn has_router(mut self) -> bool {
        self.any(|one| matches!(one.path.via, Via::Router(_)))
    }

    #[inline(always)]
    fn next_number(&mut self) -> Option<u64> {
        match *self.0 {
            [] => None,
            [small @ 0..0x80, ref rest @ ..] => {
                self.0 = rest;
                Some(small.into())
            }
            _ => decode_varint(&mut self.0).ok(),
        }
    }
}

impl Iterator for Dependencies<'_> {
    type Item = Dependency;

    #[inline]
    fn next(&mut self) -> Option<Dependency> {
        Some(Dependency {
            path: Path { sender: self.next_number()?, via: Via::from_code(self.next_number()?)? },
            committed: PathPoint { boot: self.next_number()?, sequence: self.next_number()? },
            pending: self.next_number()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn on(via: Via, sequence: u64, pending: u64) -> Dependency {
        Dependency { path: Path { sender: 2, via }, committed: PathPoint { boot: 3, sequence }, pending }
    }

    #[test]
    fn a_list_keeps_the_highest_dependency_of_each_path_and_ends_where_it_is_cut() {
        let (log, router) = (on(Via::Log(5), 300, 1), on(Via::Router(4), 9, 0));
        let bytes = Dependency::encode_all(vec![on(Via::Log(5), 7, 2), router, log]);
        assert_eq!(*bytes, [2, 9, 3, 9, 0, 2, 10, 3, 0xac, 2, 1]);
        assert!(Dependencies(&bytes).eq([router, log]));
        assert!(Dependencies(&bytes[..9]).eq([router]));
        assert!(Dependencies(&bytes).has_router() && !Dependencies(&bytes[5..]).has_router());
    }

    #[test]
    fn only_a_record_behind_an_unsettled_one_waits_for_a_commit() {
        let needed = |one: Dependency| {
            [Awaits::Nothing, Awaits::Routers, Awaits::Committed, Awaits::Proposed]
                .map(|awaits| one.needed(Order::new(1, awaits).awaits()).map(|point| point.sequence))
        };
        assert_eq!(needed(on(Via::Log(0), 7, 2)), [None, None, Some(7), Some(9)]);
        assert_eq!(needed(on(Via::Router(1), 7, 0)), [None, Some(7), Some(7), Some(7)]);
    }
}
