//! Chains of republish integrations. An output names those that it has passed, and none takes it twice, so a ring ends.

use holdfast_codec::{Property, RawProperties};
use holdfast_node_base::message::Record;

use crate::dead_letter::{PASSED, has_trusted_names};
use crate::failure::Failure;

/// Integrations that one message may pass.
const CHAIN_MAX: usize = 8;

/// Whether a message derives from an output of this integration.
pub fn has_passed(record: &Record<'_>, integration: &str) -> bool {
    let own = Property::UserProperty(PASSED, integration);
    has_trusted_names(record) && RawProperties::new(record.properties).iter().any(|property| property == own)
}

/// The properties for the outputs of a message. Fails at the end of too long a chain.
pub(super) fn output_properties(
    source: &Record<'_>,
    integration: &str,
    keeps_payload: bool,
) -> Result<Vec<u8>, Failure> {
    let mut properties = Vec::new();
    let mut passed = 0;
    for property in RawProperties::new(source.properties).iter() {
        match property {
            Property::ContentType(_) | Property::PayloadFormatIndicator(_) if !keeps_payload => continue,
            Property::UserProperty(PASSED, _) if !has_trusted_names(source) => continue,
            Property::UserProperty(PASSED, _) => passed += 1,
            _ => {}
        }
        property.encode(&mut properties);
    }
    if passed >= CHAIN_MAX {
        return Err(Failure::refused(format!("the message has already been republished {CHAIN_MAX} times")));
    }
    Property::UserProperty(PASSED, integration).encode(&mut properties);
    Ok(properties)
}
