//! Routes about single clients, and MQTT on the HTTP port.

pub(crate) mod mqtt;
pub(crate) mod actions;
pub(crate) mod rates;
pub(crate) mod events;
