//! The parts of a CONNECT that a target may refuse, and that the bridge then does without.

use holdfast_codec::{Qos, ReasonCode, Version};
use holdfast_node_integration::bridge::settings::BridgeSettings;
use holdfast_node_integration::failure::Failure;

/// What a CONNECT asks for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Offer {
    /// The bit by which mosquitto gives No Local and Retain As Published to a client before 5.0.
    pub(super) bridge_bit: bool,
    pub(super) will_qos: Qos,
    pub(super) will_retain: bool,
}

impl Offer {
    pub(super) fn new(settings: &BridgeSettings) -> Self {
        Self {
            bridge_bit: settings.version < Version::V5 && settings.options.try_private != Some(false),
            will_qos: Qos::AtLeastOnce,
            will_retain: settings.options.sends_retain,
        }
    }

    /// The offer without the part that may have caused a failed login. Each one asks for less, so they end.
    pub(super) fn after(self, failure: &Failure) -> Option<Self> {
        let is = |reason: ReasonCode| failure.status == Some(reason.get().into());
        // Some brokers close the connection at an unknown protocol level, against [MQTT-3.1.2-2].
        let blames_bit = failure.status.is_none() || is(ReasonCode::UnsupportedProtocolVersion);
        if self.bridge_bit && blames_bit {
            Some(Self { bridge_bit: false, ..self })
        } else if self.will_retain && is(ReasonCode::RetainNotSupported) {
            Some(Self { will_retain: false, ..self })
        } else if self.will_qos > Qos::AtMostOnce && is(ReasonCode::QosNotSupported) {
            Some(Self { will_qos: Qos::AtMostOnce, ..self })
        } else {
            None
        }
    }
}
