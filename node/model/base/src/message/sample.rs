//! A record for the tests of all crates.

use holdfast_codec::Qos;

use super::Record;

impl<'a> Record<'a> {
    /// A message of QoS 1 with nothing to it, for tests to change.
    pub fn sample(topic: &'a str, payload: &'a [u8]) -> Self {
        Self {
            order: Default::default(),
            qos: Qos::AtLeastOnce,
            retain: false,
            slot: 0,
            publisher: 1,
            epoch: 1,
            expiry: None,
            token: None,
            extension: Default::default(),
            topic,
            properties: &[],
            payload,
        }
    }
}
