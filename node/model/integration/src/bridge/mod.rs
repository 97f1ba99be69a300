//! The MQTT bridge: its settings, and the mapping of messages.

pub mod mapping;
pub mod settings;
pub mod options;
