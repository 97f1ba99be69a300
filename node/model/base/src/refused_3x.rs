//! The setting `access.refused_3x`.

/// What happens to an MQTT 3.x client whose PUBLISH is refused. Its protocol has no negative acknowledgement [MQTT-3.3.5-2].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Refused3x {
    /// It gets the acknowledgement, and the message becomes a dead letter, unless one of its roles prefers to drop it.
    #[default]
    Auto,
    /// It gets the acknowledgement, and the message is dropped.
    Acknowledge,
    /// It is disconnected, also at QoS 0, and also if a topic rule refuses the message.
    Close,
}
