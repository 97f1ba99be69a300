//! The MQTT bridge: its settings, the mapping of messages, and the login at the other broker, which is its target.

pub mod mapping;
pub mod settings;
