//! The place of a stored message. A flight names it, so that the message can be read again.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_node_channel::RetainedHit;
use holdfast_node_session::Source;
use holdfast_node_tail::origin::{LogPosition, LogRecord};

/// Where a message that is being sent was read.
#[derive(Clone, Copy, Debug)]
pub(super) enum Stored<'a> {
    Log(LogRecord<'a>),
    /// The retained messages, for a new subscription.
    Retained(&'a RetainedHit),
    /// The history, for a subscription that asks for earlier messages.
    Replayed(&'a RetainedHit),
}

impl<'a> Stored<'a> {
    #[inline]
    pub(super) fn position(self) -> LogPosition {
        match self {
            Self::Log(from) => from.position,
            Self::Retained(hit) | Self::Replayed(hit) => LogPosition::new(hit.partition.get(), hit.offset),
        }
    }

    /// Group time at which the message was stored, ms.
    pub(super) fn stamp(self) -> u64 {
        match self {
            Self::Log(from) => from.entry.stamp.get(),
            Self::Retained(hit) | Self::Replayed(hit) => hit.stamp,
        }
    }

    /// The memory in which the message lies.
    pub(super) fn bytes(self) -> &'a Bytes {
        match self {
            Self::Log(from) => &from.entry.payload,
            Self::Retained(hit) | Self::Replayed(hit) => &hit.record,
        }
    }

    /// The message as a flight keeps it while its PUBLISH waits.
    pub(super) fn to_source(self) -> Source {
        match self {
            Self::Log(from) => Source::Entry(Arc::clone(from.entry)),
            Self::Retained(hit) | Self::Replayed(hit) => Source::Retained(Box::new(hit.clone())),
        }
    }
}

/// As [`Stored::bytes`], for the message of a flight.
pub(super) fn bytes_of(source: &Source) -> &Bytes {
    match source {
        Source::Entry(entry) => &entry.payload,
        Source::Retained(hit) => &hit.record,
    }
}
