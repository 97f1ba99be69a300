//! What two nodes tell each other about their data directories.

use holdfast_log::WritePosition;
use prost::Message as _;

use crate::link::Frame;

/// First byte of the application frame with a report. The hub's own frames begin with others.
const LINEAGE: u8 = 3;

/// The whole state of the sender's side of a connection. It is sent when it changes.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(super) struct LineageReport {
    /// The sender's number for this connection.
    #[prost(fixed64, tag = "1")]
    pub(super) nonce: u64,
    /// The receiver's number, once it is known. A frame that was meant for an earlier connection has another one.
    #[prost(fixed64, optional, tag = "2")]
    pub(super) echo: Option<u64>,
    /// The last position of the receiver's directory that the sender knows.
    #[prost(message, optional, tag = "3")]
    pub(super) seen: Option<WritePosition>,
    /// The position of the sender's directory.
    #[prost(message, optional, tag = "4")]
    pub(super) position: Option<WritePosition>,
    #[prost(enumeration = "Verdict", tag = "5")]
    pub(super) verdict: i32,
    /// Whether the sender has a lease.
    #[prost(bool, tag = "6")]
    pub(super) serving: bool,
    /// The position that the sender wants to announce next.
    #[prost(message, optional, tag = "7")]
    pub(super) offered: Option<WritePosition>,
    /// The receiver's last offer.
    #[prost(message, optional, tag = "8")]
    pub(super) accepted: Option<WritePosition>,
}

impl LineageReport {
    pub(super) fn into_frame(self) -> Frame {
        Frame::App([&[LINEAGE][..], &self.encode_to_vec()].concat().into())
    }

    /// `None` for a frame of another kind.
    pub(super) fn from_frame(frame: &Frame) -> Option<Self> {
        let Frame::App(bytes) = frame else { return None };
        Self::decode(bytes.strip_prefix(&[LINEAGE])?).ok()
    }
}

/// Whether the sender's directory has the position that the receiver has seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub(super) enum Verdict {
    /// The sender has no report of the receiver yet.
    Unchecked = 0,
    /// It has the position.
    Passed = 1,
    /// Both directories have passed, and the sender takes other frames.
    Ready = 2,
    /// It lacks the position, and exits.
    OldCopy = 3,
    /// It lacks the position, but has a lease. Either the lease is part of a snapshot and ends, or `Continued` follows.
    Disputed = 4,
    /// It lacks the position, and a majority goes on with it. So the receiver has what the cluster has lost.
    Continued = 5,
}

impl Verdict {
    pub(super) fn has_passed(self) -> bool {
        matches!(self, Self::Passed | Self::Ready)
    }
}
