//! Messages between the integration thread and the worker that has the session of an integration.

use std::sync::Arc;

use holdfast_codec::{Limits, Side, Version, Violation, decode};
use holdfast_node_base::logged_message::LoggedMessage;
use holdfast_node_base::message::PackedRecords;
use holdfast_node_ingress::MessageLimits;
use holdfast_node_integration::assignment::Assignment;
use holdfast_node_state::session::record::TargetSession;
use tokio::sync::mpsc::UnboundedSender;

use crate::ConnectionKey;
use crate::sys_topics::Value;

/// A request of the integration thread to a worker.
#[derive(Debug)]
pub enum FeedRequest {
    /// Attach the session and pass its messages on. The channel closes when the session is detached; its window limits
    /// the messages in it.
    Open(Arc<Assignment>, UnboundedSender<FeedEvent>),
    /// The messages with these Packet Identifiers are finished.
    Finish(ConnectionKey, Vec<u16>),
    /// Commit the window and detach the session.
    Close(ConnectionKey),
    /// Packets of MQTT 5.0 from a bridge, which the session handles like those of a client: PUBLISH, PUBREC and PUBREL.
    Packets(ConnectionKey, Vec<u8>),
    /// The target of a bridge has a new session: forget its unfinished QoS 2 messages.
    ForgetIncoming(ConnectionKey),
    /// Commit the state at the target. [`FeedEvent::TargetRecorded`] follows.
    RecordTarget(ConnectionKey, Box<TargetSession>),
    /// Add the stored outputs of a republish integration to the rates of their topics.
    CountOutputs(Vec<PackedRecords>),
}

/// An event of a worker for the integration thread.
#[derive(Debug)]
pub enum FeedEvent {
    /// The session is attached. This is the first event.
    Opened(Box<OpenedFeed>),
    /// Packets of MQTT 5.0 for a bridge: PUBACK, PUBREC, PUBREL and PUBCOMP.
    Packets(Vec<u8>),
    /// The session has handled so many further bytes of [`FeedRequest::Packets`].
    Handled(usize),
    /// A [`FeedRequest::RecordTarget`] is committed, so this connection still owned the session then.
    TargetRecorded,
    /// The messages of one turn, in the order of each partition.
    Messages(Vec<FeedMessage>),
    /// For a bridge with `resend_retained`: it has got all messages from before its connection. The retained ones follow.
    CaughtUp,
    /// For a bridge: the statistics of `$SYS`.
    Statistics(Arc<[Value]>),
}

/// An attached session.
#[derive(Debug)]
pub struct OpenedFeed {
    /// Its connection, which has no socket.
    pub connection: ConnectionKey,
    /// Its epoch.
    pub epoch: u64,
    /// Limits of the packets that it accepts.
    pub limits: Limits,
    /// Whether it accepts retained messages.
    pub retain_available: bool,
    /// Whether it accepts control characters and noncharacters.
    pub allow_control_characters: bool,
    /// `mqtt.payload_bytes_max`.
    pub payload_bytes_max: usize,
    /// Whether it delays messages to `$delayed/SECONDS/TOPIC`.
    pub delayed_publish: bool,
    /// The state at the target, as far as it is known.
    pub target: TargetSession,
    /// Packet Identifiers of the QoS 2 flights that earlier owners have left.
    pub resumed_qos2: Vec<u16>,
}

impl OpenedFeed {
    /// The limits of the messages that it accepts.
    pub fn message_limits(&self) -> MessageLimits {
        let Self { limits: packet, payload_bytes_max, retain_available, allow_control_characters, .. } =
            *self;
        MessageLimits {
            packet,
            payload_bytes_max,
            retained_available: retain_available,
            allow_control_characters,
        }
    }

    /// The reason why the session would close its connection for this packet; `None`: it accepts it.
    pub fn violation(&self, packet: &[u8]) -> Option<Violation> {
        decode(packet, Version::V5, Side::Server, &self.limits).err()
    }
}

/// An unfinished message of an integration.
#[derive(Debug)]
pub struct FeedMessage {
    /// Packet Identifier of its flight.
    pub packet_id: u16,
    /// Whether the flight has QoS 2. Only those of a bridge can.
    pub exactly_once: bool,
    /// Whether an earlier owner of the session had the flight.
    pub is_repeat: bool,
    /// Rest of its Message Expiry Interval. Unit: seconds.
    pub expiry: Option<u32>,
    /// The message. Its record is a copy: one message must not keep a whole entry in memory.
    pub message: LoggedMessage,
    /// Whether it comes from the retained messages, and so not in the order of its partition.
    pub is_retained: bool,
    /// Whether it was due before this connection of the session began.
    pub is_missed: bool,
}
