//! One message of QoS 1 or 2 on its way to the client.

use std::sync::Arc;

use holdfast_codec::Qos;
use holdfast_log::Entry;
use holdfast_node_base::message::{Record, Records, records};
use holdfast_node_channel::{MessageOutcome, RetainedHit};
use holdfast_node_state::session::record::{self, Stage};

/// State of a flight.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::manual_non_exhaustive, reason = "the hidden variants are in use, and only not released")]
pub enum Step {
    /// PUBLISH waits for this commit: that of QoS 2, or of QoS 1 behind it.
    Committing(u64),
    /// PUBLISH was sent.
    Published,
    /// QoS 2: PUBREC came; PUBREL waits for a commit.
    Releasing {
        /// Number of the commit.
        commit: u64,
        /// Place of the PUBREC among those that wait for the same commit.
        order: u32,
    },
    /// PUBREL was sent.
    Released,
    /// PUBCOMP came; the dispatcher of the shared subscription must record it first.
    RecordingDone,
    /// The same after a PUBREC that refuses the message with this Reason Code.
    RecordingRefusal(u8),
    /// The same for a PUBLISH that the client may have got, and may not get again. PUBREL follows the record.
    RecordingDenial,
    /// PUBLISH is never sent. The message returns to its shared subscription after this commit, which lacks the flight.
    Returning(u64),
}

/// A message of QoS 1 or 2 that is not finished.
#[derive(Debug)]
pub struct Flight {
    /// Packet Identifier.
    pub packet_id: u16,
    /// Partition.
    pub partition: u16,
    /// Whether it is sent at QoS 2.
    pub exactly_once: bool,
    /// Offset.
    pub offset: u64,
    /// Length of its record, bytes; 0: it was sent by an earlier owner.
    pub bytes: u32,
    /// State.
    pub step: Step,
    /// The message itself while its PUBLISH waits for a commit.
    pub source: Option<Source>,
    /// Topic, when it is a retained message.
    pub retained: Option<Box<str>>,
    /// The shared subscription that assigned it.
    pub share: Option<Arc<str>>,
    /// Subscription Options with which it is sent, as one byte; 0: they are not known.
    pub options: u8,
    /// Whether it belongs to a replay of the log.
    pub replayed: bool,
    /// Whether it was never sent: it was imported from a queue, or is a copy that has had no room.
    pub is_unsent: bool,
    /// Whether it is a dead letter that this session takes by acknowledging it.
    pub takes_letter: bool,
    /// The Subscription Identifier that it is for; 0: for the subscriptions without one. `None`: for all that match.
    pub subscription_id: Option<u32>,
}

/// Source of a message that waits for its commit.
#[derive(Clone, Debug)]
pub enum Source {
    /// An entry of the log; the flight's offset says which record.
    Entry(Arc<Entry>),
    /// A retained message.
    Retained(Box<RetainedHit>),
}

impl Source {
    /// The message of the flight with this offset.
    pub fn record(&self, offset: u64) -> Option<Record<'_>> {
        match self {
            Self::Entry(entry) => {
                let mut walk = records(&entry.payload);
                walk.skip_records(offset - entry.base.get());
                walk.next()
            }
            Self::Retained(hit) => Records::bare(&hit.record).next(),
        }
    }

    /// Group time at which the message was stored, ms.
    pub fn stamp(&self) -> u64 {
        match self {
            Self::Entry(entry) => entry.stamp.get(),
            Self::Retained(hit) => hit.stamp,
        }
    }
}

impl Flight {
    /// Whether the next step is the client's.
    pub fn awaits_client(&self) -> bool {
        matches!(self.step, Step::Published | Step::Released)
    }

    /// How the client has ended it, while its dispatcher has still to record that.
    pub fn unrecorded_outcome(&self) -> Option<MessageOutcome> {
        match self.step {
            Step::RecordingDone => Some(MessageOutcome::Acknowledged),
            Step::RecordingRefusal(code) => Some(MessageOutcome::Refused(code)),
            Step::RecordingDenial => Some(MessageOutcome::DENIED),
            _ => None,
        }
    }

    /// Whether it comes from the record of its session, which does not have its options.
    pub fn is_resumed(&self) -> bool {
        self.options == 0
    }

    /// The QoS at which it is delivered.
    pub fn qos(&self) -> Qos {
        if self.exactly_once { Qos::ExactlyOnce } else { Qos::AtLeastOnce }
    }

    /// `None`: the next owner of the session must not send it.
    pub(super) fn record(&self) -> Option<record::Flight> {
        let stage = match self.step {
            // A PUBREL would end a refused message as delivered, without its dead letter. Unless its dispatcher has recorded
            // the refusal, that assigns the message to this session again.
            Step::Returning(_) | Step::RecordingRefusal(_) => return None,
            Step::Committing(_) | Step::Published | Step::RecordingDenial => Stage::Published,
            Step::Releasing { .. } | Step::Released | Step::RecordingDone => Stage::Released,
        };
        Some(record::Flight {
            packet_id: u32::from(self.packet_id),
            partition: u32::from(self.partition),
            offset: self.offset,
            qos: if self.exactly_once { 2 } else { 1 },
            stage: stage.into(),
            retained: self.retained.as_deref().map(str::to_owned),
            share: self.share.as_deref().map(str::to_owned),
            replayed: self.replayed,
            is_unsent: self.is_unsent,
            // The name of a shared subscription gives its identifier.
            subscription_id: self.subscription_id.filter(|_| self.share.is_none()),
        })
    }
}
