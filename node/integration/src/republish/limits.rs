//! The settings of a node that limit the messages of clients. They apply to outputs too.

use holdfast_codec::{Limits, topic_name_valid};
use holdfast_node_base::characters::{self, has_disallowed};
use holdfast_node_base::message::Record;

use crate::failure::Failure;

/// Limits of one output.
#[derive(Clone, Copy, Debug)]
pub struct OutputLimits {
    /// Those of packets and topics.
    pub packet: Limits,
    /// `mqtt.payload_bytes_max`.
    pub payload_bytes_max: usize,
    /// `mqtt.retained_available`.
    pub retained_available: bool,
    /// `mqtt.allow_control_characters`.
    pub allow_control_characters: bool,
}

impl Default for OutputLimits {
    fn default() -> Self {
        Self {
            packet: Limits::default(),
            payload_bytes_max: usize::MAX,
            retained_available: true,
            allow_control_characters: false,
        }
    }
}

impl OutputLimits {
    /// Checks an output.
    ///
    /// # Errors
    /// The [`Failure`] that names the limit. It is `Misconfigured` if no output of the integration can pass.
    pub fn check(&self, output: &Record<'_>) -> Result<(), Failure> {
        let bytes = output.topic.len() + output.properties.len() + output.payload.len();
        if output.retain && !self.retained_available {
            Err(Failure::misconfigured("retained messages are switched off (mqtt.retained_available)"))
        } else if !topic_name_valid(output.topic, &self.packet) {
            Err(Failure::refused(
                "the topic of an output is empty or too long, or exceeds mqtt.topic_levels_max",
            ))
        } else if !self.allow_control_characters && has_disallowed(output.topic) {
            Err(Failure::refused(format!("the topic of an output {}", characters::REFUSAL)))
        } else if output.payload.len() > self.payload_bytes_max {
            Err(Failure::refused("an output exceeds mqtt.payload_bytes_max"))
        } else if bytes > self.packet.packet_bytes_max as usize {
            Err(Failure::refused("an output exceeds mqtt.packet_bytes_max"))
        } else {
            Ok(())
        }
    }
}
