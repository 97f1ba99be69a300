//! The settings of a bridge while they are put together. A part that a node would refuse is left out, which needs consent.

use holdfast_node_integration::bridge::settings::BridgeSettings;
use holdfast_node_integration::settings::IntegrationSettings;
use serde_json::Value;

use crate::mosquitto::conf::Directive;
use crate::report::Outcome;

pub(super) fn check(document: &Value) -> Result<(), String> {
    IntegrationSettings::parse(document.as_object().expect("it was made as one"))
        .map(drop)
        .map_err(|fault| fault.to_string())
}

/// Whether some topics cross in both directions.
pub(super) fn is_two_way(document: &Value) -> bool {
    let settings = document.as_object().and_then(|fields| IntegrationSettings::parse(fields).ok());
    settings.is_some_and(|settings| settings.bridge().is_some_and(BridgeSettings::is_two_way))
}

/// Makes the change that a directive asks for, if the settings are valid afterwards.
pub(super) fn try_change(document: &mut Value, directive: &Directive, change: impl FnOnce(&mut Value)) {
    let mut changed = document.clone();
    change(&mut changed);
    match check(&changed) {
        Ok(()) => *document = changed,
        Err(fault) => {
            directive.mark(Outcome::NeedsConsent, format!("{fault}; see docs/guides/integration-mqtt.md"))
        }
    }
}
